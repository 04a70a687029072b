/**
 * Lets the only voter of a cluster probe joining voters again just before it votes to admit them.
 *
 * Rules M6 and M13; not in the paper. The only voter of a cluster with agents decides alone, like the only member of a
 * cluster (`joining/formation-gate.ts`). If it admitted a voter that had just died, the cluster would have lost its
 * quorum. A dead agent is harmless, because it can be removed. A joining voter that does not respond is left out of the
 * cut, and is probed again until something is decided.
 *
 * Pure: time is an argument.
 */
import { isVoter, normalizeCut, type Cut, type Member } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { ProbeReply } from '../protocol/messages.ts'
import { ProbeRound, type SendProbe } from '../protocol/probe-round.ts'

export class LoneVoterProbe {
  readonly #tuning: MembershipTuning
  readonly #send: SendProbe
  /** The probe round in progress, and its deadline. */
  #round: { readonly probes: ProbeRound; readonly endMs: number } | undefined
  #rounds = 0
  /** When the next round may start after a round without responses. */
  #pausedUntilMs = -Infinity

  constructor(tuning: MembershipTuning, send: SendProbe) {
    this.#tuning = tuning
    this.#send = send
  }

  /** Enters a new configuration. */
  enter(): void {
    this.#round = undefined
    this.#pausedUntilMs = -Infinity
  }

  /** True during a round. `take` must then be called without delay, or the responses become stale. */
  get isProbing(): boolean {
    return this.#round !== undefined
  }

  /** Returns the part of a stable cut that is safe to vote for, or undefined if the voter must wait. */
  take(now: number, cut: Cut): Cut | undefined {
    const joiningVoters = cut.joins.filter(isVoter)
    if (joiningVoters.length === 0) return cut
    if (this.#round === undefined) {
      if (now >= this.#pausedUntilMs) this.#begin(now, joiningVoters)
      return undefined
    }
    const { probes, endMs } = this.#round
    if (probes.missing.size > 0 && now < endMs) {
      probes.advance(now)
      return undefined
    }
    this.#round = undefined
    const certain = normalizeCut(
      cut.joins.filter(joiner => !isVoter(joiner) || probes.present.has(joiner.id)),
      cut.removals,
      cut.updates
    )
    if (certain.joins.length + certain.removals.length + certain.updates.length > 0) return certain
    this.#pausedUntilMs = now + this.#tuning.probeIntervalMs
    return undefined
  }

  /** Handles a probe response. Returns true if `take` must be called again. */
  replied(reply: ProbeReply): boolean {
    return this.#round?.probes.replied(reply) !== undefined
  }

  /** When to call `take` again, or undefined if nothing is pending. */
  nextAtMs(now: number): number | undefined {
    if (this.#round !== undefined) return Math.min(this.#round.endMs, this.#round.probes.nextAtMs)
    return now < this.#pausedUntilMs ? this.#pausedUntilMs : undefined
  }

  #begin(now: number, joiners: readonly Member[]): void {
    const { probeTimeoutMs } = this.#tuning
    const probes = new ProbeRound(now, joiners, { sequence: ++this.#rounds, probeTimeoutMs, send: this.#send })
    this.#round = { probes, endMs: now + probeTimeoutMs }
    probes.advance(now)
  }
}
