/**
 * The object that `watch` returns: an async iterator that decodes the events of a source (source.ts).
 *
 * Owns: the source, and the listeners on the signals that end the watch.
 */
import { whenAborted } from '../../../membership/base/index.ts'
import { BoundAbortController, type Clock } from '../../../membership/environment/index.ts'
import { callSignal, optionChecks } from '../../base/validation.ts'
import { forCaller } from '../../base/caller-stack.ts'
import { StoreError } from '../../base/errors.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { keepAlive } from '../base/detachable-clock.ts'
import { callDeadlineMs } from '../base/options.ts'
import { OPERATIONS, traced } from '../base/tracing.ts'
import type { CursorMark } from './cursor.ts'
import type { ChangeEvent, SyncEvent, SyncWatchOptions } from './events.ts'
import type { SourceEvent, WatchSource, WatchSourceOptions } from './source.ts'
import { OPTIONS } from '../requests/method-options.ts'

interface WatcherComponents<K, V> {
  readonly createSource: (wake: () => void) => WatchSource
  readonly clock: Clock
  readonly decodeKey: (key: Buffer) => K
  readonly decodeValue: (value: Buffer) => V
}

/** The error that abstract-level specifies for bytes that an encoding cannot decode. */
class DecodeError extends Error {
  readonly code = 'LEVEL_DECODE_ERROR'
  readonly definite = true

  constructor(cause: unknown) {
    super('Could not decode the key or value of a change. The watch has ended just before that change', { cause })
  }
}

const MARK = Symbol('mark')

/** All events share this getter. An object literal with its own getter takes V8 about ten times as long to create. */
const CURSOR_PROPERTY: PropertyDescriptor = Object.freeze({
  enumerable: true,
  configurable: true,
  get(this: { readonly [MARK]: CursorMark | undefined }) {
    return this[MARK]?.()
  }
})

const withCursor = (event: object, mark: CursorMark | undefined): object =>
  Object.defineProperty(Object.defineProperty(event, MARK, { value: mark }), 'cursor', CURSOR_PROPERTY)

/**
 * A running watch. Iterate over it with `for await`. Leaving the loop, or calling `return()`, ends the watch.
 *
 * Changes that the application has not taken yet wait in the logs of the nodes, so a slow loop uses bounded memory.
 */
export class Watcher<K, V, Event = ChangeEvent<K, V>> implements AsyncIterableIterator<Event> {
  readonly #components: WatcherComponents<K, V>
  readonly #source: WatchSource
  readonly #ending = new BoundAbortController()
  #starting: Promise<void> | undefined
  #hasStarted = false
  /** The error that `abort` was called with. */
  #abortError: unknown
  /** True once `next()` has nothing more to deliver or throw. */
  #isDone = false
  #wasReturned = false
  /** Resumes the `next()` that waits for an event. */
  #wakeNext: (() => void) | undefined

  /** @internal */
  constructor(components: WatcherComponents<K, V>) {
    this.#components = components
    this.#source = components.createSource(() => {
      if (this.#source.hasFailed) this.#ending.abort()
      this.#wake()
    })
  }

  /**
   * Starts the watch, and resolves once it is in place. Every write that starts after that is delivered, and a read
   * that starts after that sees everything that is not. The first `next()` does the same.
   * @throws {StoreError} as `next`
   */
  async ready(): Promise<this> {
    try {
      await (this.#starting ??= traced(OPERATIONS, { operation: 'watch.ready' }, () => this.#start()))
      return this
    } catch (error) {
      throw forCaller(error)
    }
  }

  /**
   * The cursor after the last delivered event, for `since`. It also advances past changes of other keys. Before the
   * watch has started, it is the `since` option. It is undefined between a `reset` and a `synced` event.
   */
  get cursor(): string | undefined {
    return this.#source.mark()?.()
  }

  /** Aborted when the watch has ended, for any reason. */
  get ended(): AbortSignal {
    return this.#ending.signal
  }

  async #start(): Promise<void> {
    const release = keepAlive(this.#components.clock)
    try {
      await this.#source.start()
      this.#hasStarted = true
    } catch (error) {
      this.#finish()
      throw this.#abortError ?? error
    } finally {
      release()
    }
  }

  #wake(): void {
    this.#wakeNext?.()
    this.#wakeNext = undefined
  }

  #finish(): void {
    this.#isDone = true
    this.#source.discard()
    this.#ending.abort()
    this.#wake()
  }

  /**
   * Returns the next event, and waits for one if necessary. An error ends the watch. A new watch can then resume from
   * `cursor`.
   * @throws {StoreError} WATCH_TOO_OLD if the logs no longer have the next changes (never with `initial`);
   * STORE_ABORTED; STORE_CLOSED; STORE_INVALID_OPTIONS for an invalid `since`; STORE_DEADLINE_EXCEEDED or
   * PARTITION_UNAVAILABLE if the watch could not start in time; STORE_WRONG_CLUSTER, STORE_UNAUTHENTICATED or
   * STORE_NOT_SUPPORTED if the nodes keep rejecting the client
   * @throws {Error} LEVEL_DECODE_ERROR if the encodings cannot decode a key or value. `cursor` is then just before that
   * change.
   */
  async next(): Promise<IteratorResult<Event, undefined>> {
    try {
      if (!this.#hasStarted) await this.ready()
    } catch (error) {
      if (!this.#wasReturned) throw error
    }
    while (!this.#isDone) {
      const event = this.#take()
      if (event !== undefined) return { done: false, value: event as Event }
      if (this.#wakeNext !== undefined)
        throw new StoreError('STORE_INVALID_OPTIONS', 'next() was called while an earlier call was still pending')
      await new Promise<void>(resolve => {
        this.#wakeNext = resolve
      })
    }
    return { done: true, value: undefined }
  }

  #take(): object | undefined {
    try {
      const next = this.#source.peek()
      if (next === undefined) return undefined
      // Decode first: if that fails, the cursor must stay before the change.
      const event = this.#decode(next)
      this.#source.consume()
      return next === 'reset' ? event : withCursor(event, this.#source.mark())
    } catch (error) {
      this.#finish()
      throw forCaller(error)
    }
  }

  #decode(event: SourceEvent): object {
    if (typeof event === 'string') return { type: event }
    const { decodeKey, decodeValue } = this.#components
    const { key, value, seq: version, expired } = event
    try {
      return value === null
        ? { type: 'del', key: decodeKey(key), value: undefined, reason: expired ? 'expired' : 'deleted', version }
        : { type: 'put', key: decodeKey(key), value: decodeValue(value), reason: undefined, version }
    } catch (cause) {
      throw new DecodeError(cause)
    }
  }

  /** Ends the watch, and drops the changes that have not been delivered. */
  async return(): Promise<IteratorReturnResult<undefined>> {
    this.#wasReturned = true
    this.#finish()
    return await Promise.resolve({ done: true, value: undefined })
  }

  /** Ends the watch with an error, which `next()` throws after the changes that have already arrived. */
  abort(error: unknown): void {
    if (this.ended.aborted) return
    this.#abortError = error
    this.#source.abort(error)
    this.#ending.abort()
  }

  /** Returns the watcher itself, so that `for await` can iterate over it. */
  [Symbol.asyncIterator](): this {
    return this
  }

  /** Ends the watch, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }
}

interface WatchRequestComponents<K, V> extends Omit<WatcherComponents<K, V>, 'createSource'> {
  readonly prefix: Uint8Array
  readonly createSource: (options: WatchSourceOptions) => WatchSource
  /** Aborted when the client, or the watched sublevel, starts to close. */
  readonly closings: readonly AbortSignal[]
}

/**
 * Validates the options of `watch`, and creates its watcher.
 * @throws {StoreError} STORE_CLOSED; STORE_INVALID_OPTIONS; STORE_INVALID_KEY
 */
export function createWatcher<K, V>(
  { prefix, createSource, closings, ...components }: WatchRequestComponents<K, V>,
  options: Partial<SyncWatchOptions>
): Watcher<K, V, SyncEvent<K, V>> {
  OPTIONS.watch.check(options)
  const { since, waitMs } = options
  const signal = callSignal(options)
  if (since !== undefined && typeof since !== 'string') optionChecks.fail('since must be a cursor')
  const sourceOptions = {
    prefix,
    since,
    initial: optionChecks.boolean(options.initial ?? false, 'initial'),
    heartbeatMs: waitMs == null ? undefined : optionChecks.integer(waitMs, 'waitMs', 1, WIRE_LIMITS.watchWaitMsMax),
    deadlineMs: options.deadlineMs === undefined ? undefined : callDeadlineMs(options, 0)
  }
  const watcher = new Watcher<K, V, SyncEvent<K, V>>({
    ...components,
    createSource: wake => createSource({ ...sourceOptions, wake })
  })
  const endWith = (cause: AbortSignal, createError: () => StoreError): void => {
    const abort = (): void => {
      watcher.abort(createError())
    }
    if (cause.aborted) abort()
    else if (!watcher.ended.aborted) whenAborted(watcher.ended, whenAborted(cause, abort))
  }
  for (const closing of closings)
    endWith(closing, () => new StoreError('STORE_CLOSED', 'the client or its sublevel was closed'))
  if (signal !== undefined)
    endWith(
      signal,
      () => new StoreError('STORE_ABORTED', 'the watch was aborted by its signal', { cause: signal.reason })
    )
  return watcher
}
