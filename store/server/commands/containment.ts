/**
 * Keeps bugs in user commands from crashing or blocking the process.
 *
 * A command can start tasks that it does not await, such as an async callback, a timer or a listener. If such a task
 * throws, Node.js exits. The async context identifies the command that started the task, so the error is sent to that
 * command instead.
 *
 * This requires wrapping `process.emit`. An `uncaughtException` listener would not work: it would keep the process
 * alive after the application's own uncaught errors, and the application's listeners, which often call `process.exit`,
 * would still run. Errors from outside a command pass through unchanged.
 *
 * Owns the wrapper and the async context, both process-wide. Neither is active until the first user command runs.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { Script } from 'node:vm'

/** Receives the uncaught errors of one run of a command. It must not throw. */
type StrayErrorHandler = (error: unknown) => void

const context = new AsyncLocalStorage<StrayErrorHandler | undefined>()
/**
 * The handler for each error that a command's `store` has thrown. This covers callbacks from an outside event emitter,
 * which run without the command's async context.
 */
const owners = new WeakMap<object, StrayErrorHandler>()
let wrapper: unknown

function interceptUncaughtErrors(): void {
  // Check on every call: other libraries wrap `process.emit` too, and some later restore the original function.
  if (process.emit === wrapper) return
  const emit = process.emit
  wrapper = process.emit = function (this: unknown, ...args: [string | symbol, ...unknown[]]): unknown {
    const [event, error] = args
    const handler =
      event === 'uncaughtException' || event === 'unhandledRejection'
        ? (owners.get(error as object) ?? context.getStore())
        : undefined
    if (handler === undefined) return Reflect.apply(emit, this, args)
    uncontained(() => {
      handler(error)
    })
    return true
  } as typeof process.emit
}

/** Calls user code. Uncaught errors from any tasks that it starts go to `handler`. */
export function contained<Result>(handler: StrayErrorHandler, call: () => Result): Result {
  interceptUncaughtErrors()
  return context.run(handler, call)
}

/** Calls the node's own code from within a command, so that the node's tasks are not attributed to the command. */
export function uncontained<Result>(call: () => Result): Result {
  return context.getStore() === undefined ? call() : context.run(undefined, call)
}

/** Sends `error` to `handler` if it is never caught, whichever async context it surfaces in. */
export function attribute(error: unknown, handler: StrayErrorHandler): void {
  if (typeof error === 'object' && error !== null) owners.set(error, handler)
}

const CALL = new Script('call()')

/**
 * Calls a function, and interrupts it if it has not returned after `timeoutMs`. For an async function, this covers only
 * the code before the first `await`. Each call creates a thread and a V8 context, which takes about a millisecond.
 * @returns undefined if the function was interrupted
 */
export function withWatchdog<Result>(timeoutMs: number, call: () => Result): { readonly result: Result } | undefined {
  try {
    return { result: CALL.runInNewContext({ call }, { timeout: timeoutMs }) as Result }
  } catch (error) {
    if ((error as NodeJS.ErrnoException | undefined)?.code === 'ERR_SCRIPT_EXECUTION_TIMEOUT') return undefined
    throw error
  }
}
