/**
 * Calls back when a log entry is committed and will survive a power failure (rule X12).
 *
 * With `durability: 'os'`, an entry can be committed before any disk has synced it. Losing the latest writes of a
 * partition is acceptable then, but losing one step of a transaction would tear it. The leader therefore syncs its own
 * log before any other partition hears of the step, which is enough (see `MemberProgress.stableIndex`).
 *
 * Pure.
 */
import type { Term } from '../../state/term.ts'

/** Calls `then` once the entries up to `seq` are durable, unless the term ends first. */
export function whenDurable(term: Term, seq: number, then: () => void): void {
  if (seq > term.data.commit) term.hurry()
  term.whenCommitted(seq, () => {
    if (term.members.isStable(seq)) then()
    else term.sync(() => void (term.ended || then()))
  })
}
