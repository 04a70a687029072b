/**
 * The messages of a leaving member: first the requests to its observers, then the announcement of its removal. See
 * `departure.ts`. Pure.
 */
import type { MemberId } from '../model/configuration.ts'
import type { Position } from '../model/position.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import type { Mailbox } from '../protocol/effects.ts'

/** The maximum retransmission delay, in batch windows. */
const PAUSE_FACTOR_MAX = 8
/**
 * How many batch windows the voter with the highest ID waits before its request, to learn whether all other voters are
 * leaving too.
 */
const LISTENING_WINDOWS = 2
/** The sequence number of goodbye probes. No detector uses it. */
const GOODBYE_SEQUENCE = 0

export class LeaveProtocol {
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  #view!: View
  /** The configuration without this member, once it is decided. */
  #after: View | undefined
  /** The last epoch seen from each other member. */
  readonly #epochs = new Map<MemberId, number>()
  /** The other members that are leaving in this configuration. */
  #otherLeavers = new Set<MemberId>()
  #pauseMs = 0
  #nextMs = Infinity

  constructor(tuning: MembershipTuning, out: Mailbox) {
    this.#tuning = tuning
    this.#out = out
  }

  /** Asks the observers of this configuration to report this member. */
  ask(now: number, view: View): void {
    this.#view = view
    this.#otherLeavers = new Set()
    this.#pauseMs = this.#tuning.batchWindowMs
    this.#nextMs = this.#isLast() ? now + this.#tuning.batchWindowMs * LISTENING_WINDOWS : now
    this.advance(now)
  }

  /** Records that another member is also leaving. */
  alsoLeaves(id: MemberId): void {
    this.#otherLeavers.add(id)
  }

  /** Starts announcing this member's removal to the voters of the next configuration. */
  goodbye(now: number, after: View): void {
    this.#after = after
    this.#pauseMs = this.#tuning.batchWindowMs
    this.#nextMs = now
    this.advance(now)
  }

  /** Whether a majority of the next configuration's voters is known to have the decision. */
  get done(): boolean {
    const after = this.#after
    if (after === undefined) return false
    const knowing = after.electorate.voters.filter(member => this.#knows(member.id, after))
    return knowing.length >= after.majority
  }

  /** Records the position of another member. */
  saw(id: MemberId, position: Position): void {
    this.#epochs.set(id, position.epoch)
  }

  advance(now: number): void {
    if (now < this.#nextMs) return
    this.#nextMs = now + this.#pauseMs
    this.#pauseMs = Math.min(this.#pauseMs * 2, this.#tuning.batchWindowMs * PAUSE_FACTOR_MAX)
    if (this.#after === undefined) this.#askObservers()
    else this.#sayGoodbye(this.#after)
  }

  get nextAtMs(): number {
    return this.#nextMs
  }

  #knows(id: MemberId, after: View): boolean {
    return (this.#epochs.get(id) ?? 0) >= after.epoch
  }

  #isLast(): boolean {
    return this.#last === this.#view.self.id
  }

  /** The voter with the highest ID, which stays longest if all voters leave. */
  get #last(): MemberId {
    return this.#view.electorate.voters.at(-1)!.id
  }

  /** Sends nothing if this is the last voter and all other voters are leaving. It then waits until it is alone. */
  #askObservers(): void {
    const { electorate, overlay, position, self, sender } = this.#view
    const companions = [...this.#otherLeavers].filter(id => electorate.indexOf(id) >= 0)
    if (this.#isLast() && companions.length === electorate.size - 1) return
    const asked = new Set(overlay.observersOf(self.id))
    // The last voter must learn of every leaving voter, even if it is not an observer.
    if (!this.#isLast()) asked.add(this.#last)
    // A few voters among many agents must know it too, or they would let this voter keep its vote (rule M19).
    if (this.#view.votes && electorate.size <= this.#tuning.ringCount + 1)
      for (const { id } of electorate.voters) if (id !== self.id) asked.add(id)
    for (const id of asked) this.#out.send(this.#view.member(id)!.address, { kind: 'leave', sender, position })
  }

  /**
   * Probes the voters that may have missed the decision, with the new epoch. A voter that is behind fetches the
   * decision, and the responses show which voters have it.
   */
  #sayGoodbye(after: View): void {
    const { sender } = this.#view
    for (const { id, address } of after.electorate.voters) {
      if (this.#knows(id, after)) continue
      this.#out.send(address, { kind: 'probe', sender, position: after.position, to: id, sequence: GOODBYE_SEQUENCE })
    }
  }
}
