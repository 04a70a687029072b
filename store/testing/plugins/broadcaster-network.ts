/**
 * A test network that connects the broadcasters of one configuration. It delivers, drops, duplicates and delays
 * messages, advances each broadcaster at its `nextAtMs`, and validates everything that the broadcasters send.
 *
 * Messages are encoded on send and decoded for each receiver, as on the wire. A member knows a fact if it originated
 * the fact or received it.
 *
 * Pure: it runs on virtual time.
 */
import { bitIndexes, LAN, type MemberId, type MembershipTuning, View } from '../../../membership/model/index.ts'
import type { Broadcaster, BroadcasterFactory, BroadcastMessage } from '../../../membership/index.ts'
import { type ConsensusMessage, validateMessage, bitsOf, type Report } from '../../../membership/internal.ts'
import { decodeMessage, encodeMessage } from '../../../membership/transport/index.ts'
import { EventQueue } from '../world/event-queue.ts'
import { makeConfiguration } from './members.ts'

/** More sends than this mean that messages are being forwarded in a loop. */
const SENDS_MAX = 20_000
/** More steps than this in one run mean that a broadcaster never becomes idle. */
const STEPS_MAX = 200_000
/** The default one-way delay. */
const DELAY_MS = 1

/** Returns the delays after which a message arrives: none if it is lost, several if it is duplicated. */
export type LinkModel = (from: number, to: number) => readonly number[]

const reliable: LinkModel = () => [DELAY_MS]

interface Sent {
  readonly from: number
  readonly to: readonly MemberId[]
  readonly message: BroadcastMessage
  readonly atMs: number
}

/** One fact in a message. A report about a joiner counts only at members that already have the joiner's `record`. */
interface Fact {
  readonly text: string
  readonly record?: string
}

/** Splits a message into one string per fact, so that messages can be compared even after they have been merged. */
export function factsOf(message: BroadcastMessage): string[] {
  return parseFacts(message).map(({ text }) => text)
}

function parseFacts(message: BroadcastMessage): Fact[] {
  return message.kind === 'alerts'
    ? message.reports.flatMap(factsOfReport)
    : factsOfConsensus(message.message).map(text => ({ text }))
}

function factsOfConsensus(inner: ConsensusMessage): string[] {
  switch (inner.kind) {
    case 'votes':
      return inner.proposals.flatMap(({ digest, bitmap, cut }) => {
        return [
          ...bitIndexes(bitmap).map(bit => `vote ${digest} ${bit}`),
          ...(cut === undefined ? [] : [`cut ${digest}`])
        ]
      })
    case 'accepted':
      return bitIndexes(inner.bitmap).map(
        bit => `accepted ${inner.ballot.round} ${inner.ballot.member} ${inner.digest} ${bit}`
      )
    case 'prepare':
      return [`prepare ${inner.ballot.round} ${inner.ballot.member}`]
    default:
      return [`${inner.kind} is not broadcast`]
  }
}

function factsOfReport({ status, attempt, subject, record, joiner, observers }: Report): Fact[] {
  const recordFacts = joiner === undefined ? [] : [{ text: `record ${record}` }]
  return [
    ...recordFacts,
    ...bitsOf(observers).map(bit => ({
      text: `${status} ${record ?? subject} ${attempt} ${bit}`,
      ...(status === 'join' && record !== undefined ? { record } : {})
    }))
  ]
}

const received = (bytes: Uint8Array): BroadcastMessage => validateMessage(decodeMessage(bytes)) as BroadcastMessage

export class BroadcastNetwork {
  readonly views: readonly View[]
  readonly broadcasters: readonly Broadcaster[]
  /** The facts that each member knows. */
  readonly known: readonly Set<string>[]
  /** Every fact that any member originated. */
  readonly originated = new Set<string>()
  readonly sent: Sent[] = []
  /** All deliveries, in order. */
  readonly delivered: { readonly to: number; readonly via: MemberId; readonly bytes: Uint8Array }[] = []
  readonly tuning: MembershipTuning
  link: LinkModel = reliable
  now = 0
  readonly #index: ReadonlyMap<MemberId, number>
  readonly #events = new EventQueue()
  #nextExtra = 0
  /** Messages that have been handed over, with their encoding at that time. Used to detect later mutation. */
  #frozen: { readonly what: string; readonly message: BroadcastMessage; readonly bytes: Uint8Array }[] | undefined

  constructor(factory: BroadcasterFactory, size: number, tuning: MembershipTuning = LAN) {
    this.tuning = tuning
    const configuration = makeConfiguration(size)
    this.views = configuration.members.map(member => new View(configuration, member, tuning.ringCount))
    this.#index = new Map(configuration.members.map(({ id }, index) => [id, index]))
    this.known = this.views.map(() => new Set<string>())
    this.broadcasters = this.views.map((view, from) =>
      factory(view, tuning, (to, message) => {
        this.#send(from, to, message)
      })
    )
    for (const index of this.views.keys()) this.#checkNextAt(index)
  }

  get size(): number {
    return this.views.length
  }

  originate(from: number, message: BroadcastMessage): void {
    for (const fact of factsOf(message)) {
      this.originated.add(fact)
      this.known[from]!.add(fact)
    }
    this.#freeze('originated', message)
    this.#call(from, broadcaster => {
      broadcaster.originate(this.now, message)
    })
  }

  relay(to: number, via: MemberId | undefined, message: BroadcastMessage): void {
    this.#freeze('delivered', message)
    this.#call(to, broadcaster => {
      broadcaster.relay(this.now, via, message)
    })
  }

  /** Delivers every message delivered so far a second time. */
  repeatDeliveries(): void {
    for (const { to, via, bytes } of [...this.delivered]) this.relay(to, via, received(bytes))
  }

  flush(index: number): void {
    this.broadcasters[index]!.flush()
    this.#checkNextAt(index)
  }

  /** Runs until `untilMs`, or until no message is in flight and no broadcaster has work scheduled. */
  run(untilMs = Infinity): void {
    for (let steps = 0; ; steps++) {
      if (steps > STEPS_MAX) throw new Error(`work was still scheduled after ${STEPS_MAX} steps, at ${this.now} ms`)
      const next = Math.min(
        this.#events.peek()?.timeMs ?? Infinity,
        ...this.broadcasters.map(({ nextAtMs }) => nextAtMs)
      )
      if (next === Infinity || next > untilMs) {
        if (untilMs !== Infinity) this.now = untilMs
        return
      }
      this.now = Math.max(this.now, next)
      while ((this.#events.peek()?.timeMs ?? Infinity) <= this.now) this.#events.pop()!.run?.()
      // Advance the broadcasters that are due, plus one more in rotation to check that it does nothing early.
      const extra = this.#nextExtra++ % this.size
      for (const [index, { nextAtMs }] of this.broadcasters.entries())
        if (nextAtMs <= this.now || index === extra) this.#advance(index)
    }
  }

  /** Returns the originated facts that a member does not know, except facts that match `ignored`. */
  missing(index: number, ignored = /^$/): string[] {
    return [...this.originated].filter(fact => !ignored.test(fact) && !this.known[index]!.has(fact))
  }

  /** Facts that a member knows although no member originated them. */
  get fabricated(): string[] {
    return [...new Set(this.known.flatMap(facts => [...facts].filter(fact => !this.originated.has(fact))))]
  }

  /** The number of frames sent. A message to ten members counts as ten frames. */
  get frames(): number {
    return this.sent.reduce((sum, { to }) => sum + to.length, 0)
  }

  /** Starts recording messages for `verifyFrozen`. */
  freeze(): void {
    this.#frozen = []
  }

  /** @throws {Error} if a sender or receiver mutated a message after it was handed over */
  verifyFrozen(): void {
    for (const { what, message, bytes } of this.#frozen!) {
      if (Buffer.compare(encodeMessage(message), bytes) !== 0)
        throw new Error(`a message was mutated after it was ${what}: ${JSON.stringify(message)}`)
    }
  }

  #freeze(what: string, message: BroadcastMessage): void {
    this.#frozen?.push({ what, message, bytes: encodeMessage(message) })
  }

  /** Calls a broadcaster and then advances it, as a real member does after every input. */
  #call(index: number, input: (broadcaster: Broadcaster) => void): void {
    input(this.broadcasters[index]!)
    this.#checkNextAt(index)
    this.#advance(index)
  }

  #advance(index: number): void {
    const broadcaster = this.broadcasters[index]!
    const dueAtMs = broadcaster.nextAtMs
    const sentBefore = this.sent.length
    broadcaster.advance(this.now)
    this.#checkNextAt(index)
    const didWork = this.sent.length > sentBefore || broadcaster.nextAtMs !== dueAtMs
    if (dueAtMs > this.now && didWork)
      throw new Error(`advanced at ${this.now} ms and did work that was not due until ${dueAtMs} ms`)
    if (dueAtMs <= this.now && !didWork)
      throw new Error(`nextAtMs was ${dueAtMs} ms, but advance() had nothing to do then`)
    if (broadcaster.nextAtMs <= this.now)
      throw new Error(`advanced at ${this.now} ms, but nextAtMs is still ${broadcaster.nextAtMs} ms`)
  }

  #checkNextAt(index: number): void {
    if (Number.isNaN(Number(this.broadcasters[index]!.nextAtMs))) throw new Error('nextAtMs is not a number')
  }

  #send(from: number, to: readonly MemberId[], message: BroadcastMessage): void {
    if (this.sent.length >= SENDS_MAX) throw new Error(`more than ${SENDS_MAX} messages were sent by ${this.now} ms`)
    const self = this.views[from]!
    if (to.includes(self.self.id)) throw new Error('a member sent a message to itself')
    if (new Set(to).size < to.length) throw new Error('a message lists the same receiver twice')
    const receivers = to.map(id => this.#index.get(id))
    if (receivers.includes(undefined)) throw new Error('a message was sent to a non-member')
    const { position } = message
    if (position.epoch !== self.position.epoch || position.configurationId !== self.position.configurationId)
      throw new Error('a message carries the position of another configuration')
    if (this.#index.get(message.sender.id) === undefined) throw new Error('a message names a non-member as its sender')
    // A receiver would drop an invalid message.
    validateMessage(message)
    this.sent.push({ from, to: [...to], message, atMs: this.now })
    this.#freeze('sent', message)
    const bytes = encodeMessage(message)
    const facts = parseFacts(received(bytes))
    for (const receiver of receivers)
      for (const delayMs of this.link(from, receiver!)) this.#deliver(from, receiver!, bytes, facts, delayMs)
  }

  #deliver(from: number, to: number, bytes: Uint8Array, facts: readonly Fact[], delayMs: number): void {
    this.#events.add(this.now + delayMs, undefined, () => {
      const message = received(bytes)
      const via = this.views[from]!.self.id
      this.#learn(to, facts)
      this.delivered.push({ to, via, bytes })
      this.relay(to, via, message)
    })
  }

  #learn(to: number, facts: readonly Fact[]): void {
    const known = this.known[to]!
    for (const { text, record } of facts) if (record === undefined || known.has(`record ${record}`)) known.add(text)
  }
}
