/**
 * Keeps a node's slowest recent requests, and logs slow requests at a limited rate.
 *
 * Log lines omit keys and tags, because access to logs does not imply permission to read keys.
 */
import { type Clock, type Log, LogThrottle } from '../../../membership/environment/index.ts'
import { KEPT_PER_CAUSE, rankOf, type SlowRequest } from '../../protocol/slow-requests.ts'

/** A request is forgotten after this long. */
export const KEPT_MS = 15 * 60_000

interface Kept {
  readonly request: SlowRequest
  readonly endedAt: number
  readonly rank: number
}

export class SlowLog {
  readonly #lines: LogThrottle
  /** By cause, the highest rank first. Invariant: each has at most `KEPT_PER_CAUSE`. */
  readonly #kept = new Map<string, Kept[]>()

  constructor(components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }) {
    this.#lines = new LogThrottle(components)
  }

  add(now: number, request: SlowRequest): void {
    this.#log(request)
    const kept = this.#kept.getOrInsert(request.waitedFor, [])
    const rank = rankOf({ ms: request.ms, agoMs: -now })
    const position = kept.findLastIndex(other => other.rank > rank) + 1
    if (position === KEPT_PER_CAUSE) return
    // The keys are views of a message, which also has the values.
    const { key, tag } = request
    const copy = { ...request, key: key && Uint8Array.from(key), tag: tag && Uint8Array.from(tag) }
    kept.splice(position, 0, { request: copy, endedAt: now, rank })
    if (kept.length > KEPT_PER_CAUSE) kept.pop()
  }

  list(now: number): SlowRequest[] {
    return [...this.#kept.values()]
      .flat()
      .filter(({ endedAt }) => now - endedAt < KEPT_MS)
      .map(({ request, endedAt }) => ({ ...request, agoMs: Math.round(now - endedAt) }))
  }

  /** Logs at `info`, because an occasional slow request needs no action. */
  #log(request: SlowRequest): void {
    const { ms, isUpperBound, kind, partition, command, index, fields, by, token, waitedFor, otherPartition } = request
    const next = by && waitedFor === 'index' ? `add ${JSON.stringify(by)} to the declaration's by` : undefined
    const details = { kind, partition, command, index, fields, token, ms, isUpperBound, waitedFor, otherPartition }
    this.#lines.write('info', Object.assign(details, { code: request.error, next }), 'a request was slow', waitedFor)
  }
}
