/** What a node reports about each service that it runs. */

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
