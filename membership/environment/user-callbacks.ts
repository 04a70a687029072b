/**
 * Calls the application's log, listeners and handlers so that their errors cannot interrupt a protocol step or crash
 * the process. All nodes of a cluster run the same code and see the same events, so one bug would otherwise crash them
 * all at once.
 */
import type { EventEmitter } from 'node:events'
import { callGuarded } from '../base/callbacks.ts'
import { boundListeners, captureContext } from './async-context.ts'
import type { Environment, Log } from './environment.ts'
import { silentLog } from './system.ts'

const guarded = new WeakSet<Log>([silentLog])

/**
 * Returns a log that never throws, and runs in the current async context. If `log` fails, the line is lost; the first
 * failure is reported as a process warning.
 */
export function guardedLog(log: Log): Log {
  if (guarded.has(log)) return log
  const inContext = captureContext()
  let hasWarned = false
  const failed = (cause: unknown): void => {
    if (hasWarned) return
    hasWarned = true
    const message = `the log threw an error, so log lines are being lost${cause instanceof Error ? `: ${cause.message}` : ''}`
    process.emitWarning(message, 'LogWarning')
  }
  const at =
    (level: keyof Log): Log['debug'] =>
    (fields, message) => {
      inContext(() => callGuarded(() => log[level](fields, message), failed))
    }
  const safe = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  guarded.add(safe)
  return safe
}

/** Returns the environment with a log that never throws. */
export function withGuardedLog<Given extends Pick<Environment, 'log'> & Partial<Environment>>(given: Given): Given {
  const log = guardedLog(given.log)
  if (log === given.log) return given
  // The environment may be an instance of a class, whose getters and methods a spread would lose.
  const { clock, random, transport, lookup } = given
  return { ...given, clock, random, transport, log, storage: given.storage?.bind(given), lookup }
}

/** Like `emitter.emit`, but a listener that throws or rejects is logged, and the other listeners still run. */
export function emitGuarded(
  emitter: Pick<EventEmitter, 'rawListeners'>,
  event: string,
  values: readonly unknown[],
  log: Log
): void {
  for (const listener of boundListeners(emitter, event)) {
    callGuarded(
      () => listener(...values),
      error => {
        log.error({ error, event, next: 'fix the listener that threw the error' }, 'a listener failed')
      }
    )
  }
}
