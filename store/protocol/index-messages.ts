/**
 * A query of an index, and a node's reply to it. The protocol is described in ../docs/internals/indexes.md.
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { indexName } from './indexes/names.ts'
import { NOT_COVERED, PARTITIONS_MAX, partitionSet } from './scan-messages.ts'
import { WIRE_LIMITS } from './records/wire-limits.ts'

const { bytes, flag, integer, list, natural, object, oneOf, optional, refine } = wire

const text = wire.text(WIRE_LIMITS.textMax)

const fingerprint = wire.text(64)

/** What a query waits for at one node, before its client tries another replica. */
const QueryWaits = object({
  /** For current partitions to reach their floors. */
  catchUpMs: natural(),
  /** For a call of the store, until that has run for this long. */
  callMs: natural()
})
export type QueryWaits = wire.Infer<typeof QueryWaits>

/**
 * Nodes of 0.8.0 ignore the fields from `tag` on, and leave out those that have been added to the reply. They never meet
 * a declared index, which needs level 7.
 */
export const IndexQuery = refine(
  object({
    index: indexName,
    /** For a module, it is encoded by user-values.ts. */
    input: bytes(WIRE_LIMITS.queryInputBytesMax),
    /** They include the request's `partition`, the anchor. */
    partitions: partitionSet,
    /**
     * For each partition, the log index that an answer must include. Any replica may then answer. Without floors, the
     * node must lead the anchor, and takes the commit indexes of the partitions that it leads.
     */
    floors: optional(list(natural(), PARTITIONS_MAX)),
    tag: optional(wire.text(WIRE_LIMITS.keyBytesMax)),
    allTags: flag,
    /** Names a version of a declared index instead of a module. The permission is judged by the prefix. */
    declared: optional(object({ fingerprint, prefix: wire.text(WIRE_LIMITS.keyBytesMax) })),
    /** A module with another fingerprint does not answer. */
    fingerprint: optional(fingerprint),
    /** Any built copy may answer, whatever the floors are. */
    stale: flag,
    waits: optional(QueryWaits),
    /** The time until the caller's deadline. */
    remainingMs: optional(natural()),
    /** The name of the token that a node asks for, in an HTTP request. It is only reported, and grants nothing. */
    onBehalfOf: optional(text)
  }),
  ({ partitions, floors = partitions }) => floors.length === partitions.length,
  'the partitions and the floors of a query differ in number'
)
export type IndexQuery = wire.Infer<typeof IndexQuery>

/** The result of one call of the index's `query`. */
const QueryAnswer = object({
  partitions: partitionSet,
  version: natural(),
  /** For a module, it is encoded by user-values.ts. */
  value: bytes(WIRE_LIMITS.queryResultBytesMax),
  /** The rest of a longer value. Only a declared index has one, so no client of 0.8.0 meets it. */
  overflow: optional(bytes(WIRE_LIMITS.declaredResultBytesMax)),
  fingerprint: optional(fingerprint),
  /** The number of keys in these partitions that the index has left out. */
  rejected: optional(natural())
})
export type QueryAnswer = wire.Infer<typeof QueryAnswer>

export function splitValue(whole: Uint8Array): Pick<QueryAnswer, 'value' | 'overflow'> {
  const end = WIRE_LIMITS.queryResultBytesMax
  return whole.length <= end ? { value: whole } : { value: whole.subarray(0, end), overflow: whole.subarray(end) }
}

export const wholeValue = ({ value, overflow }: QueryAnswer): Uint8Array =>
  overflow === undefined ? value : Buffer.concat([value, overflow])

/** Why waiting would not make this node answer for some partitions. */
const QueryFailure = object({
  partitions: partitionSet,
  code: oneOf(['INDEX_UNKNOWN', 'INDEX_FAILED', 'QUERY_FAILED']),
  error: object({ name: text, message: text, code: optional(text) }),
  /** With `QUERY_FAILED`: the index was not called, because the query's options do not fit it. */
  isRefusal: flag
})
export type QueryFailure = wire.Infer<typeof QueryFailure>

/** A partition that is neither answered nor failed is being built, is behind, or is not on this node. */
export const QueryReply = object({
  store: wire.text<StoreId>(WIRE_LIMITS.textMax),
  /** For each requested partition: its floor, or `NOT_COVERED` if the node was asked to lead it and does not. */
  logIndexes: list(integer(NOT_COVERED), PARTITIONS_MAX),
  answer: optional(QueryAnswer),
  failure: optional(QueryFailure)
})
export type QueryReply = wire.Infer<typeof QueryReply>

/** What an index contributes to a reply. */
export type QueryOutcome = Pick<QueryReply, 'answer' | 'failure'>

/** True if a reply has a floor for the anchor, and speaks only of requested partitions that have one. */
export function isReplyTo({ logIndexes, answer, failure }: QueryReply, query: IndexQuery, anchor: number): boolean {
  if (logIndexes.length !== query.partitions.length) return false
  const covered = new Set(query.partitions.filter((_, at) => logIndexes[at] !== NOT_COVERED))
  const named = [...(answer?.partitions ?? []), ...(failure?.partitions ?? [])]
  return covered.has(anchor) && named.every(partition => covered.delete(partition))
}
