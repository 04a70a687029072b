/** Waits for a promise, a signal or a deadline. The deadline is on a `Clock`, so that it works in simulation too. */
import { whenAborted } from '../base/index.ts'
import type { Clock } from './environment.ts'

export interface WaitLimits<T> {
  readonly signal?: AbortSignal | undefined
  /** Returns or throws the outcome of an aborted wait. By default, the wait rejects with the signal's reason. */
  readonly onAbort?: (signal: AbortSignal) => T
  /** After `ms` milliseconds, `onTimeout` returns or throws the outcome. */
  readonly deadline?: { clock: Pick<Clock, 'setTimer'>; ms: number; onTimeout: () => T } | undefined
}

/**
 * Settles like `work`, unless the signal is aborted or the deadline passes first. The work itself continues. At most
 * one of the two handlers is called, and no listener or timer outlives the wait.
 */
export function unlessAborted<T>(work: Promise<T>, { signal, onAbort, deadline }: WaitLimits<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const end = (outcome: () => T | Promise<T>): void => {
      cancelTimer?.()
      unlisten?.()
      try {
        resolve(outcome())
      } catch (error) {
        reject(error as Error)
      }
    }
    const abort = (): void => end(() => (onAbort ?? throwReason)(signal!))
    const cancelTimer = deadline?.clock.setTimer(deadline.ms, () => end(deadline.onTimeout))
    const unlisten = signal && whenAborted(signal, abort)
    work.then(
      value => end(() => value),
      () => end(() => work)
    )
    if (signal?.aborted === true) abort()
  })
}

function throwReason(signal: AbortSignal): never {
  throw signal.reason
}
