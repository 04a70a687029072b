/** The public type of a held lock, which the options of writes refer to. */

/**
 * A distributed lock, as returned by `lock` and `elect`. It is held until its `signal` is aborted. Pass it
 * as the `lock` option of a write to fence that write.
 */
export interface Lock {
  /**
   * A fencing token, which increases each time the lock is acquired. A resource that remembers the highest token it has
   * seen can reject earlier holders.
   */
  readonly token: number
  /**
   * Aborted when the lock is released or may have been lost. Reading `aborted` checks the clock, so it is accurate even
   * right after the process was suspended. If an error has ended the lock, it is the `cause` of the signal's reason.
   */
  readonly signal: AbortSignal
  /**
   * Releases the lock.
   * @throws {StoreError} if no node responds. The lock then expires after its `ttlMs`.
   */
  release(): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
}
