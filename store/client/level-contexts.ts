/** Keeps the async contexts of a client's or a sublevel's callers apart, where abstract-level would mix them. */
import { bindContext, recordListenerContexts } from '../../membership/environment/index.ts'

export function keepContexts(prototype: Record<'defer' | 'deferAsync', unknown>): void {
  recordListenerContexts(prototype)
  // An operation that waits for the database to open would run its hooks and events in the context of the opener.
  for (const name of ['defer', 'deferAsync'] as const) {
    const defer = prototype[name] as (operation: unknown, options: unknown) => unknown
    function value(this: unknown, operation: unknown, options: unknown): unknown {
      return defer.call(this, bindContext(operation), options)
    }
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true })
  }
}
