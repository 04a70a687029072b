/**
 * One WebSocket of a connection. Its events go to a replaceable receiver, so that a stalled connection can take over
 * the WebSocket of a socket switch attempt (socket-switch.ts).
 *
 * Owns the WebSocket.
 */
import type { Duplex } from 'node:stream'
import type { WebSocket } from 'ws'
import type { FrameMeter } from './frame-meter.ts'

const BINARY = Object.freeze({ binary: true, compress: false })

export interface SocketEvents {
  onMessage(data: Buffer, isBinary: boolean): void
  /** Data has arrived that does not complete a frame. */
  onPartialFrame(): void
  onPing(): void
  onPong(payload: Buffer): void
  /**
   * Called after the messages of each chunk of data, but only for an accepted WebSocket.
   * @param heldBytes the memory of the incomplete frame
   */
  onChunk(chunkBytes: number, heldBytes: number): void
  onError(error: NodeJS.ErrnoException): void
  onClose(): void
}

export class ConnectionSocket {
  readonly #socket: WebSocket
  /** Undefined once the WebSocket is abandoned. */
  #events: SocketEvents | undefined

  /** @param meter set for a WebSocket that this side accepted */
  constructor(socket: WebSocket, meter: FrameMeter | undefined, events: SocketEvents) {
    this.#socket = socket
    this.#events = events
    if (meter !== undefined) meter.onChunk = bytes => this.#events?.onChunk(bytes, meter.heldBytes)
    socket
      .on('message', (data, isBinary) => this.#events?.onMessage(data as Buffer, isBinary))
      .on('ping', () => this.#events?.onPing())
      .on('pong', payload => this.#events?.onPong(payload))
      .on('error', error => this.#events?.onError(error))
      .on('close', () => this.#events?.onClose())
  }

  /** Calls back once the WebSocket handshake is complete, which may be at once. */
  whenOpen(callback: () => void): void {
    if (this.#socket.readyState === this.#socket.OPEN) callback()
    else this.#socket.once('open', callback)
  }

  /** Reports partial frames from now on. The WebSocket must be open, so that `ws` sees each chunk first. */
  watchChunks(stream: Duplex): void {
    let hasFrame = false
    for (const event of ['message', 'ping', 'pong']) this.#socket.on(event, () => (hasFrame = true))
    stream.on('data', () => {
      if (!hasFrame) this.#events?.onPartialFrame()
      hasFrame = false
    })
  }

  /** Sends all further events to another receiver. */
  redirect(events: SocketEvents): void {
    this.#events = events
  }

  /** The number of bytes that have not been handed to the operating system yet. */
  get bufferedBytes(): number {
    return this.#socket.bufferedAmount
  }

  send(frame: Uint8Array, onWritten?: () => void): void {
    this.#socket.send(frame, BINARY, onWritten)
  }

  ping(payload: Buffer): void {
    if (this.#socket.readyState !== this.#socket.CLOSED) this.#socket.ping(payload)
  }

  /** Sends an empty pong that no ping has asked for (RFC 6455, §5.5.3). */
  sendReceipt(): void {
    if (this.#socket.readyState === this.#socket.OPEN) this.#socket.pong()
  }

  pause(): void {
    this.#socket.pause()
  }

  resume(): void {
    this.#socket.resume()
  }

  /** Starts the closing handshake, after all frames that were already sent. */
  close(code?: number, reason?: string): void {
    this.#socket.close(code, reason)
  }

  /** Closes the WebSocket at once. `onClose` follows in a later event loop turn. */
  terminate(): void {
    this.#socket.terminate()
  }

  /** Closes the WebSocket at once, and reports no further events. */
  abandon(): void {
    this.#events = undefined
    this.#socket.terminate()
  }
}
