/**
 * The names of attempts: `<home>/<generation>.<epoch>.<attempt>.<member>/<number>`, where all but the number name the
 * home's term. An early attempt has its start in place of the number (`earlyAttempt`).
 *
 * Pure.
 */
import type { OperationId } from '../../../../protocol/client-messages.ts'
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

/**
 * The client of an early attempt learns only the indexes of the parts, and any later entry in its name would make its
 * next writes look like late retries (rule S9). So the home's part, at `seq`, has the client's name and a number that no
 * request has. The decision has the request's number under another name, and the finishes have neither.
 */
export const earlyPartId = ({ client, base }: OperationId, seq: number): OperationId => ({
  client,
  number: 2 ** 52 + seq,
  base
})

export const earlyDecisionId = ({ client, number, base }: OperationId): OperationId => ({
  client: `${client}+`,
  number,
  base
})
