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
  readonly #pendingWrites = new Set<Promise<unknown>>()
  readonly #iterators = new Set<{ close(): Promise<void> }>()
  /** The first reason why the transaction must not commit. */
  #failure: { readonly error: unknown } | undefined
  #dropsReads = false
  #warnsOfLateWrite = false

  constructor(warn: (message: string) => void) {
    this.#warn = warn
  }

  /** Starts a call. Its promise never causes an unhandled rejection. */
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
    /** Returns false if the outcome is dropped. */
    const settle = (): boolean => {
      if (kind === 'write') this.#pendingWrites.delete(call)
      else this.#pendingReads--
      return kind === 'write' || !this.#dropsReads
    }
    const call: Promise<T> = start().then(
      result => (settle() ? result : never()),
      (reason: unknown) => {
        const error = fromApplication(forCaller(reason))
        if (kind === 'write') this.#failure ??= { error }
        // Added earlier, this handler would have hidden the caller.
        call.catch(ignore)
        if (settle()) throw error
        return never()
      }
    )
    if (kind === 'write') this.#pendingWrites.add(call)
    else this.#pendingReads++
    return call
  }

  /** Has an iterator closed when the run ends. */
  adopt(iterator: { close(): Promise<void> }): void {
    if (this.#state === 'ended') iterator.close().catch(ignore)
    else this.#iterators.add(iterator)
  }

  /** Called when the function has returned. Waits for its writes. @throws the reason why the run must not commit */
  async finish(): Promise<void> {
    if (this.#state === 'ended') return
    this.#state = 'returned'
    if (this.#pendingReads > 0) {
      this.#dropsReads = true
      this.#failUnawaited()
    }
    if (this.#pendingWrites.size > 0) await Promise.allSettled(this.#pendingWrites)
    this.end()
    if (this.#failure !== undefined) throw this.#failure.error
    this.#warnsOfLateWrite = true
  }

  end(): void {
    this.#state = 'ended'
    // These iterators hold no resources of their own, so closing them cannot fail.
    for (const iterator of this.#iterators) iterator.close().catch(ignore)
    this.#iterators.clear()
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
