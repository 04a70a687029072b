/**
 * Cluster levels. The level of a cluster decides which messages and disk records its nodes may use, so that nodes of
 * different releases can work together. docs/internals/levels.md has the rules (U1 to U8).
 *
 * Each member advertises in its tags the levels that its release supports, and the level that its directory has
 * recorded. The level rises in two view changes:
 *
 * 1. An operator's change (cluster-change.ts) sets `nextLevel`, if every member supports it. From then on, a node that
 *    does not support it is refused. Each member records the level in its directory
 *    (../../server/node/level-recorder.ts).
 * 2. The first configuration in which every member has recorded `nextLevel` makes it the cluster's `level`.
 *
 * Every release computes these steps in the fold of the agreed state, so their results must never change.
 *
 * Pure.
 */
import {
  FULL_STOP_STEPS,
  list,
  OLDEST_RELEASE,
  REFUSAL_PHRASES,
  RELEASE_VERSION
} from '../../../membership/base/index.ts'
import type { Member, Metadata } from '../../../membership/model/index.ts'

/** A range of cluster levels, inclusive. */
export interface LevelRange {
  /** The lowest level. */
  readonly min: number
  /** The highest level. */
  readonly max: number
}

// The levels below `LEVELS.min` are still named by what reads stored data, and by the fold, which continues from the
// level at which a cluster was stopped (rule U8).

/** The level of stored states, identities and members that name none. */
export const FIRST_LEVEL = 1

/** The level from which a directory's write-ahead log may have blocks (../../server/storage/wal/journal.ts). */
export const BLOCK_LEVEL = 2

/** The level from which a failed voter keeps its vote if fewer than three voters remain (rule M19). */
export const ABSENT_VOTERS_LEVEL = 4

/**
 * The level from which absent stores keep their slots (rule R4), repairs have controls (repair-controls.ts), and the
 * agreed state names the owners of services (service-owners.ts).
 */
export const OWNERSHIP_LEVEL = 5

/** The level from which downtime counts toward the delays of jobs (rule Q4). */
export const DELAY_CLOCK_LEVEL = 7

/** The level from which another value replaces the job that has its ID (rule Q16). */
export const JOB_REPLACEMENT_LEVEL = 7

/** The level from which a queue can have schedules (rule Q17). */
export const SCHEDULE_LEVEL = 7

/** The level from which a job can carry a trace context. */
export const JOB_TRACE_LEVEL = 7

/** The level from which expiry times are not rounded, and a key has one record in the expiry index (rule S41). */
export const EXACT_EXPIRY_LEVEL = 7

/** The level at which a cluster that waits for its restore starts (rule B12). */
export const AWAITED_RESTORE_LEVEL = 7

/** The level from which an increment can have a floor, and can return the TTL of its counter. */
export const COUNTER_ENTRY_LEVEL = 7

/** The level from which a transaction or a batch may have increments (rule X17). */
export const INCREMENT_STEP_LEVEL = 7

/** The level from which a command may add jobs (rule Q22). */
export const COMMAND_JOBS_LEVEL = 7

/** The level from which the values of applications may contain a `Float16Array` (../records/user-values.ts). */
export const FLOAT16_LEVEL = 7

/** The level from which the state of a service may be sliced, and is sent and saved in pieces (rules T8 and T9). */
export const LARGE_STATE_LEVEL = 7

/** The level from which a cluster can have declared indexes (../indexes/catalog.ts). */
export const DECLARED_INDEX_LEVEL = 7

/** The level from which a client packs all its frequent requests into bundles (../packed-requests.ts). */
export const PACKED_REQUEST_LEVEL = 7

/** The level from which a block of two-phase calls is one byte array (../../server/node/calls/call-block.ts). */
export const PACKED_CALL_LEVEL = 7

/**
 * The levels that this release runs. It raises a stopped cluster of a lower level
 * (../../server/node/setup/level-floor.ts).
 */
export const LEVELS: LevelRange = Object.freeze({ min: 6, max: 7 })

/** The part of the controls (cluster-change.ts) that describes the level. */
export interface ClusterLevel {
  readonly level: number
  /** Invariant: nextLevel > level. */
  readonly nextLevel?: number
}

/** The level that every node must support, although it may not be in effect yet. */
export const requiredLevel = ({ level, nextLevel = level }: ClusterLevel): number => nextLevel

/** The level of a cluster once its nodes have raised it to `min`, the lowest level that they run (rule U8). */
export const raisedTo = (cluster: ClusterLevel, min: number): ClusterLevel =>
  requiredLevel(cluster) > min ? { ...cluster, level: Math.max(cluster.level, min) } : { level: min }

// Tags

/** The levels that a member's release supports, as `min-max`. */
export const LEVELS_TAG = 'coterie.levels'
/** The level that a member's directory has recorded. */
export const RECORDED_LEVEL_TAG = 'coterie.level'

type TaggedMember = Pick<Member, 'address' | 'metadata'>

/** The tags that advertise a node's levels. An absent tag stands for the first level. */
export const levelTags = ({ min, max }: LevelRange, recorded: number): Metadata['tags'] => ({
  ...(max > FIRST_LEVEL ? { [LEVELS_TAG]: `${min}-${max}` } : {}),
  ...(recorded > FIRST_LEVEL ? { [RECORDED_LEVEL_TAG]: String(recorded) } : {})
})

/** The levels that a member supports. An invalid tag counts as absent. */
export function levelsOf({ metadata }: TaggedMember): LevelRange {
  const [, min = FIRST_LEVEL, max = FIRST_LEVEL] =
    /^([1-9]\d{0,3})-([1-9]\d{0,3})$/.exec(metadata.tags[LEVELS_TAG] ?? '') ?? []
  return { min: Number(min), max: Number(max) }
}

const hasRecorded = ({ metadata }: TaggedMember, level: number): boolean =>
  Number(metadata.tags[RECORDED_LEVEL_TAG]) >= level

// The steps of the fold

/**
 * The level of a new cluster: the highest that all its first members support. While the cluster still waits for
 * members, it has the lowest such level, so that older nodes can join too.
 */
export function initialLevel(members: readonly TaggedMember[], isComplete: boolean): number {
  const ranges = members.map(levelsOf)
  return isComplete ? Math.min(...ranges.map(({ max }) => max)) : Math.max(...ranges.map(({ min }) => min))
}

/** The first step. Returns the reason if the level cannot be ordered. */
export function orderLevel<Controls extends ClusterLevel>(
  controls: Controls,
  level: number,
  members: readonly TaggedMember[]
): Controls | string {
  if (level <= requiredLevel(controls)) return controls
  const older = members.filter(member => levelsOf(member).max < level).map(({ address }) => address)
  return older.length === 0 ? { ...controls, nextLevel: level } : describeOlderNodes(older, level)
}

/** The second step, which applies to every configuration. */
export function activateLevel<Controls extends ClusterLevel>(
  controls: Controls,
  members: readonly TaggedMember[]
): Controls {
  const { nextLevel, ...rest } = controls
  if (nextLevel === undefined || !members.every(member => hasRecorded(member, nextLevel))) return controls
  return { ...rest, level: nextLevel } as Controls
}

// Refusals

export const describeLevels = ({ min, max }: LevelRange): string =>
  min === max ? `level ${min}` : `levels ${min} to ${max}`

export const describeOlderNodes = (addresses: readonly string[], level: number): string =>
  `${list([...addresses].sort())} ${addresses.length === 1 ? 'does' : 'do'} not support level ${level}: install the new release there, then run coterie upgrade`

/** Returns why a node that supports `levels` cannot be a member of a cluster, or undefined if it can. */
export function levelMismatch(cluster: ClusterLevel, levels: LevelRange): string | undefined {
  const required = requiredLevel(cluster)
  if (levels.max < required) {
    return `the cluster requires level ${required}, but this node's release supports only ${describeLevels(levels)}: install the release that the other nodes run`
  }
  if (levels.min > cluster.level) {
    return `the cluster is at level ${cluster.level}, but this node's release supports only ${describeLevels(levels)}: ${REFUSAL_PHRASES.olderCluster} on every node, and run coterie upgrade`
  }
  return undefined
}

/** The error of a client for a cluster whose level is below `LEVELS.min`. */
export const describeOlderCluster = (level: number): string =>
  `the cluster is at level ${level}, but this client needs level ${LEVELS.min}: if every node runs ${OLDEST_RELEASE}, run coterie upgrade with that release. Otherwise, ${FULL_STOP_STEPS}`

/** The error for a feature that needs a higher level than the cluster has. Undefined if the feature may be used. */
export function featureRefusal(
  cluster: ClusterLevel,
  level: number,
  feature: string
): { readonly code: 'NOT_READY' | 'STORE_UPGRADE_REQUIRED'; readonly message: string } | undefined {
  if (level <= cluster.level) return undefined
  // The level may already be in effect on other nodes, so the caller must retry.
  if (level <= requiredLevel(cluster)) {
    return { code: 'NOT_READY', message: `${feature} needs level ${level}, which not every node has recorded yet` }
  }
  return {
    code: 'STORE_UPGRADE_REQUIRED',
    message: `${feature} needs level ${level}, but the cluster is at level ${cluster.level}: once every node runs the new release, run coterie upgrade`
  }
}

/** The message for a request that a later release has introduced. */
export const describeUnknownRequest = (kind: string): string =>
  `this node runs Coterie ${RELEASE_VERSION}, which does not know the request '${kind}': install the client's release on every node, then run coterie upgrade`
