/** Calls the application's functions, which may be async and may throw anything, so that no error is left unhandled. */
import { describeValue } from './validation.ts'

export const isPromise = (value: unknown): value is PromiseLike<unknown> =>
  typeof (value as PromiseLike<unknown> | undefined)?.then === 'function'

/** Calls a function, which may be async, and passes its error to `failed`. */
export function callGuarded(call: () => unknown, failed: (error: unknown) => void): void {
  try {
    const result = call()
    if (isPromise(result)) result.then(undefined, failed)
  } catch (error) {
    failed(error)
  }
}

/** The message of an error. The application's code can throw any value, even one that `String` rejects. */
export function messageOf(thrown: unknown): string {
  try {
    const { message = thrown } = (thrown ?? {}) as { readonly message?: unknown }
    return typeof message === 'string' ? message : describeValue(thrown)
  } catch {
    return 'an object whose message cannot be read'
  }
}

/**
 * Returns a function that reports the first error of a callback as a process warning. It is for errors that no call can
 * reject with, in code that may have no log.
 * @param what names the callback, such as 'onProgress'
 */
export function warningOf(what: string): (error: unknown) => void {
  let hasWarned = false
  return error => {
    if (!hasWarned) process.emitWarning(`${what} failed: ${messageOf(error)}`, 'CallbackWarning')
    hasWarned = true
  }
}

/**
 * Wraps a callback that is not awaited. If it is async and rejects, that is reported as a process warning. An error
 * that it throws synchronously still reaches the caller.
 */
export function unawaited<Value>(what: string, callback: (value: Value) => unknown): (value: Value) => void {
  const failed = warningOf(what)
  return value => {
    const result = callback(value)
    if (isPromise(result)) result.then(undefined, failed)
  }
}

/**
 * True if a function that must be synchronous has returned a promise. The caller reports that as an error, so the
 * promise is abandoned, and its rejection does not end the process.
 */
export function abandonIfPromise(result: unknown): boolean {
  if (!isPromise(result)) return false
  result.then(undefined, () => {})
  return true
}
