/**
 * Runs the public methods of a client and of its parts: traces each call once, and makes its error name the caller.
 *
 * `levelCall` is for those that can fail in abstract-level or in an encoding: the methods of a client, a sublevel and a
 * chained batch that take keys. The others need only `clientCall`.
 *
 * `open` uses neither, because its promise must settle before a queued `close` starts. The `cause` of its error has the
 * details.
 *
 * Owns `isPassingOn`, which describes the call stack, and so belongs to the whole thread.
 */
import { forCaller, publicCall, withMoreFrames } from '../../base/caller-stack.ts'
import type { OptionTable } from '../../base/option-table.ts'
import { complete } from '../base/level-errors.ts'
import { OPERATIONS, type OperationTrace, traced } from '../base/tracing.ts'
import { PURPOSE } from '../calls/call.ts'
import { copyOfArguments, hasReader, refuseUnsetting } from './call-arguments.ts'
import { OPTIONS, RUN } from './method-options.ts'

/** Hooks and listeners may read unknown options of these methods. */
const WRITES: ReadonlySet<OptionTable> = new Set([OPTIONS.put, OPTIONS.del, OPTIONS.batch, OPTIONS.write])

interface Level {
  readonly status: string
  /** Only a sublevel has one. */
  readonly prefix?: string
}

/**
 * True while a call is being passed on, as from a sublevel to its parent or from `putEntry` to `put`. The methods that
 * it reaches make no traces of their own. A mark in the options would reach hooks and listeners, which may reuse them.
 */
let isPassingOn = false

function withPassingOn<Result>(value: boolean, call: () => Result): Result {
  const before = isPassingOn
  isPassingOn = value
  try {
    return call()
  } finally {
    isPassingOn = before
  }
}

/** Passes a call on. `levelCall` does that by itself for every method but `batch`. */
export const passOn = <Result>(call: () => Result): Result => withPassingOn(true, call)

/** Lets a call that waits for its database to open continue as the same call. */
export const continued = (operation: unknown): unknown =>
  isPassingOn && typeof operation === 'function' ? (): unknown => passOn(operation as () => unknown) : operation

const hasOption = (options: unknown, name: string | symbol): boolean =>
  (options as Readonly<Record<string | symbol, unknown>> | null | undefined)?.[name] !== undefined

/** Like `publicCall`, as one trace. A call that states a purpose is the client's own, and has none. */
export function clientCall<Result>(
  context: OperationTrace,
  options: object | null | undefined,
  body: () => Promise<Result>
): Promise<Result> {
  if (hasOption(options, PURPOSE)) return publicCall(body, options)
  return traced(OPERATIONS, context, () => publicCall(body, options))
}

/**
 * Takes these steps, in order, as one trace:
 *
 * 1. Checks the options.
 * 2. Copies the arguments if the database is opening, since the caller could change them while the call waits.
 * 3. Runs the body, synchronously up to its first `await`.
 * 4. Gives an error its `code` and `definite`, and then a stack that names the caller.
 *
 * @param operation the name of the method, or undefined inside its trace
 * @param table the options that the method accepts, or undefined for a range, which ../ranges/range.ts checks
 * @param args the caller's arguments, ending with the options
 */
export async function levelCall<Args extends unknown[], Result>(
  level: Level,
  operation: string | undefined,
  table: OptionTable | undefined,
  args: [...Args],
  body: (...args: NoInfer<Args>) => Promise<Result>
): Promise<Result> {
  // A wrapper around this function would take one of the ten frames of a stack, also without a subscriber.
  if (OPERATIONS.hasSubscribers && operation !== undefined) {
    const call = (): Promise<Result> => levelCall<Args, Result>(level, undefined, table, args, body)
    return tracedOnce({ operation, name: level.prefix }, table, args.at(-1), call)
  }
  try {
    const options = args[args.length - 1]
    if (options !== undefined && table !== undefined) {
      table.check(options, WRITES.has(table) && hasReader(level, options))
      if (table === OPTIONS.batch && options !== null) refuseUnsetting(args[0], options)
    }
    return await body(...(level.status === 'opening' ? copyOfArguments(table, args) : args))
  } catch (error) {
    throw forCaller(complete(error))
  }
}

function tracedOnce<Result>(
  context: OperationTrace,
  table: OptionTable | undefined,
  options: unknown,
  call: () => Promise<Result>
): Promise<Result> {
  // A batch runs prewrite hooks, whose calls are the application's.
  const passing = (): Promise<Result> => withPassingOn(context.operation !== 'batch', call)
  const isBuffered = table !== undefined && WRITES.has(table) && hasOption(options, RUN)
  if (isPassingOn || isBuffered || hasOption(options, PURPOSE)) return withMoreFrames(passing)
  return traced(OPERATIONS, context, passing)
}

/** Steps 3 and 4 of `levelCall`, for a method that returns no promise. */
export function syncLevelCall<Result>(body: () => Result): Result {
  try {
    return body()
  } catch (error) {
    throw forCaller(complete(error))
  }
}
