/** What a node reports about each service that it runs. */
import type { Address } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'

/** One service, as one process runs it. */
export interface ServiceStatus {
  /** The name of the service. */
  readonly name: string
  /** The number of partitions of the whole service. */
  readonly partitions: number
  /** The number of partitions that this process serves. */
  readonly owned: number
  /** The number of partitions that it should serve, and that wait for a lease, a handover or `acquire`. */
  readonly loading: number
  /** The number of partitions that it should serve, and whose latest `acquire` has thrown or timed out. */
  readonly failing: number
  /** The number of partitions that it is still releasing or handing over. */
  readonly releasing: number
  /** The message of the latest error of a failing partition. */
  readonly error?: string
  /** Present if the process keeps partitions although its weight is 0, because no other process can take them. */
  readonly isLastResort?: true
  /** Present if the service has the option `data`. */
  readonly data?: ServiceDataStatus
}

/** A service that members announce in their tags, whether or not the reporting node runs it. */
export interface AnnouncedService {
  /** The name of the service. */
  readonly name: string
  /** The number of its partitions. */
  readonly partitions: number
  /** The number of members that announce it. */
  readonly nodes: number
  /** True if the reporting node is one of them. */
  readonly isOnThisNode: boolean
}

/** The homes and moves of a service with the option `data`, according to the latest record that the process has read. */
export interface ServiceDataStatus {
  /** Increases with each change of the record. Of several processes, the one with the highest is best informed. */
  readonly revision: number
  /** The number of partitions whose home is this node. */
  readonly homes: number
  /** The stores that do not run the service, but have partitions, which are unavailable, or are to receive some. */
  readonly away: readonly ServiceHome[]
  /** The stores that were given up and have returned. They get no partitions while they keep that old data. */
  readonly returned: readonly ServiceHome[]
  /** The latest plan. Absent until there is one. */
  readonly rebalance?: ServiceRebalance
  /** True if the nodes have changed, and the plan for that is not recorded yet. */
  readonly isPlanDue: boolean
  /** The moves that this node is sending. */
  readonly sending: readonly ServiceMove[]
  /** The bytes that this process has sent since it started. */
  readonly bytesSent: number
  /** The number of partitions that this node has yet to drop. */
  readonly dropping: number
  /** Why the latest move or drop of this node has failed. Absent once one has succeeded. */
  readonly error?: string
  /** Why the partitions of this node cannot leave it although its weight is 0. */
  readonly blocked?: string
}

/** A store that has data of a service. */
export interface ServiceHome {
  /** The ID of its data directory. */
  readonly storeId: StoreId
  /** The address at which the store last ran the service. */
  readonly address: Address
  /** The number of partitions. */
  readonly partitions: number
}

/** A plan of moves for a service with data, and its progress. */
export interface ServiceRebalance {
  /** The epoch of the configuration that the plan is for. */
  readonly epoch: number
  /** The number of moves in the plan. No plan with fewer would balance the service. */
  readonly moves: number
  /** The number of moves that are not complete. */
  readonly remaining: number
  /** The number of remaining moves that wait for a store that is away. */
  readonly stalled: number
}

/** A partition that is on its way to its next home. */
export interface ServiceMove {
  /** The index of the partition. */
  readonly partition: number
  /** The address of the next home. */
  readonly to: Address
  /** The partition is served during `copying`. Its calls wait during `switching`. */
  readonly state: 'copying' | 'switching'
  /** The bytes that the next home has received. */
  readonly bytes: number
}
