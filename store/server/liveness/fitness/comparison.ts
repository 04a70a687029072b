/**
 * Collects the peers' reports for the verdict (verdict.ts), while this node has a symptom. Only the responses to its
 * latest request count, because an earlier one may predate a slowdown of the whole cluster.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { SlowStatus } from '../../../protocol/cluster/slow-status.ts'
import type { DelayMeter, Stalls } from './delay-meter.ts'
import {
  type DelayReport,
  hasSymptom,
  isLoaded,
  ofPeers,
  stallRatio,
  THRESHOLDS,
  verdictOn,
  weightOf
} from './verdict.ts'
import { TIMING } from '../base/timing.ts'

/** The pause between two comparisons and the most peers asked: normally, and after the peers were about as slow. */
const PACES = Object.freeze({
  usual: { pauseMs: TIMING.comparison.pauseMs, peers: Infinity },
  equal: { pauseMs: TIMING.comparison.equalPauseMs, peers: 2 }
})
/** Up to this ratio of stalls, the peers are about as slow. */
const EQUAL_RATIO = 1.25

export type Finding = Omit<SlowStatus, 'state' | 'probationLeftMs' | 'isReportOnly'>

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

export class Comparison {
  readonly #components: ComparisonComponents
  #round: Round | undefined
  #endedAt = -Infinity
  #excusedAt = -Infinity
  #capacity = { ms: 0, at: -Infinity }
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
      return idleWriteMs >= TIMING.comparison.idleWriteMs.stalled ? ms : weightOf(stalls) + stalls.loadMs
    }
    return {
      kind: 'delay',
      delayMs: Math.max(meter.delayMs, idleWriteMs >= TIMING.comparison.idleWriteMs.late ? Math.round(idleWriteMs) : 0),
      perSecond: meter.perSecond,
      stalledMs: within(TIMING.history.usualMs),
      recentStalledMs: within(TIMING.history.shortMs),
      usualStalledMs: Math.round(
        (weightOf(meter.stalls(now, TIMING.history.longMs)) * TIMING.history.usualMs) / TIMING.history.longMs
      ),
      hiccupMs: meter.hiccupMs(now),
      ...(meter.cpuMsPerSecond > 0 && { cpuMsPerSecond: meter.cpuMsPerSecond }),
      ...(now - this.#capacity.at < TIMING.comparison.capacityMs && { capacityMs: this.#capacity.ms })
    }
  }

  receive(from: StoreId, report: DelayReport): void {
    if (this.#round?.awaited.delete(from) === true) this.#round.reports.push(report)
  }

  /** Returns a finding if a comparison has just found this node slow. */
  advance(now: number, stalls: Stalls, standing: 'fit' | 'unfit'): Finding | undefined {
    const { meter, peers, isRebalancing } = this.#components
    if (isLoaded(meter.steady, meter.load)) this.#capacity = { ms: meter.load.requestMs, at: now }
    const pace = PACES[this.#pace]
    if (now - this.#endedAt < pace.pauseMs) return undefined
    if (meter.steady !== undefined && isRebalancing()) this.#excusedAt = now
    const isExcused = now - this.#excusedAt < THRESHOLDS.rebalanceMs
    const steady = standing === 'unfit' ? meter.late : isExcused ? undefined : meter.steady
    const own = { standing, steady, stalls, sinceStallMs: (this.#round?.startedAt ?? now) - stalls.lastAt }
    if (!hasSymptom(own)) return (this.#round = undefined)
    this.#round ??= { startedAt: now, sentAt: -Infinity, awaited: new Set(peers().slice(0, pace.peers)), reports: [] }
    const reports = this.#collect(now, this.#round)
    if (reports.length === 0) return undefined
    // The peers report their current delay, which may have just dropped on all nodes.
    const delayMs = Math.min(steady?.delayMs ?? Infinity, meter.delayMs)
    const recentStalls = meter.stalls(now, TIMING.history.shortMs)
    const evidence = { ...own, delayMs, perSecond: meter.perSecond, load: meter.load, recentStalls, reports }
    const cause = verdictOn(evidence)
    this.#endedAt = now
    this.#pace = cause !== undefined || stallRatio(evidence) > EQUAL_RATIO ? 'usual' : 'equal'
    const peersDelayMs = ofPeers(evidence, 'delayMs')
    return cause && { cause, delayMs, peersDelayMs, stalledMs: stalls.worstMs + stalls.repeatedMs }
  }

  /** Asks the peers that have not responded. Returns no reports until the round is over. */
  #collect(now: number, round: Round): readonly DelayReport[] {
    // On a sick link, the first response may take much longer.
    const limitMs = round.reports.length > 0 ? TIMING.comparison.responseMsMax : TIMING.history.usualMs
    if (round.awaited.size === 0 || now - round.startedAt >= limitMs) {
      this.#round = undefined
      return round.reports
    }
    if (now - round.sentAt < TIMING.comparison.resendMs) return []
    round.sentAt = now
    for (const peer of round.awaited) this.#components.ask(peer)
    return []
  }
}
