/**
 * Writes one watch as server-sent events (HTML Standard, §9.2).
 *
 * The data of each event is JSON, and the event ID is a cursor. A cursor can have several kilobytes, so it is sent at
 * most once a second, and with every heartbeat. A client that reconnects receives the events after its last ID again.
 * Between `reset` and `synced` the ID is empty, so a client that reconnects then gets the contents from the start.
 *
 * Owns: the watch source, and the timer for the next ID.
 */
import { jsonField, whenAborted } from '../../../membership/base/index.ts'
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { SourceEvent, WatchSource, WatchSourceOptions } from '../../client/watch/source.ts'
import { StoreError } from '../../base/errors.ts'
import type { ByteBudget } from '../base/byte-budget.ts'
import { objectWithValue } from '../base/json-values.ts'
import { CHUNK_BYTES, type BodyStream } from '../base/body-stream.ts'

/** Interval between the heartbeats of an idle stream, so that proxies keep it open. */
export const HEARTBEAT_MS = 15_000
/** Minimum interval between two IDs. */
export const ID_EVERY_MS = 1000
/** How long a response waits for the nodes to check its cursor. An unavailable partition must not block a resume. */
export const CURSOR_CHECK_MS = 5000
/** Delay before a stream asks again for memory that it did not get. */
export const RETRY_MS = 1000
/** The flow control window of a stream. Larger entries need a reservation in the shared budget. */
const WINDOW_BYTES = 256 * 1024

/** Yields the `data` line of an event in pieces. */
function* dataLine(event: SourceEvent): Generator<string> {
  if (typeof event === 'string') return yield `data: {"type":"${event}"}\n`
  const { value, seq, expired } = event
  const head = { type: value === null ? 'del' : 'put', ...jsonField('key', event.key) }
  if (value === null)
    return yield `data: ${JSON.stringify({ ...head, reason: expired ? 'expired' : 'deleted', version: seq })}\n`
  yield 'data: '
  yield* objectWithValue(head, value, { version: seq })
  yield '\n'
}

export interface EventStreamComponents {
  readonly createSource: (options: WatchSourceOptions) => WatchSource
  readonly bodyStream: BodyStream
  /** Limits the large entries that all streams together have received and not sent. */
  readonly budget: ByteBudget
  readonly clock: Clock
  /** Aborted when the node closes. */
  readonly closing: AbortSignal
}

export class EventStream {
  readonly #components: EventStreamComponents
  readonly #source: WatchSource
  readonly #unlisten: readonly (() => void)[]
  readonly #since: string | undefined
  #idSentAt = -Infinity
  /** True if the cursor may have moved since the last ID. */
  #hasAdvanced = false
  #wakes = 0
  #wake: (() => void) | undefined

  /** @throws {StoreError} STORE_INVALID_KEY; STORE_CLOSED */
  constructor(components: EventStreamComponents, watch: Pick<WatchSourceOptions, 'prefix' | 'since' | 'initial'>) {
    const { createSource, bodyStream, closing } = components
    this.#components = components
    this.#since = watch.since
    this.#source = createSource({
      ...watch,
      windowBytes: WINDOW_BYTES,
      reserve: bytes => this.#reserve(bytes),
      wake: () => {
        this.#hasAdvanced = true
        this.#wakes++
        this.#wake?.()
      }
    })
    const abortOn = (signal: AbortSignal, code: StoreError['code'], message: string): (() => void) => {
      const abort = (): void => {
        this.#source.abort(new StoreError(code, message))
      }
      if (signal.aborted) abort()
      return whenAborted(signal, abort)
    }
    this.#unlisten = [
      abortOn(bodyStream.signal, 'STORE_ABORTED', 'the connection was closed'),
      abortOn(closing, 'STORE_CLOSED', 'the node is closing')
    ]
  }

  /**
   * Starts the watch. Its errors decide the status of the response.
   * @throws {StoreError} WATCH_TOO_OLD; STORE_INVALID_OPTIONS for the cursor; the errors of a read
   */
  async start(): Promise<void> {
    await this.#source.start()
    if (this.#since !== undefined) await this.#source.checkCursor(CURSOR_CHECK_MS)
  }

  /**
   * Writes the response body until the node closes.
   * @throws {StoreError} WATCH_TOO_OLD if the client reads too slowly; STORE_ABORTED when it disconnects
   */
  async run(): Promise<void> {
    const { bodyStream, closing } = this.#components
    await bodyStream.write(`${this.#idLine()}\n`)
    while (!closing.aborted) {
      const wakes = this.#wakes
      // A wake-up during the `await` has found nothing to resume, so look again.
      if ((await this.#writeEvents()) || wakes !== this.#wakes) continue
      if (this.#idDueInMs() <= 0) await bodyStream.write(`${this.#idLine()}\n`)
      else await this.#sleep()
    }
    await bodyStream.end(Buffer.from(`${this.#idLine()}\n`))
  }

  close(): void {
    for (const unlisten of this.#unlisten) unlisten()
    this.#source.discard()
  }

  /** Writes about one chunk of events. Returns false if there were none. */
  async #writeEvents(): Promise<boolean> {
    const { bodyStream, closing } = this.#components
    let text = ''
    let hasWritten = false
    while (text.length < CHUNK_BYTES) {
      let event: SourceEvent | undefined
      try {
        event = this.#source.peek()
      } catch (error) {
        // With the final ID, a client that reconnects gets 410 instead of the same events and the same failure.
        await bodyStream.write(`${text}${this.#idLine()}\n`)
        if (closing.aborted) return true
        throw error
      }
      if (event === undefined) break
      for (const piece of dataLine(event)) {
        if (text.length >= CHUNK_BYTES) {
          await bodyStream.write(text)
          text = ''
        }
        text += piece
      }
      this.#source.consume()
      hasWritten = this.#hasAdvanced = true
      text += typeof event === 'string' || this.#idDueInMs() <= 0 ? `${this.#idLine()}\n` : '\n'
    }
    if (hasWritten) await bodyStream.write(text)
    return hasWritten
  }

  #idDueInMs(): number {
    return this.#idSentAt + (this.#hasAdvanced ? ID_EVERY_MS : HEARTBEAT_MS) - this.#components.clock.now()
  }

  /** An ID without data dispatches no event, but sets the ID with which an `EventSource` reconnects. */
  #idLine(): string {
    this.#idSentAt = this.#components.clock.now()
    this.#hasAdvanced = false
    return `id: ${this.#source.mark()?.() ?? ''}\n`
  }

  /** Resolves when the source has news, or the next ID is due. */
  async #sleep(): Promise<void> {
    let cancel = (): void => {}
    await new Promise<void>(resolve => {
      this.#wake = resolve
      cancel = this.#components.clock.setTimer(this.#idDueInMs(), resolve)
    })
    cancel()
  }

  /** Waits for as long as it takes, since the changes stay in the log meanwhile. */
  async #reserve(bytes: number): Promise<() => void> {
    const { budget, bodyStream, clock } = this.#components
    for (;;) {
      try {
        const reservation = await budget.reserve(bytes, bodyStream)
        return () => {
          reservation.release()
        }
      } catch (error) {
        if (!(error instanceof StoreError && error.code === 'STORE_OVERLOADED')) throw error
        await delay(clock, RETRY_MS, bodyStream.signal)
      }
    }
  }
}
