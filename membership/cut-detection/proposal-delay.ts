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
 * The paper (section 4.2) proposes a stable cut immediately. Here the cut waits until no tally has changed for one or
 * two batch windows, because a split vote costs more time than this delay.
 *
 * A cut with joins and no removals also waits for joiners that have some reports but are not stable yet (rule M6). On a
 * busy machine, the reports about one joiner can be seconds apart.
 */
export class ProposalDelay {
  readonly #windowMs: number
  readonly #quietMs: number
  #changedAtMs: number
  #stableSinceMs: number | undefined
  #windowsMax = DELAY_WINDOWS_MAX
  /** Until when the cut waits for joiners that are not stable yet. */
  #arrivalsEndMs = -Infinity

  /** @param changedAtMs when a tally last changed, in this or an earlier configuration */
  constructor({ batchWindowMs, unicastMembersMax }: MembershipTuning, voterCount: number, changedAtMs: number) {
    this.#windowMs = batchWindowMs
    this.#quietMs = batchWindowMs * (voterCount > unicastMembersMax ? QUIET_WINDOWS_GOSSIP : QUIET_WINDOWS)
    this.#changedAtMs = changedAtMs
  }

  tallyChanged(now: number): void {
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
    const isJoin = outline.joins && !outline.removals
    this.#windowsMax = isJoin ? JOIN_DELAY_WINDOWS_MAX : DELAY_WINDOWS_MAX
    this.#arrivalsEndMs = isJoin ? latestArrivalMs + this.#windowMs * JOIN_DELAY_WINDOWS_MAX : -Infinity
  }

  /** True if the cut has waited for a joiner that is still not stable. */
  get awaitsArrivals(): boolean {
    return this.#arrivalsEndMs > (this.#stableSinceMs ?? Infinity)
  }

  /** When to propose the cut if nothing else changes. Infinity if there is no stable cut. */
  get endsAtMs(): number {
    if (this.#stableSinceMs === undefined) return Infinity
    const settledMs = Math.max(this.#changedAtMs + this.#quietMs, this.#arrivalsEndMs)
    return Math.min(settledMs, this.#stableSinceMs + this.#windowMs * this.#windowsMax)
  }
}
