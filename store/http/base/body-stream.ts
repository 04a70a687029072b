/**
 * Streams the bodies of one request and its response in chunks, and tracks how long the client has been blocking them,
 * so that a `ByteBudget` can disconnect stalled clients.
 *
 * No body is read without a limit, not even to discard it. A client that sends `Expect: 100-continue` is asked for its
 * body only when the request is allowed and there is room for it.
 *
 * Owns: the listeners on the request and the response, and the timer of a refused upload.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { type Clock, unlessAborted } from '../../../membership/environment/index.ts'
import { whenAborted } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { HttpError, type HttpErrorResponse, JSON_TYPE, jsonBody, writeHead } from './responses.ts'
import { type ByteBudget, type Holder, SMALL_BYTES } from './byte-budget.ts'

/** A client makes progress whenever it has sent or received this many bytes. */
export const CHUNK_BYTES = 64 * 1024

const BODY_BYTES_MAX = WIRE_LIMITS.valueBytesMax
/**
 * How much of a refused body is discarded. Closing a socket with unread data resets the connection, and a client that
 * reads only after it has sent everything would then miss the error.
 */
export const DISCARDED_BYTES_MAX = 2 * BODY_BYTES_MAX
/** The time that a client gets to read an error and stop sending, before its connection may be closed. */
const LINGER_MS = 2000

export interface BodyOptions {
  /** Names such bodies in the error for one that is too large. */
  readonly what: string
  /** Sees each chunk before it is buffered, and throws to refuse the body. */
  readonly inspect?: (chunk: Buffer) => void
}

const tooLarge = (what: string): HttpError =>
  new HttpError(413, 'STORE_INVALID_VALUE', `${what} are limited to ${BODY_BYTES_MAX} bytes.`)

const disconnected = (): StoreError => new StoreError('STORE_ABORTED', 'the connection was closed')

export class BodyStream implements Holder {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  readonly signal: AbortSignal
  readonly #clock: Clock
  #blockedSinceMs = Infinity

  constructor(request: IncomingMessage, response: ServerResponse, clock: Clock) {
    this.request = request
    this.response = response
    this.#clock = clock
    const closed = new AbortController()
    // The default reason is a DOMException, whose stack trace would cost every request some microseconds.
    response.once('close', () => {
      closed.abort('closed')
    })
    this.signal = closed.signal
  }

  get blockedSinceMs(): number {
    return this.#blockedSinceMs
  }

  disconnect(): void {
    this.response.destroy()
  }

  /**
   * Sends a chunk of the response body, and resolves once it is flushed to the operating system.
   * @throws {StoreError} STORE_ABORTED if the connection closes
   */
  async write(chunk: string | Uint8Array): Promise<void> {
    await this.#blocked(done => {
      this.response.write(chunk, () => {
        done()
      })
    })
    if (this.signal.aborted) throw disconnected()
  }

  /**
   * Sends the response body and ends the response. Resolves when the body is no longer in memory. @throws as `write`
   */
  async end(body: Uint8Array): Promise<void> {
    let offset = 0
    for (; body.length - offset > CHUNK_BYTES; offset += CHUNK_BYTES)
      await this.write(body.subarray(offset, offset + CHUNK_BYTES))
    await this.#blocked(() => {
      this.response.end(body.subarray(offset))
    })
  }

  /** Waits until `begin` calls `done`, or until the response is complete or its connection has closed. */
  async #blocked(begin: (done: () => void) => void): Promise<void> {
    if (this.signal.aborted) throw disconnected()
    this.#blockedSinceMs = this.#clock.now()
    await unlessAborted(new Promise<void>(begin), { signal: this.signal, onAbort: () => {} })
    this.#blockedSinceMs = Infinity
  }

  /**
   * Reserves room in the budget, reads the request body and passes it to `use`. Chunks are copied into one buffer,
   * because each small chunk would otherwise retain far more memory than its length.
   * @throws {HttpError} 413
   * @throws {StoreError} STORE_OVERLOADED; STORE_ABORTED
   */
  async withBody<T>(budget: ByteBudget, { what, inspect }: BodyOptions, use: (body: Buffer) => Promise<T>): Promise<T> {
    const announced = this.#announcedBytes ?? SMALL_BYTES
    if (announced > BODY_BYTES_MAX) throw tooLarge(what)
    let reservation = await budget.reserve(announced, this)
    try {
      let body = Buffer.allocUnsafe(announced)
      let length = 0
      this.#blockedSinceMs = this.#clock.now()
      for await (const chunk of this.#chunks()) {
        const end = length + chunk.length
        if (end > BODY_BYTES_MAX) throw tooLarge(what)
        inspect?.(chunk)
        if (end > reservation.bytes) {
          // There is no Content-Length. Reserve the maximum, because growing in steps could deadlock two uploads.
          this.#blockedSinceMs = Infinity
          const whole = await budget.reserve(BODY_BYTES_MAX, this)
          reservation.release()
          reservation = whole
          this.#blockedSinceMs = this.#clock.now()
        }
        if (end > body.length) {
          const received = body.subarray(0, length)
          body = Buffer.allocUnsafe(Math.min(BODY_BYTES_MAX, 4 * end))
          body.set(received)
        }
        body.set(chunk, length)
        if (Math.floor(end / CHUNK_BYTES) > Math.floor(length / CHUNK_BYTES)) this.#blockedSinceMs = this.#clock.now()
        length = end
      }
      this.#blockedSinceMs = Infinity
      return await use(body.subarray(0, length))
    } finally {
      reservation.release()
    }
  }

  /**
   * Applies the limit on bodies to a request that needs none. Node.js discards a body of a known length by itself.
   * @throws {HttpError} 413
   */
  async skipBody(): Promise<void> {
    const announced = this.#announcedBytes
    let length = announced ?? 0
    if (announced === undefined)
      for await (const chunk of this.#chunks()) if ((length += chunk.length) > BODY_BYTES_MAX) break
    if (length > BODY_BYTES_MAX) throw tooLarge('Request bodies')
  }

  /** Sends an error at once, and discards what is left of the request's body. */
  refuse({ status, headers, json }: HttpErrorResponse): void {
    const { request, response } = this
    // Once the status has been sent, aborting the response is the only way to signal an error.
    if (response.headersSent) return this.disconnect()
    const body = jsonBody(json)
    if ((this.#announcedBytes ?? 0) > DISCARDED_BYTES_MAX) response.setHeader('connection', 'close')
    writeHead(response, status, { ...headers, 'content-type': JSON_TYPE, 'content-length': body.length })
    if (request.complete || this.#announcedBytes === 0) {
      request.resume()
      response.end(body)
      return
    }
    // Ending the response may close the socket, so it waits for the body. The client already has all of the response.
    response.flushHeaders()
    response.write(body)
    const cancel = this.#clock.setTimer(LINGER_MS, () => response.end())
    whenAborted(this.signal, cancel)
    request.once('end', () => response.end())
    this.#discard()
  }

  /** Counts the bytes on the socket, because the framing of a chunk can be far larger than its data. */
  #discard(): void {
    const { request } = this
    const { socket } = request
    const limit = socket.bytesRead + DISCARDED_BYTES_MAX
    const check = (): void => {
      if (socket.bytesRead <= limit) return
      request.off('data', check).pause()
      const cancel = this.#clock.setTimer(LINGER_MS, () => socket.destroy())
      socket.once('close', cancel)
    }
    request.on('data', check).resume()
  }

  /** The length of the request's body; undefined if it is chunked. */
  get #announcedBytes(): number | undefined {
    const { headers } = this.request
    return headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : undefined
  }

  /** The request stays alive if a loop over these chunks ends early, so that an error can still be sent. */
  #chunks(): AsyncIterable<Buffer> {
    const { request } = this
    // The listener has refused every expectation but 100-continue, and HTTP/1.0 has none.
    if (request.headers.expect !== undefined && request.httpVersion === '1.1') this.response.writeContinue()
    return request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>
  }
}
