/**
 * Sends a joiner's requests, unless the configuration may be on its way (rule M11). A member responds to each request
 * of an admitted joiner with the configuration, and on a slow link each copy delays the others.
 *
 * So an admitted joiner retries with probes, and asks the first member that responds. That response has waited in the
 * link's queue, so a configuration sent earlier has at least begun to arrive. While data arrives from a member, the
 * joiner probes only that member. Its response travels behind the data, and shows that the data was something else.
 *
 * If the transport does not report progress, every request is sent.
 *
 * Pure: time is an argument.
 */
import type { Address } from '../environment/environment.ts'
import { NOWHERE, type Position } from '../model/position.ts'
import type { Mailbox } from '../protocol/effects.ts'
import type { JoinAsk, ProbeReply } from '../protocol/messages.ts'

/** See `Transport.sinceProgressMs`. */
export type SinceProgressMs = (peer: Address) => number

/** Above the sequence numbers of `ClusterProbe`. */
const FIRST_SEQUENCE = 2 ** 30
const SOURCES_MAX = 256
/** A retry also probes this many members that have the configuration, so that a lost probe rarely costs time. */
const HOLDERS_MAX = 4

export class JoinRequests {
  readonly #ask: JoinAsk
  readonly #out: Mailbox
  readonly #stallMs: number
  readonly #sinceProgressMs: SinceProgressMs | undefined
  /** Members that may be sending the configuration, and since when. Invariant: size <= SOURCES_MAX. */
  readonly #sources = new Map<Address, number>()
  /** A configuration that contains this process. */
  #admittedIn: Position | undefined
  /** The latest members to announce the admission. Invariant: length <= HOLDERS_MAX. */
  #holders: readonly Address[] = []
  /** True once a request has been retried after the admission. */
  #isOverdue = false
  /** Increases with each request for the configuration, so that only probes sent behind the latest one count. */
  #sequence = FIRST_SEQUENCE

  /** @param stallMs how long to wait for a member that has fallen silent in the middle of its data */
  constructor(ask: JoinAsk, out: Mailbox, stallMs: number, sinceProgressMs: SinceProgressMs | undefined) {
    this.#ask = ask
    this.#out = out
    this.#stallMs = stallMs
    this.#sinceProgressMs = sinceProgressMs
  }

  /** Records a member that knows of the join, and may send the configuration once it is decided. */
  expectFrom(now: number, address: Address): void {
    if (this.#admittedIn === undefined) this.#addSource(now, address)
  }

  /** Handles a notice of admission. Observers repeat it for as long as this process lacks the configuration. */
  admitted(now: number, from: Address | undefined, position: Position): void {
    this.#admittedIn = position
    if (from === undefined) return
    this.#holders = [...new Set([from, ...this.#holders])].slice(0, HOLDERS_MAX)
    if (this.#isOverdue && this.#sending(now).length === 0) this.send(now, from)
  }

  /** Asks an address, now or once it has responded to a probe. */
  send(now: number, to: Address, isOffer = false): void {
    if (this.#sinceProgressMs === undefined) return this.#out.send(to, this.#ask)
    const sending = this.#sending(now)
    if (this.#admittedIn === undefined && !sending.includes(to)) this.#out.send(to, this.#ask)
    else if (sending.length > 0) for (const address of sending) this.#probe(address)
    else if (isOffer && this.#sequence === FIRST_SEQUENCE) this.#fetch(now, to)
    else {
      this.#isOverdue = true
      for (const address of new Set([to, ...this.#holders])) this.#probe(address)
    }
  }

  replied(now: number, { to, sequence, sender: { address }, position }: ProbeReply): void {
    if (to !== this.#ask.member.id || sequence !== this.#sequence) return
    this.#sources.delete(address)
    const admittedIn = this.#admittedIn
    if (admittedIn === undefined) return this.#fetch(now, address)
    if (this.#sending(now).length > 0) return
    if (position.clusterId === admittedIn.clusterId && position.epoch >= admittedIn.epoch) this.#fetch(now, address)
    // The responder may know other members, but must not take the turn of one that has the configuration.
    else this.#out.send(address, this.#ask)
  }

  /** The sources whose data is arriving. */
  #sending(now: number): Address[] {
    return [...this.#sources]
      .filter(
        ([address, sinceMs]) => (this.#sinceProgressMs?.(address) ?? Infinity) < Math.min(this.#stallMs, now - sinceMs)
      )
      .map(([address]) => address)
  }

  #fetch(now: number, from: Address): void {
    this.#sequence++
    this.#addSource(now, from)
    this.#out.send(from, this.#ask)
  }

  #addSource(now: number, address: Address): void {
    if (this.#sources.size < SOURCES_MAX && !this.#sources.has(address)) this.#sources.set(address, now)
  }

  #probe(to: Address): void {
    const { id, address } = this.#ask.member
    this.#out.send(to, { kind: 'probe', sender: { id, address }, position: NOWHERE, to: id, sequence: this.#sequence })
  }
}
