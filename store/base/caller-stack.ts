/**
 * Makes the stack of a rejected call name the function that awaited it.
 *
 * Most errors are created in a socket or timer callback, whose stack says nothing about the application. But while V8
 * runs a rejection handler, or resumes an async function, it can list the functions that are waiting for the result. So
 * the stack is captured there, and only after a failure.
 *
 * V8 follows a promise only if it has exactly one handler. The promise that a caller gets must therefore not be shared,
 * or have a handler of ours.
 */
import { StoreError } from './errors.ts'

/** For each error that was made for one caller, the error that it is a copy of. */
const originals = new WeakMap<object, Error>()
/** Errors that keep their identity, with the stack to which the caller is appended, or null if nothing may change. */
const kept = new WeakMap<object, string | null>()

const isOurs = (error: unknown): error is Error =>
  error instanceof StoreError ||
  (error instanceof Error && /^(?:LEVEL|MEMBERSHIP|TRANSPORT)_/.test(String(Reflect.get(error, 'code'))))

/** Matches a frame that has a line number, and is not one of the frames with which Node.js runs microtasks. */
const FRAME = /\n\s+at (?!.*node:internal).*:\d+.*/g

/**
 * Returns the error that a public call should throw. One error can fail many calls, so each gets a copy with the same
 * class and fields. The application's own errors are returned as they are.
 *
 * In the `catch` block of an async function, this costs a successful call neither a promise nor a microtask.
 */
export function forCaller(error: unknown): unknown {
  // A subclass may be the application's, and may have private fields.
  if (error instanceof StoreError && error.constructor !== StoreError) keepFrames(error)
  const ownStack = kept.get(error as object)
  if (ownStack === null || (ownStack === undefined && !isOurs(error))) return error
  // The frames that are dropped below count toward the limit too.
  const { stackTraceLimit } = Error
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit * 3)
  const copy = new Error()
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  // The frames of this function and of the handler that called it are of no interest.
  const frames = (String(copy.stack).match(FRAME) ?? []).slice(2).join('')
  if (ownStack !== undefined) {
    Reflect.set(error as Error, 'stack', ownStack + frames)
    return error
  }
  Object.setPrototypeOf(copy, Object.getPrototypeOf(error) as object)
  for (const key of Reflect.ownKeys(error as Error))
    if (key !== 'stack') Object.defineProperty(copy, key, Object.getOwnPropertyDescriptor(error, key)!)
  const original = originalOf(error as Error)
  originals.set(copy, original)
  // If nothing awaits the call, the original stack may at least show where an invalid argument came from.
  copy.stack = frames === '' ? original.stack! : `${copy.name}: ${copy.message}${frames}`
  return copy
}

/**
 * Runs the body of a public method, and makes its error name the caller.
 * @param options the caller's options. The abort reason of their signal is thrown as it is.
 */
export async function publicCall<Result>(body: () => Promise<Result>, options?: object | null): Promise<Result> {
  try {
    return await body()
  } catch (error) {
    const { signal } = Object(options) as { readonly signal?: AbortSignal | null }
    throw error === signal?.reason ? error : forCaller(error)
  }
}

/** Keeps the frames that tracing adds from crowding the caller out of the stack of an error that `call` creates. */
export function withMoreFrames<Result>(call: () => Result): Result {
  const { stackTraceLimit } = Error
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit * 3)
  try {
    return call()
  } finally {
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}

/** Makes `forCaller` append to the stack of this error, whose own frames matter, instead of copying it. */
export function keepFrames(error: Error): void {
  if (!kept.has(error)) kept.set(error, String(error.stack))
}

/**
 * Marks what the application has thrown in a callback, or given as an abort reason, so that it keeps its identity and
 * its stack even if it is a `StoreError`. If it is the rejection of an inner call, its stack will name both callers.
 */
export function fromApplication<Thrown>(error: Thrown): Thrown {
  if (originals.has(error as object)) keepFrames(error as Error)
  else if (typeof error === 'object' && error !== null && !kept.has(error)) kept.set(error, null)
  return error
}

/** Returns the error that `error` is a copy of, or else `error`. Use it to compare errors by identity. */
export const originalOf = <Thrown>(error: Thrown): Thrown => (originals.get(error as object) as Thrown) ?? error
