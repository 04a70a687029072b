/**
 * Calls the application's log and event listeners so that their errors cannot interrupt a protocol step or end the process. All nodes of a cluster
 * run the same code and see the same events, so one bug would otherwise end them together.
 *
 * Owns nothing.
 */
import type { EventEmitter } from 'node:events'
import type { Log } from './environment.ts'
import { silentLog } from './system.ts'

/** Calls a function, which may be async, and passes its error to `failed`. */
function attempt (call: () => unknown, failed: (error: unknown) => void): void {
  try {
    const result = call()
    if (typeof (result as PromiseLike<unknown> | undefined)?.then === 'function') (result as PromiseLike<unknown>).then(undefined, failed)
  } catch (error) {
    failed(error)
  }
}

const guarded = new WeakSet<Log>([silentLog])

/** Returns a log that never throws. If `log` fails, the line is lost; the first failure is reported as a process warning. */
export function guardedLog (log: Log): Log {
  if (guarded.has(log)) return log
  let hasWarned = false
  const failed = (cause: unknown): void => {
    if (hasWarned) return
    hasWarned = true
    const message = `the log threw an error, so log lines are being lost${cause instanceof Error ? `: ${cause.message}` : ''}`
    process.emitWarning(message, 'LogWarning')
  }
  const at = (level: keyof Log): Log['debug'] => (fields, message) => { attempt(() => log[level](fields, message), failed) }
  const safe = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  guarded.add(safe)
  return safe
}

/** Like `emitter.emit`, but a listener that throws or rejects is logged, and the other listeners still run. */
export function emitGuarded (emitter: Pick<EventEmitter, 'rawListeners'>, event: string | symbol, values: readonly unknown[], log: Log): boolean {
  const listeners = emitter.rawListeners(event)
  for (const listener of listeners) attempt(() => Reflect.apply(listener, emitter, values), error => { log.error({ error, event }, 'a listener failed') })
  return listeners.length > 0
}
