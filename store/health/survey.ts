/**
 * A survey: what one node knows about its partitions. force.ts plans a forced recovery from the surveys of all nodes.
 *
 * Pure. Surveys are plain data, and their field names are public.
 */
import type { Member, StoreId } from '../../membership/model/index.ts'
import type { LogPosition } from '../protocol/records/log-position.ts'
import type { AwaitedQuorum } from './status.ts'

/** What one node knows about one partition. */
export interface SurveyRow {
  /** The partition's index. */
  readonly partition: number
  /**
   * The generation of the latest replica group that this node knows; -1 if it has a replica slot but knows no group.
   */
  readonly generation: number
  /** The epoch of that group's last forced recovery; 0 if there was none. */
  readonly forced: number
  /** The members of that group; empty if the node knows no group. */
  readonly members: readonly StoreId[]
  /**
   * How far this node's replica has got; null if it has none. `last` and `commit` are its last and its committed log
   * position. `level` is true if the replica is complete for this generation, and `settled` if all of it is durable.
   */
  readonly copy: {
    readonly last: LogPosition
    readonly commit: number
    readonly level: boolean
    readonly settled: boolean
  } | null
  /** Set if the replica may have lost acknowledged entries in a power failure. */
  readonly doubted?: true
  /** Set if a check has found that the replica differs from the others. */
  readonly damaged?: true
  /** Set if this node is the elected leader of the group. */
  readonly leads?: true
  /** On a node that has not rejoined since its restart: the next group, if the replica's log ends with a stop sign. */
  readonly next?: readonly StoreId[]
  /** If a forced recovery has ended that group and this node knows no later one: the store that was chosen. */
  readonly forcedTo?: StoreId
  /** The stores to which the current placement assigns the partition: its slots, under their wire name. */
  readonly seats: readonly StoreId[]
  /** The stores to which the partition was recently assigned. */
  readonly former: readonly StoreId[]
  /** For each of `former`, the first epoch without its slot. */
  readonly formerEpochs?: readonly number[]
  /** The epoch of the placement that the group implements. */
  readonly groupEpoch?: number
}

/** What one node knows about its partitions: the result of `node.survey()`, and the input of `planForce`. */
export interface Survey {
  /** The store ID of the surveyed node. */
  readonly storeId: StoreId
  /** The epoch of the node's configuration. */
  readonly epoch: number
  /** The ID of the node's configuration. */
  readonly configurationId: string
  /** The address of each member of the configuration, by store ID. */
  readonly members: Readonly<Record<string, string>>
  /** The stores that earlier forced recoveries gave up on. */
  readonly abandoned: readonly StoreId[]
  /** The last address of stores that have left the cluster, as far as the node remembers them. */
  readonly departed?: Readonly<Record<string, string>>
  /** One row for each partition that the node holds or is assigned. With `awaitsQuorum`, one for every partition. */
  readonly rows: readonly SurveyRow[]
  /**
   * Present if the node does not reach a majority of the voters. `self` is the running process, and `sinceViewChangeMs`
   * is the wall-clock time since its directory last recorded a view change.
   */
  readonly awaitsQuorum?: AwaitedQuorum & { readonly self: Member; readonly sinceViewChangeMs: number }
}

/**
 * The stores that may have the latest data of a partition.
 * @param hasBase true if a surveyed store has the base of the row's group. Later groups implement later placements, so
 * a store that had lost its slot before that group can then have nothing that the survey lacks.
 */
export function possibleHolders(
  { members, seats, former, formerEpochs, groupEpoch }: SurveyRow,
  hasBase: boolean
): StoreId[] {
  const isReplaced = (index: number): boolean => hasBase && (formerEpochs?.[index] ?? Infinity) <= (groupEpoch ?? 0)
  return [...new Set([...members, ...seats, ...former.filter((_, index) => !isReplaced(index))])]
}
