/**
 * The quorum of a partition's election, which candidacy.ts explains. Health checks and forced recoveries use it to
 * predict whether an election can succeed.
 *
 * Pure.
 */
import { majorityOf } from '../../../membership/model/index.ts'

/** True if these promises are enough to lead a group of `members` stores. */
export function isQuorum(received: Iterable<{ readonly doubted?: true }>, members: number): boolean {
  const majority = majorityOf(members)
  let [all, complete] = [0, 0]
  for (const { doubted } of received) {
    all++
    if (doubted !== true) complete++
  }
  return all === members || (all >= majority && complete > members - majority)
}
