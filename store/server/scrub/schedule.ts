/**
 * The schedule of background scrubbing. Each interval of the wall clock has one turn for each partition, and one turn
 * for the node's files.
 *
 * The schedule has no state, so a restart or a new leader continues with the partition whose turn it is. Wrong clocks
 * only shift the turns.
 *
 * Pure.
 */

/** The next time after `wallMs` that lies `fraction` of the way through an interval. */
export function nextScrubAt(wallMs: number, intervalMs: number, fraction: number): number {
  const offsetMs = Math.floor(fraction * intervalMs)
  return (Math.floor((wallMs - offsetMs) / intervalMs) + 1) * intervalMs + offsetMs
}

/** The partition whose turn is next after `wallMs`. */
export const nextPartition = (wallMs: number, intervalMs: number, partitions: number): number =>
  (Math.floor(((wallMs % intervalMs) / intervalMs) * partitions) + 1) % partitions
