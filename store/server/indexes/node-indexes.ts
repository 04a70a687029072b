/**
 * The indexes of a node, as the rest of the node sees them: it reports changes of replicas, and passes on queries.
 *
 * Owns a runner for each index.
 */
import { join } from 'node:path'
import { list } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { IndexQuery, QueryOutcome, QueryReply } from '../../protocol/index-messages.ts'
import type { IndexStatus } from '../../protocol/cluster/index-status.ts'
import { NOT_COVERED } from '../../protocol/scan-messages.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { CheckedIndexes } from './definition.ts'
import { IndexRunner, type IndexRunnerComponents } from './index-runner.ts'
import { usableData } from './partition-feed.ts'
import { type IndexRuntime, runInProcess, runInThread } from './runtime.ts'

export interface NodeIndexesComponents extends Pick<IndexRunnerComponents, 'environment' | 'host' | 'reader'> {
  /** Where the indexes keep their files, unless the node has no file system. */
  readonly directory: string | undefined
  /** True once the node has received its replicas, and they have caught up. */
  readonly hasItsData: () => boolean
}

export class NodeIndexes {
  readonly #components: NodeIndexesComponents
  readonly #runners = new Map<string, IndexRunner>()
  /** The indexes that have yet to catch up for the first time (rule I6). */
  readonly #starting = new Set<IndexRunner>()
  /** What they have to reach: the commit indexes at the time when the node first had its data. */
  #startFloors: ReadonlyMap<number, number> | undefined

  constructor(components: NodeIndexesComponents, indexes: CheckedIndexes) {
    const { environment, directory } = components
    this.#components = components
    for (const [name, index] of [...indexes].sort(([a], [b]) => (a < b ? -1 : 1))) {
      const root = directory === undefined ? undefined : join(directory, name)
      const launch = (): IndexRuntime =>
        typeof index === 'string' ? runInProcess(index, root!, environment.clock) : runInThread(index, root)
      const runner = new IndexRunner({ ...components, name, root, launch, beforeUpdate: () => this.#reviewStart() })
      this.#runners.set(name, runner)
      this.#starting.add(runner)
    }
  }

  /** Must run before a replica can catch up, which removes the evidence of a power failure (rule I1). */
  start(): void {
    const hasLostWrites = [...this.#components.host.replicas.values()].some(({ state }) => state.mayLackEntries)
    for (const runner of this.#runners.values()) runner.start(hasLostWrites ? 'discard' : 'resume')
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#runners.values()].map(runner => runner.stop()))
  }

  replicaChanged(partition: number): void {
    if (this.#runners.size > 0) for (const runner of this.#runners.values()) runner.replicaChanged(partition)
  }

  viewChanged(): void {
    for (const runner of this.#runners.values()) runner.viewChanged()
  }

  isWarming(partition: number): boolean {
    return [...this.#runners.values()].some(runner => runner.isWarming(partition))
  }

  /** @throws {StoreError} INDEX_UNKNOWN */
  async reindex(name: string): Promise<void> {
    const runner = this.#runners.get(name)
    if (runner === undefined)
      throw new StoreError('INDEX_UNKNOWN', `there is no index '${name}': ${this.#describeNames()}`, { definite: true })
    await runner.reindex()
  }

  /** @param logIndexes the floor of each of the query's partitions, or `NOT_COVERED` */
  async query(query: IndexQuery, logIndexes: readonly number[], isCancelled: () => boolean): Promise<QueryReply> {
    const { host } = this.#components
    const floors = new Map<number, number>()
    for (const [at, floor] of logIndexes.entries()) if (floor !== NOT_COVERED) floors.set(query.partitions[at]!, floor)
    const outcome = await new Promise<QueryOutcome>(resolve => {
      const runner = this.#runners.get(query.index)
      if (runner !== undefined) return runner.query({ floors, input: query.input, isCancelled, resolve })
      const error = { name: 'Error', message: this.#describeNames() }
      resolve({ failure: { code: 'INDEX_UNKNOWN', partitions: [...floors.keys()], error } })
    })
    if (query.floors === undefined && (outcome.answer?.partitions.length ?? 0) < floors.size) {
      // The followers will be asked for the rest, and may not know yet what is committed.
      const answered = new Set(outcome.answer?.partitions)
      for (const partition of floors.keys())
        if (!answered.has(partition)) host.apply(partition, { kind: 'announceCommit' })
    }
    return { store: host.self, logIndexes, ...outcome }
  }

  #describeNames(): string {
    if (this.#runners.size === 0) return 'the node was started without the plugin indexes'
    const names = list([...this.#runners.keys()].map(name => `'${name}'`))
    return `the node has only ${names}`.slice(0, WIRE_LIMITS.textMax)
  }

  status(): IndexStatus[] {
    this.#reviewStart()
    return [...this.#runners].map(([name, runner]) => this.#statusOf(name, runner))
  }

  #statusOf(name: string, runner: IndexRunner): IndexStatus {
    const { host, environment } = this.#components
    const { feed: index, pid, counters } = runner
    const now = environment.clock.now()
    const partitions = { current: 0, building: 0, failed: 0 }
    let { problem } = runner
    let [lagEntries, lagMs] = [0, 0]
    for (const partition of host.replicas.keys()) {
      if (usableData(host, partition) === undefined) continue
      const feed = index?.partition(partition)
      if (runner.problem !== undefined || feed?.failure !== undefined) {
        partitions.failed++
        problem ??= `it cannot be updated in partition ${partition}: ${feed!.failure!.message}`
      } else if (feed?.state === 'current') {
        partitions.current++
        lagEntries += feed.lag
        lagMs = Math.max(lagMs, Math.round(now - (feed.behindSince ?? now)))
      } else partitions.building++
    }
    const working = index === undefined ? 'opening' : partitions.building > 0 ? 'building' : 'current'
    return {
      name,
      ...(index === undefined ? {} : { version: index.version }),
      state: problem === undefined ? working : 'failed',
      starting: this.#starting.has(runner),
      partitions,
      lagEntries,
      lagMs,
      ...counters,
      ...(problem === undefined ? {} : { problem }),
      ...(pid === undefined ? {} : { pid })
    }
  }

  /** It runs before every update, so that a later failure cannot count as one of the start. */
  #reviewStart(): void {
    const { environment, host, hasItsData } = this.#components
    if (this.#starting.size === 0 || (this.#startFloors === undefined && !hasItsData())) return
    this.#startFloors ??= new Map([...host.replicas].map(([partition, { data }]) => [partition, data?.commit ?? 0]))
    const floors = [...this.#startFloors].filter(
      ([partition]) => host.replica(partition)?.isMember === true && usableData(host, partition) !== undefined
    )
    for (const [name, runner] of this.#runners) {
      const { feed, problem, counters } = runner
      if (!this.#starting.has(runner) || feed === undefined || problem !== undefined) continue
      // A forced recovery can take a log back.
      const hasReached = ([partition, floor]: [number, number]): boolean =>
        feed.partition(partition)?.reaches(Math.min(floor, usableData(host, partition)!.commit)) === true
      if (!floors.every(hasReached)) continue
      this.#starting.delete(runner)
      const { builds, changes } = counters
      environment.log.info({ index: name, builds, changes }, `the index '${name}' has caught up`)
    }
  }
}
