/**
 * Announces a restarted process (`returned`) to the members of its last configuration and to its seeds, repeatedly and
 * with backoff.
 *
 * Rule M4; see `restart.ts`. Announcements also list other restarted processes, so that they all find each other.
 *
 * Pure: time is an argument.
 */
import type { Returned } from '../protocol/messages.ts'
import type { Sender } from '../model/position.ts'
import { type Member, membersAndAbsent } from '../model/configuration.ts'
import type { StartMark } from '../model/start-marks.ts'
import type { Mailbox } from '../protocol/effects.ts'
import { backoff, jitter } from '../base/backoff.ts'
import type { Address } from '../environment/environment.ts'
import { hashFraction } from '../model/hash.ts'
import { ADDRESSES_PER_TURN, type RestartQuorum } from './quorum.ts'
import type { MembershipTuning } from '../model/options.ts'
import { RETURNED_MAX } from '../protocol/fields.ts'

export class RestartAnnouncer {
  readonly #self: Member
  readonly #sender: Sender
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  readonly #mark: StartMark | undefined
  /** Undefined before the first configuration. */
  #quorum: RestartQuorum | undefined
  #seeds: readonly Address[] = []
  /** The number of turns in this configuration. */
  #turns = 0
  #nextTurnMs = Infinity
  /** The index of the next address to announce to. */
  #cursor = 0

  constructor(self: Member, tuning: MembershipTuning, out: Mailbox, mark: StartMark | undefined) {
    this.#mark = mark
    this.#self = self
    this.#sender = { id: self.id, address: self.address }
    this.#tuning = tuning
    this.#out = out
  }

  /** Sets the addresses to announce to, in addition to the members'. */
  seeds(seeds: readonly Address[]): void {
    this.#seeds = seeds
  }

  /** Enters a configuration. The first turn is due immediately. */
  enter(now: number, quorum: RestartQuorum): void {
    this.#quorum = quorum
    this.#turns = 0
    this.#nextTurnMs = now
  }

  get nextAtMs(): number {
    return this.#nextTurnMs
  }

  advance(now: number): void {
    if (now < this.#nextTurnMs) return
    const { joinRetryMs, joinRetryMaxMs } = this.#tuning
    const message = this.message(now, false)
    const { addresses } = this
    for (let i = 0; i < Math.min(ADDRESSES_PER_TURN, addresses.length); i++)
      this.#out.send(addresses[this.#cursor++ % addresses.length]!, message)
    const turn = this.#turns++
    this.#nextTurnMs =
      now +
      backoff(turn, joinRetryMs, joinRetryMaxMs, jitter(hashFraction(`${this.#sender.id} ${this.#turns}`, 4n), 0.75))
  }

  /** The addresses of the other members and absent voters or of their successors, and the seeds. */
  get addresses(): Address[] {
    const { configuration, former, successors } = this.#quorum ?? {}
    const known = configuration === undefined ? [] : membersAndAbsent(configuration)
    const members = known.filter(({ id }) => id !== former).map(({ id }) => successors!.addressOf(id))
    return [...new Set([...members, ...this.#seeds])].filter(address => address !== this.#self.address)
  }

  /** Announces this process to one address. */
  announceTo(address: Address): void {
    if (address !== this.#self.address) this.#out.send(address, this.#returned([], false))
  }

  /**
   * Builds an announcement that lists other restarted processes.
   * @param answer true for a response to another process's announcement
   */
  message(now: number, answer: boolean): Returned {
    const back = [...this.#quorum!.present(now).returned.values()].filter(({ id }) => id !== this.#self.id)
    const start = back.length > RETURNED_MAX ? this.#cursor % back.length : 0
    return this.#returned([...back.slice(start), ...back.slice(0, start)].slice(0, RETURNED_MAX), answer)
  }

  #returned(others: readonly Member[], answer: boolean): Returned {
    return {
      kind: 'returned',
      sender: this.#sender,
      position: this.#quorum!.position,
      member: this.#self,
      others,
      answer,
      ...(this.#mark && { mark: this.#mark })
    }
  }
}
