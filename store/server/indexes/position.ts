/**
 * How far a partition's index has come, and whether that is still a point in the replica's history. This one test is
 * all of an index's recovery (rule I1 in ../../docs/internals/indexes.md).
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { ReplicaData } from '../log/replica-data.ts'

const { natural, nullable, object, text } = wire

const Position = object({
  /** What the rows were made from: the index's fingerprint, the store, its data, and its latest `force`. */
  source: text(65_536),
  /** Every key has its value at this log index, or a later one. */
  seq: natural(),
  /** No key has a value from after this log index. Invariant: seen >= seq. */
  seen: natural(),
  /** The ballot of the entry at `seen`, unless the log began after it. */
  ballot: nullable(text(8192)),
  /** During a build: the key in hexadecimal from which on unchanged keys may be missing. */
  next: nullable(text(16_384))
})
export type Position = wire.Infer<typeof Position>

type History = Pick<ReplicaData, 'log' | 'commit'>

/** Matches no replica, so a partition with this position is dropped. */
export const INVALID: Position = Object.freeze({ source: '', seq: 0, seen: 0, ballot: null, next: null })

const { decode } = wire.codec(Position, problem => new SyntaxError(problem))

/** The text is printable ASCII, so that any store can keep it. */
export const encodePosition = (position: Position): string => JSON.stringify(position)

export function decodePosition(encoded: string): Position {
  try {
    return decode(JSON.parse(encoded))
  } catch (error) {
    if (error instanceof SyntaxError) return INVALID
    throw error
  }
}

export function ballotAt({ log }: History, seq: number): string | null {
  const ballot = seq > log.compactedIndex && seq <= log.last ? log.ballotAt(seq) : undefined
  return ballot === undefined ? null : `${ballot.epoch}.${ballot.attempt}.${ballot.store}`
}

/**
 * A position is `undecided` while it is ahead of the replica. A restarted replica has forgotten its commit index, and
 * may have lost entries that the other replicas had committed.
 * @param isComplete true if the replica has caught up with a leader
 */
export function judge(
  { source, seq, seen, ballot }: Position,
  expectedSource: string,
  history: History,
  isComplete: boolean
): 'valid' | 'undecided' | 'invalid' {
  if (source !== expectedSource || history.log.hasCompactedChangesAfter(seq)) return 'invalid'
  const logged = ballotAt(history, seen)
  if (seen <= history.commit) return (logged ?? ballot) === ballot ? 'valid' : 'invalid'
  return logged === ballot || !isComplete ? 'undecided' : 'invalid'
}
