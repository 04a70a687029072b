/**
 * Decides from several wall clocks what the partition time would be if it had never stopped (rule S40).
 *
 * Each clock is compared with its own offset in the clock record, so a constant error cancels out. The result is the
 * lower median. With two or more clocks, of which at most one has stepped since the record, it is therefore never
 * ahead of real time.
 *
 * Pure.
 */
import type { StoreId } from '../../../../../membership/model/index.ts'
import type { ClockOffset } from '../../../../protocol/records/clock-record.ts'

/** Two clocks agree if their votes are this close. */
const AGREEMENT_MS = 1000
/** A correct clock's vote is never this far behind the log, whatever the round trips and the drift. */
const BACKWARD_MS = 60_000

export interface ClockVote {
  /** The partition time now. It is the logged time if no clock shows that more has passed. */
  readonly time: number
  /** True if further clocks cannot correct the result, unless two clocks are wrong. */
  readonly isFinal: boolean
}

/**
 * @param logged the latest time in the log
 * @param walls the least that each clock shows now
 */
export function countVotes(
  offsets: readonly ClockOffset[],
  logged: number,
  walls: ReadonlyMap<StoreId, number>
): ClockVote {
  const isPossible = (vote: number): boolean => vote > logged - BACKWARD_MS
  const votes: number[] = []
  for (const [store, wall] of walls) {
    const own = offsets.find(one => one.store === store)
    if (own !== undefined) votes.push(wall - own.offset)
    // A clock without an offset takes the most cautious of the others. Unless there are two, none is surely correct.
    else if (offsets.length > 1) {
      const possible = offsets.map(({ offset }) => wall - offset).filter(isPossible)
      votes.push(possible.length > 0 ? Math.min(...possible) : -Infinity)
    }
  }
  votes.sort((a, b) => a - b)
  const [first = logged, second] = votes
  // A clock that has run backwards is the wrong one, so the other is right.
  if (votes.length === 2 && !isPossible(first)) return { time: Math.max(logged, second!), isFinal: false }
  return {
    time: Math.max(logged, votes[(votes.length - 1) >> 1] ?? logged),
    isFinal: second !== undefined && (votes.length > 2 || second - first <= AGREEMENT_MS)
  }
}
