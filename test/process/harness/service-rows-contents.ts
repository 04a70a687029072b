/**
 * Describes test/fixtures/service-rows-0.7.0.tar.br, which service-rows-program.ts generates. It has a folder for each
 * step, with a directory and an SQLite file for each node, and `killed.json`.
 */

export const NODES = ['a', 'b', 'c'] as const
/** The partitions of the service. */
export const PARTITIONS = 8

/**
 * The steps of a move at which the cluster was killed.
 * - `copying`: the target has stored the first chunk.
 * - `abandoned`: the import has then failed, and the target has yet to drop that chunk.
 * - `imported`: the target has every row, and the source is about to record it as the home.
 * - `switching`: that record has reached a disk, but is not acknowledged.
 * - `switched`: the target serves the partition, and the source has yet to drop it.
 * - `dropped`: the source has dropped it, and has yet to record that.
 */
export const STEPS = ['copying', 'abandoned', 'imported', 'switching', 'switched', 'dropped'] as const
export type Step = (typeof STEPS)[number]

/** The contents of `killed.json`. */
export interface Killed {
  /** The partition that was moving. */
  readonly partition: number
  /** The name and the last acknowledged profile of each user that was not deleted. No call was in flight. */
  readonly rows: readonly (readonly [string, string])[]
}
