/**
 * Decides when the leader of a shard advances its schedules (rules Q17 and Q18 of ../../../docs/internals/queues.md).
 *
 * The time is that of the nodes' wall clocks, which can be set at any moment. So the alarm reads them again at least
 * every `CLOCK_CHECK_MS`. That writes nothing.
 *
 * Pure.
 */
import type { Timetable } from '../../../protocol/queue/queue-records.ts'
import { CLOCK_CHECK_MS } from '../../../protocol/queue/queue-schedules.ts'
import { dueInMs } from '../../commands/queue/schedule-time.ts'

/** How long a leader waits for the clocks beyond those of a majority. */
export const PATIENCE_MS = 2000
/** The pause before the next look while clocks are missing, and after a command that has changed nothing. */
export const RECHECK_MS = 50

export class ScheduleAlarm {
  timetable: Timetable | undefined
  /** Since when some clocks have been unknown. */
  #missingSince = Infinity

  /**
   * Returns how long to wait before the next look, or 0 to advance the timetable now. The result is `unknown` while
   * too few clocks are known.
   * @param read returns the wall clock of each witness of the partition, or undefined if it is not known yet
   */
  look(now: number, read: () => readonly (number | undefined)[]): number | 'unknown' {
    if (this.timetable === undefined) return Infinity
    const readings = read()
    const clocks = readings.filter(clock => clock !== undefined)
    this.#missingSince = clocks.length === readings.length ? Infinity : Math.min(this.#missingSince, now)
    const hasMajority = clocks.length > readings.length / 2
    if (!hasMajority || (clocks.length < readings.length && now - this.#missingSince < PATIENCE_MS)) return 'unknown'
    return Math.min(CLOCK_CHECK_MS, Math.max(0, dueInMs(this.timetable, clocks)))
  }
}

/** Clients can write any records. An invalid timetable counts as none, so that it cannot keep the leader busy. */
export function checkedTimetable(timetable: Timetable | null | undefined): Timetable | undefined {
  return Number.isSafeInteger(timetable?.dueAt) && Number.isSafeInteger(timetable?.plannedAt) ? timetable! : undefined
}
