/**
 * Announces a restarted process (`returned`) to the members of its last configuration and to its seeds, repeatedly and
 * with backoff.
 *
 * Rule M4; see `restart.ts`. The response to a *full* announcement is large: a list of restarted processes, which lets
 * those at new addresses find each other, or a later configuration. So most announcements are *brief*, and full ones go
 * only to a few processes that have just responded. These take turns, so every process that keeps responding is asked.
 *
 * Pure: time is an argument.
 */
import type { DecisionsMessage, Returned } from '../protocol/messages.ts'
import type { Position, Sender } from '../model/position.ts'
import { type Member, membersAndAbsent } from '../model/configuration.ts'
import type { StartMark } from '../model/start-marks.ts'
import type { Mailbox } from '../protocol/effects.ts'
import { backoff, jitter } from '../base/backoff.ts'
import type { Address } from '../environment/environment.ts'
import { hashFraction } from '../model/hash.ts'
import { ADDRESSES_PER_TURN, type RestartQuorum } from './quorum.ts'
import type { MembershipTuning } from '../model/options.ts'
import { RETURNED_MAX } from '../protocol/fields.ts'

/** The number of processes to exchange lists with in one turn, if the lists bring no news. */
const EXCHANGES_PER_TURN = 3
const RESPONSES_PER_BATCH = ADDRESSES_PER_TURN / 2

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
  /** The addresses that have had no announcement in this configuration. */
  #uncontacted = new Set<Address>()
  #responses = 0
  #listPeers = new Rotation()
  #exchangesLeft = 0
  /** Where the next list starts, if not all processes fit. */
  #listed = 0
  /** The processes to request a later configuration from. */
  #sources = new Rotation()
  #requests = 0
  #nextRequestMs = 0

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
    this.#cursor = 0
    this.#uncontacted = new Set(this.addresses)
    this.#listPeers = new Rotation()
    this.#sources = new Rotation()
    this.#requests = 0
    this.#nextRequestMs = now
  }

  get nextAtMs(): number {
    return this.#nextTurnMs
  }

  advance(now: number): void {
    if (now < this.#nextTurnMs) return
    const { joinRetryMs, joinRetryMaxMs } = this.#tuning
    const message = this.#isSmall ? this.#full(now) : this.#plain(false)
    const { addresses } = this
    for (let i = 0; i < Math.min(ADDRESSES_PER_TURN, addresses.length); i++)
      this.#send(addresses[this.#cursor++ % addresses.length]!, message)
    this.#exchangesLeft = EXCHANGES_PER_TURN
    this.#listPeers.turn()
    this.#sources.turn()
    const turn = this.#turns++
    this.#nextTurnMs =
      now +
      backoff(turn, joinRetryMs, joinRetryMaxMs, jitter(hashFraction(`${this.#sender.id} ${this.#turns}`, 4n), 0.75))
  }

  /**
   * The addresses of the other members and absent voters or of their successors, and the seeds. Each process starts
   * with the member after its own, so that the first turns of all processes cover different pairs.
   */
  get addresses(): Address[] {
    const { configuration, former, successors } = this.#quorum ?? {}
    const known = configuration === undefined ? [] : membersAndAbsent(configuration)
    const own = known.findIndex(({ id }) => id === former)
    const members = [...known.slice(own + 1), ...known.slice(0, own)].map(({ id }) => successors!.addressOf(id))
    return [...new Set([...members, ...this.#seeds])].filter(address => address !== this.#self.address)
  }

  /** Announces this process to one address. */
  announceTo(address: Address): void {
    this.#send(address, this.#plain(false))
  }

  /** Builds the response to another process's announcement. */
  response(now: number, isBrief: boolean): Returned {
    return { ...this.#plain(true), others: isBrief ? [] : this.#moved(now) }
  }

  /**
   * Called when a restarted process responds. Once many have, the others have probably restarted too, so the first pass
   * over the addresses continues without waiting for the next turn. Any earlier, it would cross their announcements.
   */
  successorResponded(now: number, address: Address): void {
    if (++this.#responses % RESPONSES_PER_BATCH === 0)
      for (const next of [...this.#uncontacted].slice(0, ADDRESSES_PER_TURN)) this.announceTo(next)
    this.exchangeLists(now, address)
  }

  /** Exchanges lists with a process that has just responded, unless this turn's exchanges are used up. */
  exchangeLists(now: number, address: Address): void {
    if (this.#isSmall || this.#exchangesLeft === 0 || !this.#listPeers.take(address)) return
    this.#exchangesLeft--
    this.#send(address, this.#full(now))
  }

  /** Announces this process to the new processes in a list. There may be more, so it allows another exchange. */
  discovered(addresses: readonly Address[]): void {
    for (const address of addresses) this.announceTo(address)
    this.#exchangesLeft++
  }

  /** Asks a process that is ahead for its configuration, unless one may be on its way. */
  requestConfiguration(now: number, address: Address): void {
    if (!this.#isSmall && (now < this.#nextRequestMs || !this.#sources.take(address))) return
    const { fetchTimeoutMs, quietTimeoutMs } = this.#tuning
    this.#nextRequestMs = now + backoff(this.#requests++, fetchTimeoutMs, quietTimeoutMs)
    this.#send(address, this.#returned([], false))
  }

  /** Whether there are so few other members that all of them may respond in full. */
  get #isSmall(): boolean {
    return this.#quorum!.configuration.members.length - 1 <= EXCHANGES_PER_TURN
  }

  #send(address: Address, message: Returned): void {
    this.#uncontacted.delete(address)
    if (address !== this.#self.address) this.#out.send(address, message)
  }

  /** The restarted processes that others cannot find at the addresses in the configuration. */
  #moved(now: number): Member[] {
    const quorum = this.#quorum!
    const moved = [...quorum.present(now).returned.values()].filter(
      member => member.id !== this.#self.id && quorum.successors.hasMoved(member)
    )
    const start = moved.length > RETURNED_MAX ? this.#listed % moved.length : 0
    this.#listed += RETURNED_MAX
    return [...moved.slice(start), ...moved.slice(0, start)].slice(0, RETURNED_MAX)
  }

  #full(now: number): Returned {
    return this.#returned(this.#moved(now), false)
  }

  #plain(answer: boolean): Returned {
    return { ...this.#returned([], answer), ...(!this.#isSmall && { brief: true }) }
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

/** The response to a brief announcement from an earlier configuration. It only shows the responder's position. */
export function epochNotice(sender: Sender, position: Position): DecisionsMessage {
  return { kind: 'decisions', sender, position, decisions: [] }
}

/** Chooses among processes as they respond, so that the fastest is not chosen every time. */
class Rotation {
  readonly #taken = new Set<Address>()
  /** What has happened since the last turn. */
  #outcome: 'nothing' | 'only repeats' | 'taken' = 'nothing'

  /** Returns false if the address has been chosen already. */
  take(address: Address): boolean {
    const isNew = !this.#taken.has(address)
    this.#taken.add(address)
    if (isNew) this.#outcome = 'taken'
    else if (this.#outcome === 'nothing') this.#outcome = 'only repeats'
    return isNew
  }

  /** Starts over once a whole turn has brought no new address. */
  turn(): void {
    if (this.#outcome === 'only repeats') this.#taken.clear()
    this.#outcome = 'nothing'
  }
}
