/** Warnings for the author of an application. They must be seen even if the application has no log. */
import { type Log, silentLog } from '../../membership/environment/index.ts'

/** Reports `message`, unless `topic` has been reported before. */
export type WarnOnce = (topic: string, message: string) => void

/** Warns in `log`, or with a process warning if the log is silent. */
export function createWarnOnce(log: Log, fields: Record<string, unknown> = {}): WarnOnce {
  const reported = new Set<string>()
  return (topic, message) => {
    if (reported.has(topic)) return
    reported.add(topic)
    if (log === silentLog) process.emitWarning(message, 'StoreWarning')
    else log.warn(fields, message)
  }
}
