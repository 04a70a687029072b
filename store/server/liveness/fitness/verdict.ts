/** The verdict on a node's fitness: it is slow if it has a symptom that none of its excuses explains. Pure. */
import type { DelayMessage } from './delay-messages.ts'
import { type DelayCause, type Load, median, type Stalls, type SteadyDelay } from './delay-meter.ts'
import { TIMING } from '../base/timing.ts'

export const THRESHOLDS = Object.freeze({
  fit: { repeatedMs: 1500, ratio: 4 }, // The least stalls and the least ratio to the peers that make a node slow.
  unfit: { repeatedMs: 500, ratio: 2 }, // The least that keep it so.
  recentMs: 5000, // Stalls count as over after this long.
  rebalanceMs: 6000, // A delay must outlast a rebalance by this long, because nodes do not all finish at once.
  busyPerSecond: 1000, // With more requests, and twice the peers', the next leader would be just as busy.
  busyMsPerSecond: 250, // If requests get more CPU time, no peer could serve them four times as fast. See `capacityMs`.
  busyCpuRatio: 1.25, // Peers that use about as much CPU time without a delay show that load is not the cause.
  worstMsMax: 2000, // All of a peer's worst stall would hide a sick node, and none of it would blame one more stall.
  byChanceMsMax: 10_000, // If all nodes stall now and then, one has several stalls in a quiet minute of the others.
  hiccupFactor: 2 // The peers' hiccups explain this many times as much time of late probes, because both are sampled.
})

export type DelayReport = DelayMessage & { readonly kind: 'delay' }

export interface Evidence {
  readonly standing: 'fit' | 'unfit'
  /** Undefined while a rebalance excuses it, which needs no report. */
  readonly steady: SteadyDelay | undefined
  readonly stalls: Stalls
  readonly sinceStallMs: number
  readonly delayMs: number
  readonly perSecond: number
  readonly load: Load
  readonly recentStalls: Stalls
  readonly reports: readonly DelayReport[]
}

/** What decides whether a node asks its peers. */
type Measurements = Pick<Evidence, 'standing' | 'steady' | 'stalls' | 'sinceStallMs'>

interface Rule {
  readonly symptom: (own: Measurements) => { readonly cause: DelayCause } | undefined
  readonly excuses: Readonly<Record<string, (it: Evidence, limits: typeof THRESHOLDS.fit) => boolean>>
}

/** In order of precedence. The other two findings, removals and a failed trial, are the peers' (removals.ts). */
const FINDINGS: readonly Rule[] = [
  {
    symptom: own => own.steady,
    excuses: {
      equalPeers: (it, { ratio }) => it.delayMs < ratio * Math.max(1, ofPeers(it, 'delayMs')),
      manyRequests: it => it.perSecond > Math.max(THRESHOLDS.busyPerSecond, 2 * ofPeers(it, 'perSecond')),
      costlyRequests: ({ steady, load, reports }, { ratio }) =>
        isLoaded(steady, load) &&
        load.requestMs >
          Math.min(THRESHOLDS.busyMsPerSecond, ...reports.map(it => (it.capacityMs ?? Infinity) / ratio)) &&
        load.cpuMs >= THRESHOLDS.busyCpuRatio * median(reports.map(report => report.cpuMsPerSecond ?? 0))
    }
  },
  {
    symptom: own => (keepsStalling(own) ? own.stalls : undefined),
    excuses: {
      equalPeers: (it, { ratio }) => stallRatio(it) < ratio,
      chance: (it, { repeatedMs, ratio }) =>
        beyondHiccupsMs(it, it.stalls) <
        repeatedMs + Math.min(ratio * ofPeers(it, 'usualStalledMs'), THRESHOLDS.byChanceMsMax)
    }
  }
]

export const hasSymptom = (own: Measurements): boolean => FINDINGS.some(({ symptom }) => symptom(own))

/** Returns why the node is slow, or undefined if it is not. */
export function verdictOn(it: Evidence): DelayCause | undefined {
  const isExcused = ({ excuses }: Rule): boolean => Object.values(excuses).some(by => by(it, THRESHOLDS[it.standing]))
  return FINDINGS.find(rule => rule.symptom(it) !== undefined && !isExcused(rule))?.symptom(it)?.cause
}

/** The peers' median. A hint that a report lacks counts as infinite, so it makes no node slow. */
export const ofPeers = ({ reports }: Evidence, field: Exclude<keyof DelayReport, 'kind'>): number =>
  median(reports.map(report => report[field] ?? Infinity))

/** True if the event loop is late, and requests take much of a CPU, or most of the CPU time that the node gets. */
export const isLoaded = (delay: SteadyDelay | undefined, { requestMs, cpuMs }: Load): boolean =>
  delay?.cause === 'cpu' && (requestMs > THRESHOLDS.busyMsPerSecond || (cpuMs > 0 && requestMs > cpuMs / 2))

export const weightOf = (stalls: Stalls): number => stalls.repeatedMs + Math.min(stalls.worstMs, THRESHOLDS.worstMsMax)

const keepsStalling = ({ standing, stalls, sinceStallMs }: Measurements): boolean =>
  stalls.repeatedMs >= THRESHOLDS[standing].repeatedMs && sinceStallMs < THRESHOLDS.recentMs

/** The repeated stalls that the peers' hiccups do not explain. They never explain probes that are all late for long. */
const beyondHiccupsMs = (it: Evidence, { cause, worstMs, repeatedMs }: Stalls): number =>
  repeatedMs -
  (cause === 'network' && worstMs < TIMING.history.oneStallMs ? THRESHOLDS.hiccupFactor * ofPeers(it, 'hiccupMs') : 0)

/** How many times as long as its peers the node keeps stalling, in the period in which that ratio is higher. */
export function stallRatio(it: Evidence): number {
  const ratioOf = (own: Stalls, field: 'stalledMs' | 'recentStalledMs'): number => {
    const repeatedMs = beyondHiccupsMs(it, own)
    return repeatedMs < THRESHOLDS.unfit.repeatedMs ? 0 : weightOf({ ...own, repeatedMs }) / ofPeers(it, field)
  }
  return keepsStalling(it) ? Math.max(ratioOf(it.stalls, 'stalledMs'), ratioOf(it.recentStalls, 'recentStalledMs')) : 0
}
