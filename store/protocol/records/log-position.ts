/** How terms, and points in a partition's log, are identified in messages and on disk. */
import type { StoreId } from '../../../membership/model/index.ts'

/**
 * Identifies one leader's term within a generation. Ballots are ordered by epoch, then attempt, then store ID. No
 * ballot is used for two terms.
 */
export interface Ballot {
  readonly epoch: number
  readonly attempt: number
  readonly store: StoreId
}

/** A point in the history of one generation. The generation's base is `{ ballot: NO_BALLOT, seq: group.base }`. */
export interface LogPosition {
  readonly ballot: Ballot
  readonly seq: number
}
