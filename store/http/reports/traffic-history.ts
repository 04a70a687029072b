/**
 * The throughput and latency of the whole cluster over the last five minutes, for the dashboard.
 *
 * Each node keeps its own history, and loses it when it stops. A sum over the nodes that respond would therefore
 * rewrite the past whenever one of them is down. `keepPeaks` prevents that. The node applies it to its successive
 * overviews, and so does the dashboard, because a load balancer can move it to another node.
 *
 * Pure. This module also runs in the browser.
 */
import type { RecentOperations } from '../../protocol/cluster/status-parts.ts'

/** Complete windows only. Counts are sums over the nodes, and latencies are those of the slowest node. */
export type TrafficHistory = RecentOperations

/** A node's requests in one window. */
export interface TrafficSample {
  readonly requestsPerSecond: number
  readonly errorsPerSecond: number
  /** The latencies are 0 if there were no requests. */
  readonly p50Ms: number
  readonly p99Ms: number
}

type Series = Exclude<keyof RecentOperations, 'fromMs' | 'windowMs'>
type Merge = (a: number, b: number) => number

const add: Merge = (a, b) => a + b

/** Merges `other` into the windows of `base`. Windows are aligned to the wall clock on all nodes. */
function merged(base: TrafficHistory, other: TrafficHistory, counts: Merge, windows: number): TrafficHistory {
  const shift = (base.fromMs - other.fromMs) / base.windowMs
  const series = (name: Series, merge: Merge): number[] =>
    base[name].map((value, index) => merge(value, index + shift < windows ? (other[name][index + shift] ?? 0) : 0))
  return {
    ...base,
    reads: series('reads', counts),
    writes: series('writes', counts),
    failed: series('failed', counts),
    p50Ms: series('p50Ms', Math.max),
    p99Ms: series('p99Ms', Math.max)
  }
}

/** @param own the recent operations of the serving node, whose clock sets the time axis */
export function sumTraffic(own: RecentOperations, members: readonly RecentOperations[]): TrafficHistory {
  // The last window of each node is still open.
  const zeros = own.reads.slice(0, -1).fill(0)
  const empty = { ...own, reads: zeros, writes: zeros, failed: zeros, p50Ms: zeros, p99Ms: zeros }
  return members.reduce<TrafficHistory>((sum, recent) => merged(sum, recent, add, recent.reads.length - 1), empty)
}

/** Returns `now`, with no value below the value that `before` had for the same window. */
export const keepPeaks = (before: TrafficHistory | undefined, now: TrafficHistory): TrafficHistory =>
  before === undefined ? now : merged(now, before, Math.max, Infinity)

/**
 * Returns a node's share of the last window of `history`. If the node's clock is so far off that it does not have that
 * window, its own last complete window is used.
 */
export function loadOf(recent: RecentOperations, history: TrafficHistory): TrafficSample {
  const { fromMs, windowMs, reads, writes, failed, p50Ms, p99Ms } = recent
  const index = (history.fromMs - fromMs) / windowMs + history.reads.length - 1
  const last = (values: readonly number[]): number =>
    values[index >= 0 && index < values.length - 1 ? index : values.length - 2]!
  return {
    requestsPerSecond: ((last(reads) + last(writes)) * 1000) / windowMs,
    errorsPerSecond: (last(failed) * 1000) / windowMs,
    p50Ms: last(p50Ms),
    p99Ms: last(p99Ms)
  }
}
