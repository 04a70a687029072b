/**
 * The queries that wait for one index on this node, and the rule for which partitions each is answered.
 *
 * Pure: time is an argument.
 */
import type { QueryFailure, QueryOutcome } from '../../protocol/index-messages.ts'
import { describeKey } from './opened-index.ts'
import type { PartitionFeed } from './partition-feed.ts'

export interface Query {
  /** By partition in ascending order, the log index that an answer must include. */
  readonly floors: ReadonlyMap<number, number>
  readonly input: Uint8Array
  readonly isCancelled: () => boolean
  readonly resolve: (outcome: QueryOutcome) => void
}

/** A query that waits no longer. */
export interface DueQuery {
  readonly query: Query
  /** The partitions that the index can answer for. */
  readonly partitions: readonly number[]
  readonly failure: QueryFailure | undefined
}

type Partitions = (partition: number) => PartitionFeed | undefined

/** How long a query waits for current partitions to reach their floors. Then the other replicas get their turn. */
const CATCH_UP_MS = 100

export class QueryQueue {
  /** The queries in the order of their arrival, with the end of their wait. */
  readonly #waiting = new Map<Query, number>()
  /** False if `take` has found that all of them must wait. */
  #mayBeDue = false

  get size(): number {
    return this.#waiting.size
  }

  /** The time at which `take` must be called again, even if the index makes no progress. */
  get dueAt(): number {
    return this.#mayBeDue ? -Infinity : (this.#waiting.values().next().value ?? Infinity)
  }

  add(now: number, query: Query): void {
    this.#waiting.set(query, now + CATCH_UP_MS)
    this.#mayBeDue = true
  }

  /** Removes the oldest query that has nothing more to wait for. */
  take(now: number, feedOf: Partitions): DueQuery | undefined {
    for (const [query, until] of this.#waiting) {
      const partitions: number[] = []
      const failed: PartitionFeed[] = []
      let isBehind = false
      for (const [partition, floor] of query.floors) {
        const feed = feedOf(partition)
        if (feed?.reaches(floor) === true) partitions.push(partition)
        else if (feed?.failure !== undefined) failed.push(feed)
        else isBehind ||= feed?.state === 'current'
      }
      if (isBehind && now < until) continue
      this.#waiting.delete(query)
      return { query, partitions, failure: failureOf(failed) }
    }
    this.#mayBeDue = false
    return undefined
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

function failureOf(feeds: readonly PartitionFeed[]): QueryFailure | undefined {
  if (feeds[0] === undefined) return undefined
  const { key, message } = feeds[0].failure!
  const place = key === undefined ? `in partition ${feeds[0].partition}` : `at the key ${describeKey(key)}`
  return indexFailure(
    feeds.map(({ partition }) => partition),
    `it cannot be updated ${place}: ${message}`
  )
}
