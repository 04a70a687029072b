/**
 * The names of attempts: `<home>/<generation>.<epoch>.<attempt>.<member>/<number>`, where all but the number name the
 * home's term. An early attempt has its start in place of the number (`earlyAttempt`).
 *
 * Pure.
 */
import { earlyStartOf } from '../../../../protocol/transaction-parts.ts'
import type { Term } from '../../state/term.ts'

/** The start of the names of a term's attempts. */
export const nameOfTerm = ({ view, group, ballot }: Term): string =>
  `${view.partition}/${group.generation}.${ballot.epoch}.${ballot.attempt}.${group.members.indexOf(ballot.store)}`

/**
 * True if this partition was forced after an attempt began. For an attempt that is not early, that only leads to a
 * warning, and the start of its home's generation is close enough.
 */
export const wasForcedSince = ({ group }: Term, attempt: string): boolean =>
  (earlyStartOf(attempt)?.epoch ?? Number.parseInt(attempt.slice(attempt.indexOf('/') + 1))) < (group.forced ?? 0)
