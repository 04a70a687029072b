/**
 * The queries that wait for one index on this node, and the rule for which partitions each is answered.
 *
 * Pure: time is an argument.
 */
import type { QueryFailure, QueryOutcome, QueryWaits } from '../../protocol/index-messages.ts'
import type { QueryShape } from './calls.ts'
import type { PartitionFeed } from './partition-feed.ts'

export interface Query {
  /** By partition in ascending order, the log index that an answer must include. */
  readonly floors: ReadonlyMap<number, number>
  readonly input: Uint8Array
  readonly tag: string | undefined
  /** True if any built partition may answer. */
  readonly isStale: boolean
  readonly waits: QueryWaits
  /** From this time on it waits for no call, so that a store that hangs leaves time for the other replicas. */
  readonly leavesAt: number
  /** The name of the caller's token. */
  readonly token: string | undefined
  /** Aborted when the caller has given up. */
  readonly signal: AbortSignal
  /** Called when the store gets it, with a function that describes it. */
  readonly started: (shape: () => QueryShape | undefined) => void
  /** Only its first call counts. */
  readonly resolve: (outcome: QueryOutcome) => void
}

/** A query that waits no longer. */
export interface DueQuery {
  readonly query: Query
  /** The partitions that the index can answer for. */
  readonly ready: readonly PartitionFeed[]
  readonly failed: readonly PartitionFeed[]
}

export type Partitions = (partition: number) => PartitionFeed | undefined

const isReady = (feed: PartitionFeed, floor: number, { isStale }: Query): boolean =>
  isStale ? feed.isBuilt : feed.answers(floor)

/** False if waiting for the store would be of no use, because the query's partitions are all absent or being built. */
export const mayBeServed = (query: Query, feedOf: Partitions): boolean =>
  query.floors.keys().some(partition => feedOf(partition)?.isBuilt === true || feedOf(partition)?.failure !== undefined)

const endOfPatience = ({ waits, leavesAt }: Query, callSince: number): number =>
  Math.min(callSince + waits.callMs, leavesAt)

export class QueryQueue {
  /**
   * The queries in the order of their arrival, with the end of their wait. The wait begins with a query's first turn,
   * so that one call of `apply` follows it, however slow the store is.
   */
  readonly #waiting = new Map<Query, number | undefined>()

  get size(): number {
    return this.#waiting.size
  }

  /** The queries that wait now. Later ones are not added, so that a stream of them cannot keep updates away. */
  list(): Query[] {
    return [...this.#waiting.keys()]
  }

  /** The time at which the queries need another turn, even if the index makes no progress. */
  get dueAt(): number {
    return this.#waiting.values().reduce<number>((min, until = -Infinity) => Math.min(min, until), Infinity)
  }

  /** The time at which `releaseImpatient` has work to do, if a call that began at this time still runs. */
  impatientAt(callSince: number): number {
    return this.#waiting.keys().reduce((min, query) => Math.min(min, endOfPatience(query, callSince)), Infinity)
  }

  add(query: Query): void {
    this.#waiting.set(query, undefined)
  }

  delete(query: Query): void {
    this.#waiting.delete(query)
  }

  /** Removes a query if it has nothing more to wait for. */
  take(now: number, query: Query, feedOf: Partitions): DueQuery | undefined {
    if (!this.#waiting.has(query)) return undefined
    const until = this.#waiting.get(query) ?? now + query.waits.catchUpMs
    const [ready, failed]: [PartitionFeed[], PartitionFeed[]] = [[], []]
    for (const [partition, floor] of query.floors) {
      const feed = feedOf(partition)
      if (feed === undefined) continue
      if (isReady(feed, floor, query)) ready.push(feed)
      else if (feed.failure !== undefined) failed.push(feed)
      else if (feed.state === 'current' && now < until) return void this.#waiting.set(query, until)
    }
    this.#waiting.delete(query)
    return { query, ready, failed }
  }

  /** Ends the queries that have waited long enough for a call, so that they can try other replicas. */
  releaseImpatient(now: number, callSince: number): void {
    for (const query of this.#waiting.keys())
      if (now >= endOfPatience(query, callSince) && this.#waiting.delete(query)) query.resolve({})
  }

  /** Ends every query without an answer. */
  release(outcomeOf: (query: Query) => QueryOutcome): void {
    for (const query of this.#waiting.keys()) query.resolve(outcomeOf(query))
    this.#waiting.clear()
  }
}

export const indexFailure = (partitions: readonly number[], message: string): QueryFailure => ({
  code: 'INDEX_FAILED',
  partitions,
  error: { name: 'Error', message }
})
