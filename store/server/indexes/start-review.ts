/**
 * Decides when an index has caught up after the node's start, and until when it keeps the node unready (rule I6).
 *
 * Owns the timer that waits for the node's data.
 */
import type { CancelTimer, Environment } from '../../../membership/environment/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { Feed } from './feed.ts'
import type { IndexRunner } from './index-runner.ts'
import { type PartitionFeed, usableData } from './partition-feed.ts'

export interface StartReviewComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly host: PartitionHost
  /** True once the node has received its replicas, and they have caught up. */
  readonly hasItsData: () => boolean
}

/** How often a starting node with an index is asked whether it has its data. */
const POLL_MS = 100

export class StartReview {
  readonly #components: StartReviewComponents
  /** The indexes that keep the node unready, with their names. */
  readonly #starting = new Map<IndexRunner, string>()
  /** What they have to reach: the commit indexes at the time when the node first had its data. */
  #floors: ReadonlyMap<number, number> | undefined
  #cancelPoll: CancelTimer | undefined

  constructor(components: StartReviewComponents) {
    this.#components = components
  }

  add(runner: IndexRunner, name: string): void {
    this.#starting.set(runner, name)
  }

  delete(runner: IndexRunner): void {
    this.#starting.delete(runner)
  }

  /** Takes the floors as early as it can, so that a later failure does not count as one of the start. */
  start(): void {
    if (this.#starting.size === 0) return
    if (this.#takeFloors() === undefined)
      this.#cancelPoll = this.#components.environment.clock.setTimer(POLL_MS, () => this.start())
    else for (const runner of this.#starting.keys()) runner.wake()
  }

  stop(): void {
    this.#cancelPoll?.()
  }

  hasCaughtUp(feed: Feed): boolean {
    return this.#holdsEverywhere(feed, (partition, floor) => partition.reaches(floor))
  }

  /** Once it has been false, it stays so. */
  isStarting(runner: IndexRunner): boolean {
    const name = this.#starting.get(runner)
    if (name === undefined || !runner.isProven) return name !== undefined
    const { feed, counters } = runner
    const isSettled = (partition: PartitionFeed, floor: number): boolean =>
      partition.reaches(floor) || partition.failure !== undefined || partition.isOutrun
    if (!runner.isTroubled && (feed === undefined || !this.#holdsEverywhere(feed, isSettled))) return true
    this.#starting.delete(runner)
    if (feed !== undefined && this.hasCaughtUp(feed)) {
      const { builds, changes } = counters
      this.#components.environment.log.info({ index: name, builds, changes }, `the index '${name}' has caught up`)
    }
    return false
  }

  #takeFloors(): ReadonlyMap<number, number> | undefined {
    const { host, hasItsData } = this.#components
    if (this.#floors === undefined && hasItsData())
      this.#floors = new Map(Array.from(host.replicas, ([partition, { data }]) => [partition, data?.commit ?? 0]))
    return this.#floors
  }

  #holdsEverywhere(feed: Feed, test: (partition: PartitionFeed, floor: number) => boolean): boolean {
    const { host } = this.#components
    const holds = ([number, floor]: [number, number]): boolean => {
      const [partition, data] = [feed.partition(number), usableData(host, number)]
      if (data === undefined || !host.replica(number)!.isMember) return true
      // A forced recovery can take a log back.
      return partition !== undefined && test(partition, Math.min(floor, data.commit))
    }
    return this.#takeFloors()?.entries().every(holds) ?? false
  }
}
