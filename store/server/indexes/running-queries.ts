/** Makes the calls of `query` of one open index, and turns their results into outcomes. */
import type { RunningQuery } from '../../protocol/cluster/index-status.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { type QueryFailure, type QueryOutcome, splitValue } from '../../protocol/index-messages.ts'
import { DamagedCopy, describeKey, type QueryShape } from './calls.ts'
import type { Feed, FeedComponents } from './feed.ts'
import type { PartitionFeed } from './partition-feed.ts'
import { type DueQuery, indexFailure, type Query } from './query-queue.ts'

export interface RunningQueriesComponents extends Pick<FeedComponents, 'clock' | 'counters' | 'runtime' | 'ending'> {
  /** Defined for a declared index. */
  readonly shapeOf?: ((input: Uint8Array) => QueryShape) | undefined
}

/** Maximum number of queries that a concurrent store runs at once. */
const CONCURRENT_MAX = 64

export class RunningQueries {
  readonly #components: RunningQueriesComponents
  readonly #description: Feed['description']
  /** With the time of their start. */
  readonly #running = new Map<Query, number>()
  /** The queries that were running when the process ended. */
  #interrupted: readonly Query[] = []

  constructor(components: RunningQueriesComponents, description: Feed['description']) {
    this.#components = components
    this.#description = description
    components.runtime.ended.addEventListener('abort', () => (this.#interrupted = [...this.#running.keys()]))
  }

  get isFull(): boolean {
    return this.#running.size >= (this.#description.concurrent ? CONCURRENT_MAX : 1)
  }

  get wereInterrupted(): boolean {
    return this.#interrupted.length > 0
  }

  /** It names no tag, because status can be read without the permission to read keys. */
  list(): RunningQuery[] {
    const { clock, shapeOf } = this.#components
    return Array.from(this.#running, ([{ token, input }, startedAt]) => ({
      ms: Math.round(clock.now() - startedAt),
      ...(token === undefined ? {} : { token }),
      ...(shapeOf === undefined ? {} : { fields: shapeOf(input).fields })
    }))
  }

  /** Calls the store before it returns, and resolves when that call has ended. It never rejects. */
  async run({ query, ready, failed }: DueQuery): Promise<void> {
    const failure = this.#failureOf(failed)
    const others = failure === undefined ? {} : { failure }
    if (ready.length === 0) return query.resolve(others)
    const { clock, counters, runtime, shapeOf } = this.#components
    const { version = 0, fingerprint } = this.#description
    const partitions = ready.map(({ partition }) => partition)
    // The count includes the keys of other tags, which the caller of a declared index may not know of.
    const rejected = shapeOf === undefined ? ready.reduce((sum, feed) => sum + feed.rejected, 0) : 0
    const startedAt = clock.now()
    counters.queries++
    this.#running.set(query, startedAt)
    query.started(() => shapeOf?.(query.input))
    try {
      const value = await runtime.calls.query(query.input, partitions, query)
      query.resolve({ ...others, answer: { partitions, version, fingerprint, rejected, ...splitValue(value) } })
    } catch (thrown) {
      query.resolve(this.#outcomeOfThrow(thrown, partitions))
    }
    this.#running.delete(query)
    counters.queryMs += clock.now() - startedAt
  }

  #outcomeOfThrow(thrown: unknown, partitions: readonly number[]): QueryOutcome {
    const { runtime, ending } = this.#components
    // Closing the store may have ended the query.
    if (ending.aborted && !runtime.ended.aborted) return {}
    const error = describeThrown(thrown)
    if (!runtime.ended.aborted) return { failure: { code: 'QUERY_FAILED', partitions, error } }
    // A query that is not known to be the cause is tried again.
    const isCause = this.#interrupted.length === 1 && !ending.aborted && !(runtime.ended.reason instanceof DamagedCopy)
    return isCause ? { failure: indexFailure(partitions, `${error.message} during the query`) } : {}
  }

  #failureOf(feeds: readonly PartitionFeed[]): QueryFailure | undefined {
    if (feeds[0] === undefined) return undefined
    const { key, message } = feeds[0].failure!
    // No key is to blame for the failure of a declared index, and the key may be another tenant's.
    const isNamed = key !== undefined && this.#components.shapeOf === undefined
    const place = isNamed ? `at the key ${describeKey(key)}` : `in partition ${feeds[0].partition}`
    const partitions = feeds.map(({ partition }) => partition)
    return indexFailure(partitions, `it cannot be updated ${place}: ${message}`)
  }
}
