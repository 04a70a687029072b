/**
 * Cluster levels. The level of a cluster decides which messages and disk records its nodes may use.
 *
 * Pure.
 */

/** A range of cluster levels, inclusive. */
export interface LevelRange {
  /** The lowest level. */
  readonly min: number
  /** The highest level. */
  readonly max: number
}

/** The level of release 0.2.0, which introduced levels. */
export const FIRST_LEVEL = 1

/** The levels that this release supports. */
export const LEVELS: LevelRange = Object.freeze({ min: 1, max: 1 })
