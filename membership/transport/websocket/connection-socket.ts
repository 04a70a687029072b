/**
 * One WebSocket of a connection. Its events go to a replaceable receiver, so that a stalled connection can take over
 * the WebSocket of a socket switch attempt (socket-switch.ts).
 *
 * Owns the WebSocket.
 */
import type { Duplex } from 'node:stream'
import type { WebSocket } from 'ws'
import { FrameMeter } from './frame-meter.ts'

const BINARY = Object.freeze({ binary: true, compress: false })

export interface SocketEvents {
  onMessage(data: Buffer, isBinary: boolean): void
  /** Data has arrived that does not complete a frame. */
  onPartialFrame(): void
  onPing(): void
  onPong(payload: Buffer): void
  /**
   * Called after the messages of each chunk of data.
   * @param heldBytes the memory of the incomplete frame, if this side accepted the WebSocket
   */
  onChunk(chunkBytes: number, heldBytes: number): void
  onError(error: NodeJS.ErrnoException): void
  onClose(): void
}

export class ConnectionSocket {
  readonly #socket: WebSocket
  readonly #meter = new FrameMeter()
  /** Undefined once the WebSocket is abandoned. */
  #events: SocketEvents | undefined

  constructor(socket: WebSocket, events: SocketEvents) {
    this.#socket = socket
    this.#events = events
    socket
      .on('message', (data: Buffer, isBinary) => {
        this.#meter.addFrame(data.length, true)
        this.#events?.onMessage(data, isBinary)
      })
      .on('ping', payload => {
        this.#meter.addFrame(payload.length, false)
        this.#events?.onPing()
      })
      .on('pong', payload => {
        this.#meter.addFrame(payload.length, false)
        this.#events?.onPong(payload)
      })
      .on('error', error => this.#events?.onError(error))
      .on('close', () => this.#events?.onClose())
  }

  /** Calls back once the WebSocket handshake is complete, which may be at once. */
  whenOpen(callback: () => void): void {
    if (this.#socket.readyState === this.#socket.OPEN) callback()
    else this.#socket.once('open', callback)
  }

  /** Reports chunks and partial frames from now on. The WebSocket must be open, so that `ws` sees each chunk first. */
  watchChunks(stream: Duplex): void {
    stream.on('data', ({ length }: Buffer) => {
      const hasFrame = this.#meter.endChunk(length)
      this.#events?.onChunk(length, this.#meter.heldBytes)
      if (!hasFrame) this.#events?.onPartialFrame()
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
