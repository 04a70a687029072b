/**
 * Compares this node's delay with that of a few peers, so that nothing changes in a cluster whose nodes are all equally
 * slow. There a node asks fewer peers and less often, because the messages only add to the load.
 *
 * Only a node with a steady delay or repeated stalls asks. It uses only the responses to its latest request, because an
 * earlier one may predate a slowdown of the whole cluster.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { DelayMessage } from '../../peers/delay-messages.ts'
import {
  type DelayCause,
  type DelayMeter,
  HISTORY_MS,
  LONG_HISTORY_MS,
  median,
  ONE_STALL_MS,
  type Stalls,
  type SteadyDelay
} from './delay-meter.ts'

/** The least repeated stalls and the least ratio to the peers at which a node becomes slow, and at which it stays so. */
const LIMITS = Object.freeze({ fit: { repeatedMs: 1500, ratio: 4 }, unfit: { repeatedMs: 500, ratio: 2 } })
/**
 * A node reports at most this much of its worst stall. All of it would hide a sick peer after one long pause, and none
 * of it would make a peer look sick that has stalled just once more.
 */
const WORST_REPORTED_MS = 2000
/** A disk that is less than four times as slow as these is already late, or stalled, under load (sampler.ts). */
const IDLE_WRITE_MS = Object.freeze({ late: 25, stalled: 125 })
/** Stalls are also compared within this shorter period, so that the peers' earlier load does not hide a new fault. */
const SHORT_HISTORY_MS = 15_000
/**
 * Where all nodes stall now and then, one of them has several stalls in a quiet minute of the others by chance. So the
 * peers' usual stalls raise the least repeated stalls, by up to this much.
 */
const BY_CHANCE_MS_MAX = 10_000
/**
 * The hiccups of peers explain this many times as much time of late probes, because both are only sampled. They do not
 * explain probes that are all late for `ONE_STALL_MS`.
 */
const HICCUP_FACTOR = 2
/** Stalls count as over after this long. */
const RECENT_MS = 5000
/**
 * A node that serves more requests per second than this, and twice as many as its peers, is busy rather than slow. The
 * next leader would be just as busy.
 */
export const BUSY_PER_SECOND = 1000
/** The pause between two comparisons and the most peers asked: normally, and after the peers were about as slow. */
const PACES = Object.freeze({ usual: { pauseMs: 2000, peers: Infinity }, equal: { pauseMs: 10_000, peers: 2 } })
/** A delay must outlast a rebalance by this long, because nodes do not all finish theirs at once. */
const EXCUSED_MS = 6000
/** Up to this ratio of stalls, the peers are about as slow. */
const EQUAL_RATIO = 1.25
const RESEND_MS = 1000
/** Releases before 0.6 measure for 3 s before they respond. */
const RESPONSE_MS_MAX = 4000

export type DelayReport = DelayMessage & { readonly kind: 'delay' }

/** Why a node is slow. */
export interface Verdict {
  readonly cause: DelayCause
  readonly delayMs: number
  readonly peersDelayMs: number
  readonly stalledMs: number
}

export interface ComparisonComponents {
  readonly meter: DelayMeter
  readonly peers: () => readonly StoreId[]
  /** True while a view change or a transfer explains a steady delay. */
  readonly isRebalancing: () => boolean
  readonly ask: (peer: StoreId) => void
}

interface Round {
  readonly startedAt: number
  sentAt: number
  readonly awaited: Set<StoreId>
  readonly reports: DelayReport[]
}

const weightOf = ({ repeatedMs, worstMs }: Stalls): number => repeatedMs + Math.min(worstMs, WORST_REPORTED_MS)

/** A figure that an earlier release does not report counts as infinite, so it makes no node slow. */
const medianOf = (reports: readonly DelayReport[], field: Exclude<keyof DelayReport, 'kind'>): number =>
  median(reports.map(report => report[field] ?? Infinity))

/** The repeated stalls that the peers' hiccups do not explain. */
function ownRepeatedMs({ cause, worstMs, repeatedMs }: Stalls, reports: readonly DelayReport[]): number {
  const mayBeHiccups = cause === 'network' && worstMs < ONE_STALL_MS
  return repeatedMs - (mayBeHiccups ? HICCUP_FACTOR * medianOf(reports, 'hiccupMs') : 0)
}

export class Comparison {
  readonly #components: ComparisonComponents
  #round: Round | undefined
  #endedAt = -Infinity
  #excusedAt = -Infinity
  #pace: keyof typeof PACES = 'usual'

  constructor(components: ComparisonComponents) {
    this.#components = components
  }

  /**
   * The response to a peer's request.
   * @param idleWriteMs see `Sampler.idleWriteMs`. An idle node reports the delay that it would have with work to do.
   */
  report(now: number, idleWriteMs: number): DelayReport {
    const { meter } = this.#components
    const within = (ms: number): number => {
      const stalls = meter.stalls(now, ms)
      return idleWriteMs >= IDLE_WRITE_MS.stalled ? ms : weightOf(stalls) + stalls.loadMs
    }
    const delayMs = Math.max(meter.delayMs, idleWriteMs >= IDLE_WRITE_MS.late ? Math.round(idleWriteMs) : 0)
    return {
      kind: 'delay',
      delayMs,
      perSecond: meter.perSecond,
      stalledMs: within(HISTORY_MS),
      recentStalledMs: within(SHORT_HISTORY_MS),
      usualStalledMs: Math.round((weightOf(meter.stalls(now, LONG_HISTORY_MS)) * HISTORY_MS) / LONG_HISTORY_MS),
      hiccupMs: meter.hiccupMs(now)
    }
  }

  receive(from: StoreId, report: DelayReport): void {
    if (this.#round?.awaited.delete(from) === true) this.#round.reports.push(report)
  }

  /** Returns a verdict if a comparison has just found this node slow. */
  advance(now: number, stalls: Stalls, standing: keyof typeof LIMITS): Verdict | undefined {
    const { meter, peers, isRebalancing } = this.#components
    const pace = PACES[this.#pace]
    if (now - this.#endedAt < pace.pauseMs) return undefined
    const { repeatedMs, ratio } = LIMITS[standing]
    if (meter.steady !== undefined && isRebalancing()) this.#excusedAt = now
    const steady = standing === 'unfit' ? meter.late : now - this.#excusedAt < EXCUSED_MS ? undefined : meter.steady
    const keepsStalling = stalls.repeatedMs >= repeatedMs && (this.#round?.startedAt ?? now) - stalls.lastAt < RECENT_MS
    if (steady === undefined && !keepsStalling) return (this.#round = undefined)
    this.#round ??= { startedAt: now, sentAt: -Infinity, awaited: new Set(peers().slice(0, pace.peers)), reports: [] }
    const reports = this.#collect(now, this.#round)
    if (reports.length === 0) return undefined
    const peersDelayMs = medianOf(reports, 'delayMs')
    const stallRatio = keepsStalling ? this.#stallRatio(now, stalls, reports) : 0
    const byChanceMs = Math.min(ratio * medianOf(reports, 'usualStalledMs'), BY_CHANCE_MS_MAX)
    // The peers report their current delay, which may have just dropped on all nodes.
    const delayMs = Math.min(steady?.delayMs ?? Infinity, meter.delayMs)
    const isDelayed = steady !== undefined && delayMs >= ratio * Math.max(1, peersDelayMs) && !this.#isBusy(reports)
    const isStalled = stallRatio >= ratio && ownRepeatedMs(stalls, reports) >= repeatedMs + byChanceMs
    const found: Pick<SteadyDelay, 'cause'> | undefined = isDelayed ? steady : isStalled ? stalls : undefined
    this.#endedAt = now
    this.#pace = found !== undefined || stallRatio > EQUAL_RATIO ? 'usual' : 'equal'
    const stalledMs = stalls.worstMs + stalls.repeatedMs
    return found && { cause: found.cause, delayMs, peersDelayMs, stalledMs }
  }

  /** How many times as long as its peers this node was stalled, in the period in which that ratio is higher. */
  #stallRatio(now: number, stalls: Stalls, reports: readonly DelayReport[]): number {
    const ratioOf = (own: Stalls, field: 'stalledMs' | 'recentStalledMs'): number => {
      const repeatedMs = ownRepeatedMs(own, reports)
      return repeatedMs < LIMITS.unfit.repeatedMs ? 0 : weightOf({ ...own, repeatedMs }) / medianOf(reports, field)
    }
    const recent = this.#components.meter.stalls(now, SHORT_HISTORY_MS)
    return Math.max(ratioOf(stalls, 'stalledMs'), ratioOf(recent, 'recentStalledMs'))
  }

  /** Asks the peers that have not responded. Returns no reports until the round is over. */
  #collect(now: number, round: Round): readonly DelayReport[] {
    // On a sick link, the first response may take much longer.
    const limitMs = round.reports.length > 0 ? RESPONSE_MS_MAX : HISTORY_MS
    if (round.awaited.size === 0 || now - round.startedAt >= limitMs) {
      this.#round = undefined
      return round.reports
    }
    if (now - round.sentAt < RESEND_MS) return []
    round.sentAt = now
    for (const peer of round.awaited) this.#components.ask(peer)
    return []
  }

  #isBusy(reports: readonly DelayReport[]): boolean {
    return this.#components.meter.perSecond > Math.max(BUSY_PER_SECOND, 2 * medianOf(reports, 'perSecond'))
  }
}
