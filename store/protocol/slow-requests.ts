/**
 * The slow requests that a node reports, and the rule for which of them are worth keeping.
 *
 * Pure.
 */
import { type Optional, wire } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'
import { WIRE_LIMITS } from './records/wire-limits.ts'

const { bytes, flag, list, natural, object, optional } = wire

/** What a request can wait for. ../docs/operations/monitor.md explains each. */
type WaitCause =
  | 'lock'
  | 'disk'
  | 'followers'
  | 'event-loop'
  | 'election'
  | 'snapshot'
  | 'partition'
  | 'command'
  | 'tag'
  | 'earlier-write'
  | 'index'
  | 'index-backlog'
  | 'relay'
  | 'http'

export interface Wait {
  readonly cause: WaitCause
  /** With the cause `partition`, the one that has not responded, if that is known. */
  readonly partition?: number | undefined
}

/** The number of requests that are kept for each cause, so that a flood of one cause hides no other. */
export const KEPT_PER_CAUSE = 10
/** A request counts half as much after this long, so that an old incident does not hide a new one. */
const HALF_LIFE_MS = 60_000
/** Leaves room for the causes of later releases. */
const REPORTED_MAX = 1000

const text = wire.text(WIRE_LIMITS.textMax)
/** The bound of a scan can be longer than a key, and the tag of a query is limited in characters. */
const keyLike = bytes(4 * WIRE_LIMITS.keyBytesMax)

/** `kind` and `waitedFor` are free text, because a later release may have others. */
const SlowRequest = object({
  /** The time since it ended. The wall clocks of the nodes may differ. */
  agoMs: natural(),
  ms: natural(),
  /** Set if it arrived during a pause of the node. `ms` then counts from the start of that pause. */
  isUpperBound: flag,
  isRunning: flag,
  kind: text,
  /** Absent for a query and an HTTP request. */
  partition: optional(natural()),
  command: optional(text),
  index: optional(text),
  /** The fields that a query of a declared index uses, and a `by` that would serve it. */
  fields: optional(list(text, WIRE_LIMITS.textMax)),
  by: optional(list(text, WIRE_LIMITS.textMax)),
  /** The name of the caller's token. */
  token: optional(text),
  waitedFor: text,
  otherPartition: optional(natural()),
  /** The code of the error that it ended in. */
  error: optional(text),
  /** Its first key. Only a caller who may read it gets it, and the same holds for `tag`. */
  key: optional(keyLike),
  tag: optional(keyLike)
})
type Decoded = wire.Infer<typeof SlowRequest>
export type SlowRequest = Optional<Decoded> & Pick<Decoded, 'agoMs' | 'ms' | 'kind' | 'waitedFor'>

/** The response to a `status` request with the hint `slowRequests`. */
const SlowRequests = object({ slowRequests: optional(list(SlowRequest, REPORTED_MAX)) })

/** Leaves out the undefined fields, which would arrive as null. */
export function encodeSlowRequests(requests: readonly SlowRequest[]): unknown {
  const definedOf = (request: SlowRequest): object =>
    Object.fromEntries(Object.entries(request).filter(([, value]) => value !== undefined))
  return { slowRequests: requests.map(definedOf) }
}

/**
 * Returns undefined for the status that a node of 0.8.0 sends instead.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export const decodeSlowRequests = wire.decoder(
  (response: unknown): readonly SlowRequest[] | undefined => SlowRequests.decode(response, 'the response').slowRequests,
  problem => new StoreError('STORE_INVALID_MESSAGE', `a node has sent invalid slow requests: ${problem}`)
)

/** Higher for a slower and for a more recent request. The passing of time does not change the order. */
export const rankOf = ({ ms, agoMs }: Pick<SlowRequest, 'ms' | 'agoMs'>): number => Math.log2(ms) - agoMs / HALF_LIFE_MS

/** The requests of the highest rank for each cause, the latest first. */
export function slowestOf<Request extends SlowRequest>(requests: readonly Request[]): Request[] {
  const ranked = requests.toSorted((a, b) => rankOf(b) - rankOf(a))
  return [...Map.groupBy(ranked, ({ waitedFor }) => waitedFor).values()]
    .flatMap(group => group.slice(0, KEPT_PER_CAUSE))
    .sort((a, b) => a.agoMs - b.agoMs)
}
