/** Serves one request of a query: finds its floors and its index, and ends it when the caller gives up. */
import { asBuffer, whenAborted } from '../../../membership/base/index.ts'
import { routingKey } from '../../../ring/index.ts'
import type { IndexQuery, QueryOutcome } from '../../protocol/index-messages.ts'
import type { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { isInternalKey } from '../../protocol/records/internal-keys.ts'
import { NOT_COVERED } from '../../protocol/scan-messages.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'
import type { QueryShape } from './calls.ts'
import { findFloors, type FloorsComponents } from './floors.ts'
import { IndexRunner } from './index-runner.ts'

/** The index's runner, the reason why there is none, or undefined if that is not known yet. */
export type QueryTarget = IndexRunner | { readonly unknown: string } | undefined

export interface QueryServiceComponents extends Omit<FloorsComponents, 'local'> {
  readonly find: () => Promise<QueryTarget>
}

/** How far a query has got. `serveQuery` keeps it current. */
export interface QueryProgress {
  stage: 'confirming' | 'queued' | 'running'
  /** Describes a query of a declared index, once it runs. */
  shape?: (() => QueryShape | undefined) | undefined
  /** Aborted when the request is cancelled, and at its deadline. */
  readonly cancelling: AbortController
}

export interface QueryCaller {
  readonly anchor: number
  /** The name of its token. */
  readonly token: string | undefined
  readonly progress: QueryProgress
  readonly calls: Pick<FloorsComponents, 'local'>
}

/** A client of 0.8.0 does not say how long a query may wait. */
const UNSTATED_WAITS = Object.freeze({ catchUpMs: 100, callMs: 1000 })

export async function serveQuery(
  components: QueryServiceComponents,
  query: IndexQuery,
  { anchor, token, progress, calls }: QueryCaller
): Promise<ReplicaResponse> {
  const { clock, host, find } = components
  const { partitions, input, tag, remainingMs, waits = UNSTATED_WAITS } = query
  const { cancelling } = progress
  const { signal } = cancelling
  const leavesAt = clock.now() + (remainingMs ?? Infinity) / 2
  const cancelTimer = remainingMs === undefined ? undefined : clock.setTimer(remainingMs, () => cancelling.abort())
  try {
    const target = await find()
    const prefix = target instanceof IndexRunner ? target.feed?.prefix : undefined
    progress.stage = 'confirming'
    const logIndexes =
      query.floors ??
      (await findFloors(
        { ...components, local: send => calls.local(send) },
        { anchor, partitions, signal, matters: key => matters(key, prefix, tag) }
      ))
    if ('kind' in logIndexes) return logIndexes
    progress.stage = 'queued'
    const floors = new Map<number, number>()
    for (const [at, floor] of logIndexes.entries()) if (floor !== NOT_COVERED) floors.set(partitions[at]!, floor)

    const outcome = await new Promise<QueryOutcome>(resolve => {
      if (target === undefined || signal.aborted) return resolve({})
      const early = 'unknown' in target ? unknown(floors, target.unknown) : refusal(target, query, floors)
      if (early !== undefined) return resolve(early)
      whenAborted(signal, () => resolve({}))
      ;(target as IndexRunner).query({
        floors,
        input,
        tag,
        isStale: query.stale === true,
        waits,
        leavesAt,
        token,
        signal,
        started: shape => {
          progress.stage = 'running'
          progress.shape = shape
        },
        resolve
      })
    })
    if (query.floors === undefined && (outcome.answer?.partitions.length ?? 0) < floors.size) {
      // The followers will be asked for the rest, and may not know yet what is committed.
      const answered = new Set(outcome.answer?.partitions)
      for (const partition of floors.keys())
        if (!answered.has(partition)) host.apply(partition, { kind: 'announceCommit' })
    }
    return { kind: 'queried', reply: { store: host.self, logIndexes, ...outcome } }
  } finally {
    cancelTimer?.()
  }
}

/** @param prefix undefined if the index is not open on this node, although it may be on another */
function matters(key: Uint8Array, prefix: IndexPrefix | undefined, tag: string | undefined): boolean {
  if (prefix === undefined) return !isInternalKey(key)
  return prefix.covers(key) && (!prefix.isPerTag || tag === undefined || asBuffer(routingKey(key)).toString() === tag)
}

const unknown = (floors: ReadonlyMap<number, number>, message: string): QueryOutcome => ({
  failure: { code: 'INDEX_UNKNOWN', partitions: [...floors.keys()], error: { name: 'Error', message } }
})

/** Returns the outcome of a query that the index must not be given. */
function refusal(
  { feed }: IndexRunner,
  query: IndexQuery,
  floors: ReadonlyMap<number, number>
): QueryOutcome | undefined {
  if (feed === undefined) return undefined
  if (query.fingerprint !== undefined && query.fingerprint !== feed.description.fingerprint) return {}
  const message = tagProblem(feed.prefix, query)
  if (message === undefined) return undefined
  const error = { name: 'Error', message }
  return { failure: { code: 'QUERY_FAILED', partitions: [...floors.keys()], error, isRefusal: true } }
}

/** A forgotten tag must not widen a query to all tenants. */
function tagProblem({ isPerTag }: IndexPrefix, { tag, allTags, declared }: IndexQuery): string | undefined {
  if (isPerTag && tag === undefined && allTags !== true) return 'its prefix has {*}, so give a tag, or allTags: true'
  if (!isPerTag && tag !== undefined && declared !== undefined) return 'its prefix has no {*}, so it takes no tag'
  return undefined
}
