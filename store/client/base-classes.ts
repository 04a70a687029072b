/**
 * The base classes of the client and its sublevels: abstract-level's, with the hooks that both override alike. These
 * check encodings, keep the async contexts of callers apart, and call listeners. The types stay abstract-level's.
 */
import { AbstractLevel, AbstractSublevel } from '#abstract-level'
import { bindContext, withListenerContexts } from '../../membership/environment/index.ts'
import type { EventEmitter } from 'node:events'
import { type Encoding, wrappersOf } from './base/encodings.ts'
import { callListeners } from './base/level-errors.ts'
import { continued } from './requests/level-call.ts'
import { TransactionRun } from './transactions/run.ts'

interface Hooks extends EventEmitter {
  keyEncoding(given: unknown): Encoding
  valueEncoding(given: unknown): Encoding
  defer(operation: unknown, options: unknown): void
  deferAsync(operation: unknown, options: unknown): Promise<unknown>
}

function extend<Class extends typeof AbstractLevel | typeof AbstractSublevel>(Base: Class): Class {
  class Extended extends withListenerContexts(Base as unknown as new () => Hooks) {
    // abstract-level gets every encoding through these two methods.

    override keyEncoding(given: unknown): Encoding {
      return wrappersOf(super.keyEncoding(given)).key
    }

    override valueEncoding(given: unknown): Encoding {
      return wrappersOf(super.valueEncoding(given)).value
    }

    // An operation that waits for the database to open would run its hooks and events in the context of the opener.

    override defer(operation: unknown, options: unknown): void {
      super.defer(bindContext(operation), options)
    }

    override deferAsync(operation: unknown, options: unknown): Promise<unknown> {
      return super.deferAsync(bindContext(continued(operation)), options)
    }

    /** Holds back the `write` events of a transaction until it has committed. */
    override emit(event: string | symbol, ...args: unknown[]): boolean {
      if (TransactionRun.holdsBack(this, event, args[0])) return true
      return this.listenerCount(event) === 0 ? super.emit(event, ...args) : callListeners(this, event, args)
    }
  }
  return Extended as unknown as Class
}

export const BaseLevel: typeof AbstractLevel = extend(AbstractLevel)
export const BaseSublevel: typeof AbstractSublevel = extend(AbstractSublevel)
