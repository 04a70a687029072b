/**
 * How much work must be in flight to meet a deadline.
 *
 * A fixed limit on the work in flight protects a slow cluster, but leaves a distant one idle. A limit that clears the
 * backlog in rounds of `ROUND_MS` suits both. Distance cannot make a round longer than that, and neither can its own
 * load, if the cluster is fast enough to meet the deadline at all.
 *
 * Pure.
 */

/** Longer than a commit takes at any distance, and too short for a busy node's requests to be sent again and again. */
const ROUND_MS = 2000

/** The part of a backlog that has to be in flight if all of it is due in `remainingMs`. */
export const shareOfRound = (backlog: number, remainingMs: number): number =>
  backlog / Math.max(1, Math.floor(remainingMs / ROUND_MS))
