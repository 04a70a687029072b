/**
 * Times a hold of repairs on one node, and describes it (rule S33).
 *
 * The hold names a time of day, so that restarts do not extend it. A node converts that to its monotonic clock when it
 * learns of the hold, so that a later step of the wall clock changes nothing. The hold ends without any agreement.
 *
 * Pure: the clock is an argument.
 */
import { duration } from '../../membership/base/index.ts'
import type { Clock } from '../../membership/environment/index.ts'
import type { RepairHold } from '../protocol/cluster/repair-controls.ts'
import { type Finding, newest, note } from './findings.ts'
import type { NodeStatus, RepairHoldStatus } from './status.ts'

export class HoldTimer {
  #current: (RepairHold & { readonly endsAt: number }) | undefined

  /** @returns when the hold ends on the monotonic clock, or undefined if repairs are not held */
  changeView(clock: Pick<Clock, 'now' | 'wallNow'>, hold: RepairHold | undefined): number | undefined {
    const now = clock.now()
    if (hold?.until !== this.#current?.until || hold?.durationMs !== this.#current?.durationMs)
      this.#current = hold && { ...hold, endsAt: now + Math.min(hold.until - clock.wallNow(), hold.durationMs) }
    return this.status(now) && this.#current!.endsAt
  }

  status(now: number): RepairHoldStatus | undefined {
    if (this.#current === undefined || now >= this.#current.endsAt) return undefined
    return { until: this.#current.until, leftMs: Math.round(this.#current.endsAt - now) }
  }
}

/** For example, `for another 2 h, until 2027-01-04 12:30:00 UTC`. */
export const describeHold = ({ until, leftMs }: RepairHoldStatus): string =>
  `for another ${duration(leftMs)}, until ${new Date(until).toISOString().slice(0, 19).replace('T', ' ')} UTC`

export function heldRepairs(statuses: readonly NodeStatus[]): Finding[] {
  const [first] = newest(statuses)
    .flatMap(({ repairHold }) => repairHold ?? [])
    .sort((a, b) => a.leftMs - b.leftMs)
  if (first === undefined) return []
  const next = 'when the maintenance is over, run coterie rebalance hold --end'
  return [{ ...note('held', [], `Repairs are held ${describeHold(first)}`), next }]
}
