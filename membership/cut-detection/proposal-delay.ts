/** Delays the proposal of a stable cut, so that members that fail or join together end up in one view change. Pure. */
import type { MembershipTuning } from '../model/options.ts'
import type { CutOutline } from './cut-detector.ts'

/** The maximum delay in batch windows, which applies if tallies keep changing. */
const DELAY_WINDOWS_MAX = 4
/**
 * The maximum delay for a cut with joins and no removals. It is longer because processes started together arrive over a
 * longer period, and no removal is being held up.
 */
const JOIN_DELAY_WINDOWS_MAX = 20
/** The quiet period before a proposal, in batch windows, when alerts are sent directly. */
const QUIET_WINDOWS = 1
/** The quiet period when alerts are gossiped and take several hops. */
const QUIET_WINDOWS_GOSSIP = 2
/**
 * How long after the first report a cut of joins waits for further joiners, in batch windows. That is `factor` times
 * the time that the first joiner took to become stable, beyond the window of its alerts, and at most `max`. A small
 * cluster would otherwise decide faster than processes that start together can open their directories, so it waits at
 * least `minDirect`.
 */
const GATHERING = Object.freeze({ factor: 8, max: 15, minDirect: 4 })

/**
 * The paper (section 4.2) proposes a stable cut immediately. Here the cut waits until no tally has changed for one or
 * two batch windows, because a split vote costs more time than this delay.
 *
 * A cut with joins and no removals also waits for joiners that have some reports but are not stable yet (rule M6). On a
 * busy machine, the reports about one joiner can be seconds apart, and other joiners may not have asked yet. So the
 * more slowly the reports arrive, the longer such a cut waits for further joiners.
 */
export class ProposalDelay {
  readonly #windowMs: number
  readonly #quietMs: number
  readonly #gatherMsMin: number
  #changedAtMs: number
  /** When a tally first changed in this configuration, or after a lull without a stable cut. */
  #firstChangeMs: number | undefined
  #stableSinceMs: number | undefined
  /** True if the cut has joins and no removals. */
  #isJoin = false
  /** Until when the cut waits for joiners that are not stable yet. */
  #arrivalsEndMs = -Infinity

  /** @param changedAtMs when a tally last changed, in this or an earlier configuration */
  constructor({ batchWindowMs, unicastMembersMax }: MembershipTuning, voterCount: number, changedAtMs: number) {
    this.#windowMs = batchWindowMs
    this.#quietMs = batchWindowMs * (voterCount > unicastMembersMax ? QUIET_WINDOWS_GOSSIP : QUIET_WINDOWS)
    this.#gatherMsMin = voterCount > unicastMembersMax ? 0 : batchWindowMs * GATHERING.minDirect
    this.#changedAtMs = changedAtMs
  }

  tallyChanged(now: number): void {
    const isAfterLull = this.#stableSinceMs === undefined && now - this.#changedAtMs > GATHERING.max * this.#windowMs
    if (this.#firstChangeMs === undefined || isAfterLull) this.#firstChangeMs = now
    this.#changedAtMs = now
  }

  /**
   * @param outline the kinds of change in the stable cut, or undefined if there is no stable cut
   * @param latestArrivalMs see `CutDetector.latestArrivalMs`
   */
  update(now: number, outline: CutOutline | undefined, latestArrivalMs: number): void {
    if (outline === undefined) {
      this.#stableSinceMs = undefined
      return
    }
    this.#stableSinceMs ??= now
    this.#isJoin = outline.joins && !outline.removals
    this.#arrivalsEndMs = this.#isJoin ? latestArrivalMs + this.#windowMs * JOIN_DELAY_WINDOWS_MAX : -Infinity
  }

  /** True if the cut has waited for a joiner that is still not stable. */
  get awaitsArrivals(): boolean {
    return this.#arrivalsEndMs > (this.#stableSinceMs ?? Infinity)
  }

  /** When to propose the cut if nothing else changes. Infinity if there is no stable cut. */
  get endsAtMs(): number {
    if (this.#stableSinceMs === undefined) return Infinity
    const quietEndsMs = this.#changedAtMs + this.#quietMs
    if (!this.#isJoin) return Math.min(quietEndsMs, this.#stableSinceMs + this.#windowMs * DELAY_WINDOWS_MAX)
    const firstMs = this.#firstChangeMs ?? this.#stableSinceMs
    const slowMs = GATHERING.factor * (this.#stableSinceMs - firstMs - this.#windowMs)
    const gatheredMs = firstMs + Math.min(Math.max(this.#gatherMsMin, slowMs), GATHERING.max * this.#windowMs)
    const streamEndsMs = this.#changedAtMs + (this.#changedAtMs - this.#stableSinceMs) / 2
    return Math.min(
      Math.max(quietEndsMs, gatheredMs, streamEndsMs, this.#arrivalsEndMs),
      this.#stableSinceMs + this.#windowMs * JOIN_DELAY_WINDOWS_MAX
    )
  }
}
