/**
 * Tracks the calls that a transaction's function makes on its `tx`, so that a forgotten `await` does no harm.
 *
 *     running --function returns--> returned --its writes are buffered--> ended
 *             --function throws, or the transaction is aborted----------> ended
 *
 * Writes need not be awaited, so a write that fails makes the transaction fail. A read that is pending when the
 * function returns, or a call in the state `returned`, shows that code is still running which may want to write. The
 * transaction then fails instead of committing a part of its writes. Such calls never settle: their callers are not
 * awaited, so an error would become an unhandled rejection and stop the process. A call in the state `ended` is
 * rejected.
 *
 * Owns nothing.
 */
import { forCaller, fromApplication } from '../../base/caller-stack.ts'
import { StoreError } from '../../base/errors.ts'

const ignore = (): void => {}
const never = (): Promise<never> => new Promise(ignore)

export class CallTracker {
  readonly #warn: (message: string) => void
  #state: 'running' | 'returned' | 'ended' = 'running'
  #pendingReads = 0
  #pendingWrites = 0
  /** Set while the run waits for its pending writes. */
  #onWritten: (() => void) | undefined
  #iterators: { close(): Promise<void> }[] | undefined
  /** The first reason why the transaction must not commit. */
  #failure: { readonly error: unknown } | undefined
  #dropsReads = false
  #warnsOfLateWrite = false

  constructor(warn: (message: string) => void) {
    this.#warn = warn
  }

  /** Starts a call. It fails only by rejection, and never causes an unhandled one. */
  track<T>(kind: 'read' | 'write', start: () => Promise<T>): Promise<T> {
    if (this.#state === 'ended') {
      const late = Promise.reject(this.#lateCall(kind))
      late.catch(ignore)
      return late
    }
    if (this.#state === 'returned') {
      this.#failUnawaited()
      return never()
    }
    let started: Promise<T>
    try {
      started = start()
    } catch (error) {
      started = Promise.reject(error)
    }
    const call: Promise<T> = started.then(
      result => (this.#settle(kind) ? result : never()),
      (reason: unknown) => {
        const error = fromApplication(forCaller(reason))
        if (kind === 'write') this.#failure ??= { error }
        // Added earlier, this handler would have hidden the caller.
        call.catch(ignore)
        if (this.#settle(kind)) throw error
        return never()
      }
    )
    if (kind === 'write') this.#pendingWrites++
    else this.#pendingReads++
    return call
  }

  /** Returns false if the outcome of the call is dropped. */
  #settle(kind: 'read' | 'write'): boolean {
    if (kind === 'read') {
      this.#pendingReads--
      return !this.#dropsReads
    }
    if (--this.#pendingWrites === 0) this.#onWritten?.()
    return true
  }

  /** Has an iterator closed when the run ends. */
  adopt(iterator: { close(): Promise<void> }): void {
    if (this.#state === 'ended') iterator.close().catch(ignore)
    else (this.#iterators ??= []).push(iterator)
  }

  /** Called when the function has returned. If it has pending writes, `finish` must wait for the result. */
  returned(): Promise<void> | undefined {
    if (this.#state === 'ended') return undefined
    this.#state = 'returned'
    if (this.#pendingReads > 0) {
      this.#dropsReads = true
      this.#failUnawaited()
    }
    return this.#pendingWrites === 0 ? undefined : new Promise(resolve => (this.#onWritten = resolve))
  }

  /** @throws the reason why the run must not commit */
  finish(): void {
    if (this.#state === 'ended') return
    this.end()
    if (this.#failure !== undefined) throw this.#failure.error
    this.#warnsOfLateWrite = true
  }

  end(): void {
    this.#state = 'ended'
    if (this.#iterators === undefined) return
    // These iterators hold no resources of their own, so closing them cannot fail.
    for (const iterator of this.#iterators.splice(0)) iterator.close().catch(ignore)
  }

  #failUnawaited(): void {
    const message =
      "the transaction's function returned while it was still using tx, so nothing was written: an await is missing"
    this.#failure ??= { error: new StoreError('TRANSACTION_CLOSED', message) }
  }

  #lateCall(kind: 'read' | 'write'): StoreError {
    const message = `a ${kind} was rejected because its transaction had already ended: an await may be missing`
    if (kind === 'write' && this.#warnsOfLateWrite) {
      // The caller may never look at the rejection.
      this.#warnsOfLateWrite = false
      this.#warn(message)
    }
    return new StoreError('TRANSACTION_CLOSED', message)
  }
}
