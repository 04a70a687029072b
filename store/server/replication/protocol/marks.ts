/**
 * Marks: a rare branch names itself, so that a test can assert that it was reached, and the soak can list the branches
 * that no seed has reached. The idea is from TigerBeetle's `marks.zig`.
 *
 * Nothing subscribes in production, where a mark only checks for subscribers. It returns nothing, so the code that
 * calls it stays deterministic.
 */
import { channel } from 'node:diagnostics_channel'

/** Each name occurs in exactly one call of {@link mark}. */
export const MARKS = [
  'election: relieves a slow leader',
  'election: takes over after a crash',
  'election: the leader is beyond a cut',
  'election: takes over from a silent leader',
  'election: a slow store passes a request on',
  'election: the best log refuses to lead',
  'election: defers to a better log',
  'election: adopts a stop sign',
  'log: an append overtakes a promise',
  'log: a doubted log is complete again',
  'log: a follower truncates a conflict',
  'log: infers the stop sign from the next group',
  'log: a new generation truncates the old tail',
  'log: a delta truncates the tail',
  'handover: a receiver has restarted',
  'handover: the comparison of copies fails',
  'handover: a receiver is damaged',
  'handover: the nominee refuses',
  'handover: a pause expires',
  'handover: leaves a straggler behind',
  'handover: runs out of interim generations',
  'handover: logs a barrier',
  'transfer: an archived delta is too large',
  'transfer: writes outpace a delta',
  'transfer: the source is damaged',
  'transfer: a chunk is no longer needed',
  'transfer: a replica is too large to push',
  'transfer: the log outruns the first chunk',
  'transfer: the live data overtakes the copy',
  'transfer: starts again',
  'transfer: the log already has the copy',
  'transfer: rebuilds a damaged replica',
  'transfer: the log already has the delta',
  'transfer: a rebuilt replica keeps its newer entries',
  'expiry: a read meets an overdue key in a pause',
  'expiry: a prepared put keeps a TTL',
  'expiry: a TTL runs out while prepared',
  'expiry: a kept TTL has run out',
  'expiry: a removal stalls',
  'expiry: a skip has extended a deadline',
  'expiry: a removal waits for a lock',
  'expiry: abandons a search',
  'expiry: doubts the wall clock',
  'expiry: reloads the clock record',
  'two-phase: a vote arrives after the abort',
  'two-phase: the home gives up',
  'two-phase: an attempt times out',
  'two-phase: a retry arrives after the finish',
  'two-phase: a finish is late',
  'two-phase: a prepare is repeated',
  'two-phase: a finish waits for a handover',
  'two-phase: looks for a finish on disk',
  'two-phase: aborts an orphaned part',
  'two-phase: a new leader resumes a decision',
  'recovery: ignores a group of the ended history',
  'recovery: learns of a restore from a peer',
  'recovery: the chosen store continues alone',
  'recovery: starts a lost partition empty',
  'recovery: drops an uncommitted stop sign',
  'recovery: ignores a transfer of the ended history',
  'recovery: a participant may have lost its part'
] as const

export type Mark = (typeof MARKS)[number]

export const markChannel = channel('coterie:mark')

export function mark(name: Mark): void {
  markChannel.publish(name)
}
