/**
 * Decides whether a newcomer may succeed the process that currently acts for its store (rule M20).
 *
 * A higher incarnation does not prove that the predecessor is gone, because a copy of its disk has one too. So a
 * newcomer at another address is held while the predecessor is probed, and is refused if a process of its store
 * responds there. It is accepted immediately if this process has already lost the predecessor, and otherwise when the
 * connection is refused, when another store responds, or when the predecessor stays silent. A newcomer whose disk was
 * rolled back is always refused. Consensus messages count only if they come from the accepted process.
 *
 * Both members and restarted processes use this guard. The newcomer also checks for itself (`copy-guard.ts`), but may
 * be unable to reach its original.
 *
 * Pure: time is an argument.
 */
import { rolledBackReason, runningTwinReason } from '../base/refusal-phrases.ts'
import type { Address, LinkEvent } from '../environment/environment.ts'
import type { Configuration, Member, MemberId } from '../model/configuration.ts'
import type { ProcessIdentity } from '../model/process-identity.ts'
import type { Standing } from '../model/standing.ts'
import type { StartMark } from '../model/start-marks.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import {
  clusterOf,
  type ConsensusEnvelope,
  type JoinAsk,
  type ProbeReply,
  type Returned
} from '../protocol/messages.ts'
import { isFromTwin, probeAddress, PROBES_PER_TIMEOUT, SUCCESSOR_GUARD_SEQUENCE } from './store-probe.ts'
import type { Successors } from './successors.ts'

/** Maximum number of held newcomers, and of remembered refused connections. Newcomers repeat their messages. */
const HELD_MAX = 4096

export interface SuccessorGuardComponents extends Pick<ProcessIdentity<unknown>, 'self' | 'options' | 'marks'> {
  readonly out: Mailbox
}

export interface SuccessorGuardOptions {
  /** How long a predecessor without a stand-in may stay silent. */
  readonly silenceMs: number
  readonly standingOf: (id: MemberId) => Standing
  /** Stops this process, which has met its original. Absent for a member. */
  readonly yieldTo?: (original: Member) => void
}

type Handler = (now: number) => void

interface HeldNewcomer {
  readonly member: Member
  readonly predecessor: Member
  /** Only a response to a probe that was sent after the newcomer's message proves that both processes run. */
  readonly sequence: number
  readonly deadlineMs: number
  nextProbeMs: number
  peer: Peer
  /** Handles the newcomer's latest message of each kind. */
  readonly handlers: Map<string, Handler>
}

export class SuccessorGuard {
  readonly #components: SuccessorGuardComponents
  readonly #options: SuccessorGuardOptions
  #configuration!: Configuration
  #successors!: Successors
  /** The accepted successors, by the former member's ID. */
  readonly #accepted = new Map<MemberId, Member>()
  /** By the newcomer's ID. Invariant: size <= HELD_MAX. */
  readonly #held = new Map<MemberId, HeldNewcomer>()
  /** Addresses that refused the latest connection in this configuration. Invariant: size <= HELD_MAX. */
  readonly #refused = new Set<Address>()
  #sequence = SUCCESSOR_GUARD_SEQUENCE

  constructor(components: SuccessorGuardComponents, options: SuccessorGuardOptions) {
    this.#components = components
    this.#options = options
  }

  /** Enters a new configuration. */
  enter(configuration: Configuration, successors: Successors): void {
    this.#configuration = configuration
    this.#successors = successors
    this.#accepted.clear()
    this.#held.clear()
    this.#refused.clear()
  }

  /** Calls `handle` once the sender of the message is accepted, which may be immediately or never. */
  screen(now: number, peer: Peer, { kind, member, mark }: Returned | JoinAsk, handle: Handler): void {
    const { self } = this.#components
    if (member.storeId === self.storeId && member.id !== self.id) return this.#meetTwin(peer, member)
    if (this.#isRolledBack(member, mark)) return this.#refuse(peer, member, rolledBackReason(self.address))
    const former = this.#successors.formerOf(member)
    if (former === undefined) return handle(now)
    const predecessor = this.#accepted.get(former.id) ?? former
    if (this.#isGone(predecessor, member)) return this.#accept(now, member, [handle])
    const held = this.#held.get(member.id) ?? this.#hold(now, peer, member, predecessor)
    if (held === undefined) return
    held.peer = peer
    // A join takes effect only with the predecessor's removal (rule M3), so only its observers need to delay it.
    if (kind === 'join-ask' && this.#options.standingOf(predecessor.id) === 'unknown') handle(now)
    else held.handlers.set(kind, handle)
  }

  /**
   * Called when a member itself responds. If a newcomer at another address was accepted for it, that was a copy, and the
   * member counts again. Returns true in that case.
   */
  reinstate({ id, address }: Member): boolean {
    if ((this.#accepted.get(id)?.address ?? address) === address) return false
    this.#accepted.delete(id)
    this.#successors.forget(id)
    return true
  }

  /** False for a consensus message from a process that is not accepted as the voter that it claims to be. */
  counts({ sender, mark }: ConsensusEnvelope): boolean {
    const voter = this.#accepted.get(sender.id) ?? this.#successors.former(sender.id)
    return voter === undefined || (voter.address === sender.address && !this.#isRolledBack(voter, mark))
  }

  /** True while this newcomer waits for the check of its predecessor. */
  holds({ id }: Member): boolean {
    return this.#held.has(id)
  }

  /** True if a process other than this newcomer has been accepted for its store, or is this process. */
  hasRival(member: Member): boolean {
    const former = this.#successors.formerOf(member)
    const accepted = former === undefined ? undefined : this.#accepted.get(former.id)
    return member.storeId === this.#components.self.storeId || (accepted !== undefined && accepted.id !== member.id)
  }

  /** Handles any probe response. */
  replied(now: number, reply: ProbeReply): void {
    if (reply.sequence <= SUCCESSOR_GUARD_SEQUENCE || reply.to !== this.#components.self.id) return
    const held = [...this.#held.values()].find(({ sequence }) => sequence === reply.sequence)
    if (held === undefined) return
    if (!isFromTwin(reply, held.member, this.#configuration)) return this.#release(now, held)
    this.#held.delete(held.member.id)
    this.#refuse(held.peer, held.member, runningTwinReason(reply.member))
  }

  link(now: number, { kind, address }: LinkEvent): void {
    if (kind !== 'refused') return void this.#refused.delete(address)
    if (this.#refused.size < HELD_MAX) this.#refused.add(address)
    for (const held of [...this.#held.values()]) if (held.predecessor.address === address) this.#release(now, held)
  }

  advance(now: number): void {
    const { self, options, out } = this.#components
    for (const held of this.#held.values()) {
      if (now < held.nextProbeMs) continue
      const standing = this.#options.standingOf(held.predecessor.id)
      if (standing === 'lost' || (standing !== 'shielded' && now >= held.deadlineMs)) {
        this.#release(now, held)
        continue
      }
      probeAddress(out, self, held.predecessor.address, held.sequence)
      held.nextProbeMs = now + options.probeTimeoutMs / PROBES_PER_TIMEOUT
    }
  }

  get nextAtMs(): number {
    let next = Infinity
    for (const { nextProbeMs } of this.#held.values()) next = Math.min(next, nextProbeMs)
    return next
  }

  /** Of two restarted processes of one store, the one at the address in the configuration is the original. */
  #meetTwin(peer: Peer, twin: Member): void {
    const { self } = this.#components
    const isOriginal = twin.address !== self.address && this.#successors.formerOf(self)?.address === twin.address
    if (isOriginal && this.#options.yieldTo !== undefined) this.#options.yieldTo(twin)
    else this.#refuse(peer, twin, runningTwinReason(self))
  }

  /** Whether the predecessor is known to be gone. An address leads to only one process. */
  #isGone({ id, address }: Member, newcomer: Member): boolean {
    return (
      address === newcomer.address ||
      address === this.#components.self.address ||
      this.#refused.has(address) ||
      this.#options.standingOf(id) === 'lost'
    )
  }

  #isRolledBack({ storeId }: Member, mark: StartMark | undefined): boolean {
    const recovery = this.#configuration.recovery?.epoch ?? 0
    return mark !== undefined && this.#components.marks?.isRolledBack(storeId, mark, recovery) === true
  }

  #hold(now: number, peer: Peer, member: Member, predecessor: Member): HeldNewcomer | undefined {
    if (this.#held.size >= HELD_MAX) return undefined
    const held: HeldNewcomer = {
      member,
      predecessor,
      sequence: ++this.#sequence,
      deadlineMs: now + this.#options.silenceMs,
      nextProbeMs: now,
      peer,
      handlers: new Map()
    }
    this.#held.set(member.id, held)
    return held
  }

  /** Accepts a held newcomer. If another has been accepted meanwhile, its next message is checked against that one. */
  #release(now: number, { member, predecessor, handlers }: HeldNewcomer): void {
    this.#held.delete(member.id)
    const former = this.#successors.formerOf(member)!
    if ((this.#accepted.get(former.id) ?? former).id === predecessor.id) this.#accept(now, member, handlers.values())
  }

  #accept(now: number, member: Member, handlers: Iterable<Handler>): void {
    const former = this.#successors.formerOf(member)!
    if (member.incarnation > (this.#accepted.get(former.id) ?? former).incarnation)
      this.#accepted.set(former.id, member)
    for (const handle of handlers) handle(now)
  }

  #refuse(peer: Peer, newcomer: Member, reason: string): void {
    const { out } = this.#components
    out.counters.joinsRefused.incarnation++
    out.reply(peer, {
      kind: 'join-refused',
      cluster: clusterOf(this.#configuration),
      reason,
      retry: false,
      spent: false,
      member: newcomer.id
    })
  }
}
