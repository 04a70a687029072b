/**
 * Chooses the absent voters: removed voters that keep their vote, so that failures never shrink the electorate below
 * three.
 *
 * Rule M19; not in the paper (Suresh et al., ATC '18). Without it, the two voters that remain of three would need each
 * other, and the third could not help when it returns. The choice is part of the cut, so consensus settles it even if
 * the voters disagree about who has failed and who has asked to leave.
 *
 * Pure.
 */
import { compareText } from '../base/values.ts'
import { type Configuration, type Cut, isVoter, type Member } from './configuration.ts'
import { Electorate } from './voters.ts'

/** The number of voters, including the absent voters, in a configuration that has absent voters. */
const ELECTORATE_MIN = 3

/** The voters that may be absent after a cut, most recently removed first, and how many of them it takes. */
function vacancies(configuration: Configuration, cut: Cut): { candidates: readonly Member[]; count: number } {
  const { voters, size } = Electorate.withAbsent(configuration)
  const removed = new Set([...cut.removals, ...(configuration.absent ?? []).map(({ id }) => id)])
  const remaining = voters.filter(({ id }) => !removed.has(id)).length + cut.joins.filter(isVoter).length
  const count = ELECTORATE_MIN - remaining
  // A sole voter depends on its absent voters. One of them is known to be running only if they are two of three voters.
  const applies = count === 1 ? size >= ELECTORATE_MIN : count === 2 && size === ELECTORATE_MIN
  if (!applies) return { candidates: [], count: 0 }
  const joining = new Set(cut.joins.map(({ storeId }) => storeId))
  return { candidates: voters.filter(({ id, storeId }) => removed.has(id) && !joining.has(storeId)), count }
}

/**
 * Adds the absent voters of the next configuration to a cut.
 * @param keepsVote false for a voter that has asked to leave, or that the fold excludes
 */
export function withAbsentVoters(configuration: Configuration, cut: Cut, keepsVote: (voter: Member) => boolean): Cut {
  const { candidates, count } = vacancies(configuration, cut)
  const absent = candidates.filter(keepsVote).slice(0, count)
  if (count === 0 || absent.length < count) return cut
  return { ...cut, absent: absent.map(({ id }) => id).sort(compareText) }
}

/** Returns why a cut cannot have its absent voters, as a clause, or undefined if it can. */
export function absentVotersError(configuration: Configuration, cut: Cut): string | undefined {
  const { absent } = cut
  if (absent === undefined) return undefined
  const { candidates, count } = vacancies(configuration, cut)
  const isValid =
    count > 0 && absent.length === count && candidates.filter(({ id }) => absent.includes(id)).length === count
  return isValid ? undefined : `its absent voters do not complete an electorate of ${ELECTORATE_MIN}`
}
