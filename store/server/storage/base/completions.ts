/**
 * The callbacks with which the log's writes complete. A busy node writes thousands of frames a second, and each would
 * pass through a promise in every layer. Rare steps and callers still use promises, and convert here.
 *
 * Pure.
 */

/** Called once, as by the functions of `node:fs`. Only a failure may be reported before the work's start has returned. */
export type Completion<Result = void> = (error: Error | null, result?: Result) => void

/** A rejection may have any value, and a null must not pass for success. */
export const asError = (cause: unknown): Error => (cause instanceof Error ? cause : new Error(String(cause), { cause }))

/** Calls `done` when `work` has settled. */
export function completeWith(work: Promise<unknown>, done: Completion): void {
  work.then(
    () => done(null),
    (error: unknown) => done(asError(error))
  )
}

/** Settles when the work that `start` begins has completed. */
export function completionOf(start: (done: Completion) => void): Promise<void> {
  return new Promise((resolve, reject) => start(error => (error === null ? resolve() : reject(error))))
}
