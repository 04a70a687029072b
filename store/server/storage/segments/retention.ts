/**
 * The garbage collection policy: which segments to collect, and how aggressively.
 *
 * The newest log segments are retained, so that watches and returning replicas can read the values of old entries. A
 * value that is still live takes no extra space, so only garbage counts against the retention budget. Among the other
 * segments, the segments with the highest fraction of garbage go first (Rosenblum and Ousterhout, "The Design and
 * Implementation of a Log-Structured File System", SOSP '91). Collection copies live values, so a busy node tolerates
 * more garbage than an idle node.
 *
 * Pure.
 */
import { isLogSegment } from './segment-store.ts'
import { garbageOf, type SegmentUsage } from './segment-table.ts'

/**
 * The log's budget is at least this fraction of the live data. The more data a node has, the more expensive the
 * full transfers that the log can avoid.
 */
const BUDGET_SHARE = 0.1
/**
 * Segments younger than this are retained up to `RECENT_FACTOR` times the configured budget, so that a burst of writes
 * does not outrun watches.
 */
const RECENT_MS = 30_000
const RECENT_FACTOR = 32
/** When disk space is low, only segments younger than this are retained. */
const URGENT_RECENT_MS = 2000

/**
 * The tolerated garbage outside the retained log, as a fraction of the live data. Above `excessive` the collector runs
 * unthrottled.
 */
const TOLERATED = Object.freeze({ quiet: 0.1, busy: 0.5, excessive: 1 })
/** Garbage fractions of a segment: it is always collected from `quiet` or `busy` up, and never below `min`. */
const SHARE = Object.freeze({ quiet: 0.5, busy: 0.9, min: 0.05 })
/** The collector's delay after each step, as a multiple of the step's duration. */
const PAUSE_FACTOR = Object.freeze({ quiet: 0.5, busy: 3 })

const SEGMENT_BYTES_MAX = 32 * 1024 * 1024
/** A segment may hold the writes of this many seconds, which is a fraction of what `RECENT_MS` retains anyway. */
const SEGMENT_SECONDS = 8

/**
 * Returns the size at which to start a new segment. Space is reclaimed a segment at a time, so a node with little data
 * uses small segments. Each costs a checkpoint, so under a heavy load they grow, up to the log's budget.
 */
export function segmentBytesFor(logDiskBytes: number, liveBytes: number, bytesPerSecond = 0): number {
  const forLoad = Math.min(logDiskBytes, SEGMENT_SECONDS * bytesPerSecond)
  return Math.min(SEGMENT_BYTES_MAX, Math.max(logDiskBytes / 2, liveBytes / 32, forLoad))
}

export interface CollectionContext {
  readonly now: number
  /** The log segment being written. */
  readonly active: number
  readonly liveBytes: number
  /** The configured budget of the log. */
  readonly logDiskBytes: number
  /** True under a heavy write load. */
  readonly isBusy: boolean
  /**
   * True while the node sends full transfers. The rebalance will turn more of each segment into garbage, so collecting
   * it now would be premature.
   */
  readonly isSending?: boolean
  /** True while disk space is low. */
  readonly isUrgent: boolean
}

export interface CollectionPlan {
  /** The segments that are worth collecting now, best first. */
  readonly victims: readonly number[]
  readonly pauseFactor: number
}

/** @param segments all segments, with the log segments in ascending order */
export function planCollection(segments: readonly SegmentUsage[], context: CollectionContext): CollectionPlan {
  const { liveBytes, isUrgent, isBusy } = context
  const retained = retainedFrom(segments, context)
  const others = segments.filter(({ segment }) => !isLogSegment(segment) || segment < retained)
  const garbage = others.reduce((sum, usage) => sum + garbageOf(usage), 0)
  const load = isBusy || context.isSending === true ? 'busy' : 'quiet'
  const tolerated = context.isSending === true ? TOLERATED.excessive : TOLERATED[load]
  const shareMin = isUrgent || garbage > tolerated * liveBytes ? SHARE.min : SHARE[load]
  const shareOf = (usage: SegmentUsage): number => (usage.live === 0 ? 1 : garbageOf(usage) / usage.size)
  const victims = others
    .filter(usage => shareOf(usage) >= shareMin)
    .sort((a, b) => shareOf(b) - shareOf(a))
    .map(({ segment }) => segment)
  return { victims, pauseFactor: isUrgent || garbage > TOLERATED.excessive * liveBytes ? 0 : PAUSE_FACTOR[load] }
}

/** Returns the oldest log segment to retain. */
function retainedFrom(
  segments: readonly SegmentUsage[],
  { now, active, liveBytes, logDiskBytes, isUrgent }: CollectionContext
): number {
  const budget = Math.max(logDiskBytes, BUDGET_SHARE * liveBytes)
  const recentMs = isUrgent ? URGENT_RECENT_MS : RECENT_MS
  let [oldest, garbage] = [active, 0]
  for (const usage of segments.filter(({ segment }) => isLogSegment(segment)).reverse()) {
    const isRecent = now - usage.writtenAt < recentMs && garbage < RECENT_FACTOR * logDiskBytes
    if (usage.segment < active && !isRecent && (isUrgent || garbage >= budget)) break
    oldest = usage.segment
    garbage += garbageOf(usage)
  }
  return oldest
}
