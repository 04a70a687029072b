/**
 * Gives the errors that abstract-level and encodings throw the `code` and `definite` that a `StoreError` has. They keep
 * their class and any code of their own, because libraries for `level` depend on both.
 *
 * All of them are definite: they come from a read, or from validation before a write.
 */

/** Errors of event listeners. These belong to the application, and are thrown after a write has succeeded. */
const listenerErrors = new WeakSet<Error>()

function rethrow(error: unknown): never {
  if (!(error instanceof Error) || 'definite' in error || listenerErrors.has(error)) throw error
  const { code } = error as { readonly code?: unknown }
  if (error instanceof TypeError) {
    const isArgument = /^(?:The first argument|A batch operation)/.test(error.message)
    Reflect.set(error, 'code', code ?? (isArgument ? 'STORE_INVALID_OPTIONS' : 'STORE_INVALID_VALUE'))
  } else if (typeof code !== 'string' || !code.startsWith('LEVEL_')) throw error
  Reflect.set(error, 'definite', true)
  throw error
}

/** Rethrows the error of an event listener, which then stays as it is. */
export function rethrowFromListener(error: unknown): never {
  if (error instanceof Error) listenerErrors.add(error)
  throw error
}

/** Wraps methods of an object or a prototype, so that their errors and rejections are completed. */
export function completeErrors<Target extends object>(target: Target, names: readonly (keyof Target)[]): Target {
  for (const name of names) {
    const method = target[name] as (...args: unknown[]) => unknown
    function value(this: unknown, ...args: unknown[]): unknown {
      try {
        const result = method.apply(this, args)
        return result instanceof Promise ? result.catch(rethrow) : result
      } catch (error) {
        return rethrow(error)
      }
    }
    Object.defineProperty(target, name, { value, writable: true, configurable: true })
  }
  return target
}

const ITERATOR_METHODS = Object.freeze(['next', 'nextv', 'all', 'seek'] as const)

/** abstract-level chooses the class of an iterator, so each iterator is wrapped by itself. */
export const withCompleteErrors = <Iterator extends Record<(typeof ITERATOR_METHODS)[number], unknown>>(
  iterator: Iterator
): Iterator => completeErrors(iterator, ITERATOR_METHODS)

/**
 * The methods of clients and sublevels that can fail in abstract-level or in an encoding. `open` is not wrapped, because
 * its promise must settle before a queued `close` starts. The `cause` of its error has the details.
 */
export const LEVEL_METHODS = Object.freeze([
  'get',
  'getMany',
  'getEntry',
  'getEntries',
  'has',
  'hasMany',
  'put',
  'putEntry',
  'del',
  'delEntry',
  'batch',
  'clear',
  'count',
  'increment',
  'touch',
  'iterator',
  'keys',
  'values',
  'snapshot',
  'sublevel',
  'watch'
] as const)
