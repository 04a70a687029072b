/**
 * Keeps the recent history of one measure: how long a leader's work would have waited on this node, for the event loop,
 * the disk or a majority of its peers.
 *
 * Like any latency, it has a middle and a tail. The middle shows a small but *steady* delay within seconds. The tail
 * consists of *stalls*, which are long delays. They may be rare, so they are added up over a minute. Any node stalls
 * now and then, so the worst stall is counted separately.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { TIMING } from '../base/timing.ts'

const WINDOW_SAMPLES_MIN = 4

/** What a leader's work waits for. */
export type DelayCause = 'cpu' | 'pauses' | 'disk' | 'network'

export interface Sample {
  readonly at: number
  readonly loopMs: number
  readonly diskMs: number
  /** Number of responses that this node has sent to clients so far. */
  readonly answered: number
  /** The CPU time so far: for requests (request-timer.ts), and in all. */
  readonly requestMs: number
  readonly cpuMs: number
}

/** Milliseconds of CPU time per second: for requests, and in all. */
export interface Load {
  readonly requestMs: number
  readonly cpuMs: number
}

export interface Stall {
  readonly from: number
  readonly to: number
  /** A stall that the node's `load` explains is not held against it. */
  readonly cause: Exclude<DelayCause, 'cpu'> | 'load'
  /** Set if the stall concerns only the link to this peer. */
  readonly peer?: StoreId
}

/** The stalls of a period. The three times do not overlap. */
export interface Stalls {
  readonly worstMs: number
  readonly repeatedMs: number
  readonly loadMs: number
  /** The cause of the most stalled time. */
  readonly cause: DelayCause
  /** When the latest stall became known, or -Infinity. */
  readonly lastAt: number
}

export interface SteadyDelay {
  readonly delayMs: number
  readonly cause: DelayCause
  readonly load: Load
}

type Timeline = Map<number, { readonly cause: Stall['cause']; readonly knownAt: number }>

/** The upper median. */
export const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!

const slotOf = (ms: number): number => Math.floor(ms / TIMING.history.slotMs)
const delayOf = ({ loopMs, diskMs }: Sample): number => Math.min(Math.max(0, loopMs, diskMs), TIMING.history.delayMsMax)
const meanDelayOf = (samples: readonly Sample[]): number =>
  Math.round(samples.reduce((sum, sample) => sum + delayOf(sample), 0) / Math.max(1, samples.length))

/** By how much a total has grown per second. */
function rateOf(samples: readonly Sample[], total: 'answered' | keyof Load): number {
  const [first, last] = [samples[0], samples.at(-1)]
  return first === last ? 0 : Math.round(((last![total] - first![total]) * 1000) / Math.max(1, last!.at - first!.at))
}

const loadOf = (all: readonly Sample[]): Load => ({ requestMs: rateOf(all, 'requestMs'), cpuMs: rateOf(all, 'cpuMs') })

export class DelayMeter {
  /** The latest samples, as many as make a window. */
  readonly #recent: Sample[] = []
  /** Starts at a late sample, or at the end of a late window. */
  #window: { readonly startedAt: number; readonly samples: Sample[] } | undefined
  /** The latest consecutive late windows. Invariant: length <= TIMING.history.lateWindows. */
  #late: SteadyDelay[] = []
  readonly #own: Timeline = new Map()
  #links: ReadonlyMap<StoreId, Timeline> = new Map()
  readonly #hiccups: Timeline = new Map()

  /** True while the meter needs frequent samples. */
  get isInWindow(): boolean {
    return this.#window !== undefined
  }

  /** The latest window, if it was late. */
  get late(): SteadyDelay | undefined {
    return this.#late.at(-1)
  }

  /** The least late of the latest windows, if the delay is steady. */
  get steady(): SteadyDelay | undefined {
    return this.#late.length < TIMING.history.lateWindows
      ? undefined
      : this.#late.toSorted((a, b) => a.delayMs - b.delayMs)[0]
  }

  /** The mean of the latest samples. */
  get delayMs(): number {
    return meanDelayOf(this.#recent)
  }

  /** The highest load in the late windows. A delay is still measured for a moment after its load has ended. */
  get load(): Load {
    return this.#late.map(({ load }) => load).sort((a, b) => b.requestMs - a.requestMs)[0] ?? loadOf([])
  }

  /** Responses per second during the latest samples. */
  get perSecond(): number {
    return rateOf(this.#recent, 'answered')
  }

  get cpuMsPerSecond(): number {
    return rateOf(this.#recent, 'cpuMs')
  }

  add(sample: Sample): void {
    const recent = this.#recent
    recent.push(sample)
    while (recent.length > WINDOW_SAMPLES_MIN && sample.at - recent[0]!.at > TIMING.history.windowMs) recent.shift()
    if (this.#window === undefined) {
      if (delayOf(sample) >= TIMING.history.lateMs) this.#window = { startedAt: sample.at, samples: [] }
      return
    }
    const { startedAt, samples } = this.#window
    if (samples.push(sample) < WINDOW_SAMPLES_MIN || sample.at - startedAt < TIMING.history.windowMs) return
    const isLate = median(samples.map(delayOf)) >= TIMING.history.lateMs
    // A late event loop also delays the results of the disk.
    const cause = median(samples.map(({ loopMs }) => loopMs)) >= TIMING.history.lateMs ? 'cpu' : 'disk'
    const delayMs = meanDelayOf(cause === 'cpu' ? samples.map(one => ({ ...one, diskMs: 0 })) : samples)
    this.#late = isLate
      ? [...this.#late.slice(1 - TIMING.history.lateWindows), { delayMs, cause, load: loadOf(samples) }]
      : []
    this.#window = isLate ? { startedAt: sample.at, samples: [] } : undefined
  }

  /** Sets the peers whose links count. */
  setPeers(peers: readonly StoreId[]): void {
    this.#links = new Map(peers.map(peer => [peer, this.#links.get(peer) ?? (new Map() as Timeline)]))
  }

  stalled(now: number, stall: Stall): void {
    const timeline = stall.peer === undefined ? this.#own : this.#links.get(stall.peer)
    if (timeline !== undefined) record(timeline, now, stall)
  }

  /** Records a *hiccup*: a pause that is too short to be a stall here, but that a peer takes for one of its link. */
  hiccuped(now: number, from: number): void {
    record(this.#hiccups, now, { from, to: now, cause: 'pauses' })
  }

  /** The total time of the hiccups in the history. */
  hiccupMs(now: number): number {
    return latest(this.#hiccups, now, TIMING.history.usualMs).size * TIMING.history.slotMs
  }

  /** Counts this node's own stalls, and those of the worst link that it needs for a majority. */
  stalls(now: number, withinMs = TIMING.history.usualMs): Stalls {
    const links = [...this.#links.values()].map(timeline => latest(timeline, now, withinMs))
    return summarize(latest(this.#own, now, withinMs, ofMajority(links)))
  }
}

/**
 * The stalls of the worst link that a majority needs, at the times when too few links were sound. Otherwise a peer that
 * paused a while ago would make a node answer for the bad link of another.
 */
function ofMajority(links: readonly Timeline[]): Timeline {
  const spare = (links.length - 1) >> 1
  const periodOf = (slot: number): number => Math.floor((slot * TIMING.history.slotMs) / TIMING.history.oneStallMs)
  // Links lose different probes, so their stalls need only be in the same period or in adjacent ones.
  const periods = links.map(link => new Set([...link.keys()].map(periodOf)))
  const soundIn = (period: number): number =>
    periods.filter(bad => !bad.has(period - 1) && !bad.has(period) && !bad.has(period + 1)).length
  const link = links.toSorted((a, b) => a.size - b.size)[spare] ?? []
  return new Map([...link].filter(([slot]) => soundIn(periodOf(slot)) <= spare))
}

/** Stalls may overlap. A pause explains whatever else was late during it. */
function record(timeline: Timeline, knownAt: number, { from, to, cause }: Stall): void {
  // Slots are added nearly in order, so the few that this misses go with a later call.
  for (const slot of timeline.keys()) {
    if (slot > slotOf(knownAt - TIMING.history.longMs)) break
    timeline.delete(slot)
  }
  for (let slot = slotOf(Math.max(from, to - TIMING.history.usualMs)) + 1; slot <= slotOf(to); slot++)
    if (cause === 'pauses' || (timeline.get(slot)?.cause ?? 'load') === 'load') timeline.set(slot, { cause, knownAt })
}

/** Adds the slots of the last `withinMs` to `found`, and returns it. */
function latest(timeline: Timeline, now: number, withinMs: number, found: Timeline = new Map()): Timeline {
  const first = slotOf(now - withinMs) + 1
  for (const [slot, stalled] of timeline) if (slot >= first) found.set(slot, stalled)
  return found
}

function summarize(timeline: Timeline): Stalls {
  const counts = { pauses: 0, disk: 0, network: 0, load: 0 }
  for (const { cause } of timeline.values()) counts[cause]++
  const slots = [...timeline.keys()].filter(slot => timeline.get(slot)!.cause !== 'load').sort((a, b) => a - b)
  const knownAt = (slot: number): number => timeline.get(slot)!.knownAt
  // A pause or an outage is one stall however long it was, because all of it becomes known when it is over. A hung disk
  // or a link that stays behind is not over.
  const isSameStall = (first: number, slot: number): boolean =>
    slot - first < TIMING.history.oneStallMs / TIMING.history.slotMs ||
    (timeline.has(slot - 1) && knownAt(slot) - knownAt(first) < TIMING.history.oneStallMs)
  let worst = 0
  for (let first = 0, end = 0; first < slots.length; first++) {
    while (end < slots.length && isSameStall(slots[first]!, slots[end]!)) end++
    worst = Math.max(worst, end - first)
  }
  return {
    worstMs: worst * TIMING.history.slotMs,
    repeatedMs: (slots.length - worst) * TIMING.history.slotMs,
    loadMs: counts.load * TIMING.history.slotMs,
    cause: (['pauses', 'disk', 'network'] as const).reduce((most, next) => (counts[next] > counts[most] ? next : most)),
    lastAt: Math.max(...slots.map(knownAt))
  }
}
