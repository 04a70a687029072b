/**
 * Confirms with a majority of the voters that a configuration is still the latest.
 *
 * Rule M16; not in the paper (Suresh et al., ATC '18). A voter confirms a configuration only if it has neither voted
 * for nor accepted a cut in it. Any quorum for the next configuration includes a confirming voter, so that decision
 * must come after the voter's response, and hence after the request.
 *
 * A voter that has voted does not respond, and the request is repeated in the next configuration.
 *
 * A round first asks only the majority that confirmed the previous round. Retransmissions go to all other voters too.
 *
 * Pure: time is an argument.
 */
import { backoff } from '../base/backoff.ts'
import type { MemberId } from '../model/configuration.ts'
import { Electorate } from '../model/voters.ts'
import type { View } from '../model/view.ts'
import type { MembershipEffectQueue } from '../protocol/effects.ts'
import type { Confirmed } from '../protocol/messages.ts'

/** The initial and maximum retransmission delay. */
const REPEAT_FIRST_MS = 20
const REPEAT_MAX_MS = 1000

export class Confirmation {
  readonly #out: Pick<MembershipEffectQueue<unknown>, 'sendToAll' | 'push'>
  /** Whether this process is a voter that can confirm the configuration itself. */
  readonly #isOpen: () => boolean
  #view!: View
  /**
   * The requests served by the current round, and those that arrived after it started. A response counts only for
   * requests that preceded the round.
   */
  #asked: readonly number[] = []
  #waiting: number[] = []
  /** Identifies the current round. A member never reuses a number. */
  #round = 0
  #repeats = 0
  readonly #confirmed = new Set<MemberId>()
  /** The voters that confirmed the last successful round of this configuration. */
  #quorum: ReadonlySet<MemberId> | undefined
  #nextAtMs = Infinity

  constructor(out: Pick<MembershipEffectQueue<unknown>, 'sendToAll' | 'push'>, isOpen: () => boolean) {
    this.#out = out
    this.#isOpen = isOpen
  }

  /** Requests a `confirmed` effect with this token. */
  request(now: number, token: number): void {
    this.#waiting.push(token)
    if (this.#asked.length === 0) this.#begin(now)
  }

  /** Enters a new configuration. */
  enter(now: number, view: View): void {
    this.#view = view
    this.#quorum = undefined
    if (this.#asked.length > 0 || this.#waiting.length > 0) this.#begin(now)
  }

  answered({ sender, position, round }: Confirmed): void {
    if (round !== this.#round || position.epoch !== this.#view.epoch) return
    this.#confirmed.add(sender.id)
  }

  advance(now: number): void {
    while (this.#asked.length > 0 && this.#isConfirmed) {
      this.#out.push({ kind: 'confirmed', tokens: this.#asked })
      this.#asked = []
      this.#quorum = new Set(this.#confirmed)
      this.#nextAtMs = Infinity
      if (this.#waiting.length > 0) this.#begin(now)
    }
    if (now >= this.#nextAtMs) this.#ask(now)
  }

  get nextAtMs(): number {
    return this.#nextAtMs
  }

  get #isConfirmed(): boolean {
    const { configuration, self } = this.#view
    // Absent voters never confirm, but two of them could decide without a sole member (rule M19).
    const electorate = Electorate.withAbsent(configuration)
    return electorate.isMajority(this.#isOpen() ? new Set([...this.#confirmed, self.id]) : this.#confirmed)
  }

  #begin(now: number): void {
    this.#asked = [...this.#asked, ...this.#waiting.splice(0)]
    this.#confirmed.clear()
    this.#round++
    this.#repeats = 0
    this.#ask(now)
  }

  #ask(now: number): void {
    const { electorate, position, self, sender } = this.#view
    const quorum = this.#repeats === 0 ? this.#quorum : undefined
    const missing = electorate.voters.filter(
      ({ id }) => id !== self.id && !this.#confirmed.has(id) && quorum?.has(id) !== false
    )
    this.#nextAtMs = now + backoff(this.#repeats++, REPEAT_FIRST_MS, REPEAT_MAX_MS)
    if (missing.length > 0)
      this.#out.sendToAll(
        missing.map(({ address }) => address),
        { kind: 'confirm', sender, position, round: this.#round }
      )
  }
}
