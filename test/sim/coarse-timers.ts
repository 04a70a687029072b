/** The timers of Windows, for a simulated process. */
import type { Environment } from '../../membership/environment/index.ts'

export const WINDOWS_TICK_MS = 15.625

/** The process wakes only at a tick of the system or for a message, and then runs the timers that are due. */
export function coarsenTimers({ clock, transport }: Pick<Environment, 'clock' | 'transport'>, tickMs: number): void {
  const setExactTimer = clock.setTimer.bind(clock)
  const receive = transport.receive.bind(transport)
  const overdue = new Set<() => void>()
  clock.setTimer = (delayMs, callback, slackMs) => {
    if (delayMs <= 0) return setExactTimer(delayMs, callback, slackMs)
    const cancel = (): void => {
      overdue.delete(fire)
      cancelExact()
    }
    const fire = (): void => {
      cancel()
      callback()
    }
    const awaitTick = (): void => {
      overdue.add(fire)
      cancelExact = setExactTimer(tickMs - (clock.now() % tickMs), fire)
    }
    let cancelExact = setExactTimer(delayMs, awaitTick, slackMs)
    return cancel
  }
  transport.receive = (channel, receiver) =>
    receive(channel, (...message) => {
      receiver(...message)
      if (overdue.size > 0) setExactTimer(0, () => overdue.forEach(fire => fire()))
    })
}
