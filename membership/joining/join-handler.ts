/**
 * Handles the requests that a member receives from joiners and restarted processes.
 *
 * Normally joiners are admitted through their observers (`admission.ts`; Suresh et al., ATC '18, section 4.1). Two
 * cases are not in the paper: a sole member holds joiners at the formation gate (rule M8, `formation-gate.ts`), and a
 * restarted process may still vote as its former member (rule M4).
 *
 * Pure: time is an argument.
 */
import { REFUSAL_PHRASES } from '../base/refusal-phrases.ts'
import { Admission } from './admission.ts'
import { BlockedJoins } from './blocked-joins.ts'
import { isAbsentVoter, isVoter, type Cut, type Member, type MemberId } from '../model/configuration.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { FormationGate } from './formation-gate.ts'
import { JoinRelay, type JoinRelayCallbacks } from './join-relay.ts'
import {
  clusterOf,
  type ConfigurationSnapshot,
  type JoinAsk,
  type ProbeReply,
  type RelayedJoin,
  type Returned
} from '../protocol/messages.ts'
import { NOWHERE, type Position } from '../model/position.ts'
import type { ResolvedOptions } from '../model/options.ts'
import type { Standing } from '../model/standing.ts'
import { SuccessorGuard, type SuccessorGuardComponents } from '../restart/successor-guard.ts'
import { epochNotice } from '../restart/announcer.ts'
import { Successors } from '../restart/successors.ts'
import type { View } from '../model/view.ts'
import { RETURNED_MAX } from '../protocol/fields.ts'

/** How many probe timeouts a predecessor may stay silent before its successor is accepted (rule M20). */
const SILENT_TIMEOUTS = 2

export interface JoinHandlerCallbacks extends Omit<JoinRelayCallbacks, 'verify'> {
  /** Reports a joiner that has responded at its advertised address. */
  reportJoin(joiner: Member): void
  /** Retransmits this member's report of the joiner, if there is one. */
  repeatJoin(joiner: Member): void
  /** Proposes the stable cut immediately. Returns false if there is none. */
  proposeNow(): boolean
  /** The fold's reason to refuse a joiner, if any. */
  objection(joiner: Member): string | undefined
  /** The current configuration, encoded. */
  snapshot(): ConfigurationSnapshot
  /** Passes a probe response, or equivalent evidence, to the monitor. */
  heard(reply: ProbeReply): void
  /** Sets the fallback cut for a recovery that finds no votes. */
  offer(cut: Cut): void
  standingOf(id: MemberId): Standing
}

export class JoinHandler {
  readonly admission: Admission
  readonly guard: SuccessorGuard
  readonly blocked: BlockedJoins
  readonly relay: JoinRelay
  readonly #options: ResolvedOptions
  readonly #out: Mailbox
  readonly #callbacks: JoinHandlerCallbacks
  #view!: View
  /** Set while this member is alone in its configuration. */
  #gate: FormationGate | undefined
  /** Restarted processes that still vote as their former members (rule M4). */
  #successors!: Successors
  #now = 0

  constructor(components: SuccessorGuardComponents, callbacks: JoinHandlerCallbacks) {
    const { options, out } = components
    this.guard = new SuccessorGuard(components, {
      silenceMs: SILENT_TIMEOUTS * options.probeTimeoutMs,
      standingOf: id => callbacks.standingOf(id)
    })
    this.#options = options
    this.#out = out
    this.#callbacks = callbacks
    this.admission = new Admission(options, out, {
      reachable: joiner => {
        callbacks.reportJoin(joiner)
        this.relay.reached(joiner.id)
      },
      objection: joiner => callbacks.objection(joiner),
      snapshot: () => callbacks.snapshot()
    })
    this.blocked = new BlockedJoins(options, out, joiner => callbacks.missingReports(joiner))
    this.relay = new JoinRelay(options, out, {
      ...callbacks,
      verify: joiner => {
        this.admission.consider(this.#now, joiner)
      }
    })
  }

  /** Which process acts for each member of this configuration, and at which address. */
  get successors(): Successors {
    return this.#successors
  }

  /** Enters a new configuration. */
  enter(now: number, view: View): void {
    const first = (this.#view as View | undefined) === undefined
    this.#now = now
    this.#view = view
    this.#successors = new Successors(view.configuration)
    this.guard.enter(view.configuration, this.#successors)
    this.#gate = view.size === 1 ? (this.#gate ?? this.#openGate(first)) : undefined
    this.#gate?.stay()
    this.blocked.enter(view)
    this.relay.enter(view)
    this.admission.enter(now, view)
  }

  advance(now: number): void {
    this.#now = now
    this.admission.advance(now)
    this.#gate?.advance(now)
  }

  /** The number of joiners that wait at the formation gate. */
  get heldCount(): number {
    return this.#gate?.size ?? 0
  }

  get nextAtMs(): number {
    return Math.min(this.guard.nextAtMs, this.admission.nextAtMs, this.#gate?.nextAtMs ?? Infinity)
  }

  /**
   * Responds to a join request in either phase.
   * @param isolated whether this member currently cannot reach a majority
   */
  asked(now: number, peer: Peer, ask: JoinAsk, believed: Position | undefined, isolated: boolean): void {
    this.#now = now
    this.#out.counters.joinRequests++
    // The joiner was admitted and removed without noticing. The configuration shows that it must vote under a new ID.
    if (isAbsentVoter(this.#view.configuration, ask.member.id)) return this.#out.reply(peer, this.#callbacks.snapshot())
    const refusal = this.admission.refusal(ask, believed)
    if (refusal !== undefined) return this.#out.reply(peer, refusal)
    if (ask.founding) return this.#answer(now, peer, ask, believed, isolated)
    this.guard.screen(now, peer, ask, atMs => this.#answer(atMs, peer, ask, believed, isolated))
  }

  #answer(now: number, peer: Peer, ask: JoinAsk, believed: Position | undefined, isolated: boolean): void {
    const { counters } = this.#out
    if (this.#gate === undefined) {
      this.admission.answer(now, peer, ask, believed)
      const isObserver = believed?.configurationId === this.#view.position.configurationId
      if (isObserver && this.blocked.asked(now, peer, ask.member)) this.relay.forward(ask)
    } else {
      const held = ask.founding || this.#gate.hold(now, ask.member)
      const { clusterId } = this.#view.position
      if (held) {
        this.#out.reply(peer, { kind: 'join-held', clusterId, held: this.#gate.size, expected: this.#gate.expected })
      } else {
        counters.joinsRefused.full++
        this.#out.reply(peer, {
          kind: 'join-refused',
          cluster: clusterOf(this.#view.configuration),
          retry: true,
          spent: false,
          reason: 'too many processes are waiting to join'
        })
      }
    }
    // The joiner may have crashed before persisting this configuration, and the next decision may need its vote (rule
    // M4).
    if (isolated && this.#successors.formerOf(ask.member) !== undefined && !this.#successors.has(ask.member))
      this.#out.reply(peer, this.#callbacks.snapshot())
  }

  /** Checks a relayed request like a direct one. This member reports the joiner if it can reach it (rule M22). */
  relayed(now: number, peer: Peer, { ask, position }: RelayedJoin): void {
    const refusal = this.admission.refusal(ask, position)
    if (refusal !== undefined) return this.#out.reply(peer, refusal)
    this.guard.screen(now, peer, ask, atMs => {
      this.#callbacks.repeatJoin(ask.member)
      if (this.admission.probesInVain(ask.member.id)) this.relay.consent(peer, ask.member)
      else this.admission.consider(atMs, ask.member)
    })
  }

  /** Handles a probe response from a non-member. */
  replied(now: number, reply: ProbeReply): void {
    this.#now = now
    if (reply.position.epoch !== 0 && reply.position.clusterId !== this.#view.position.clusterId) {
      // The joiner has joined another cluster, so treat it as silent.
    } else if (this.#gate !== undefined) {
      this.#gate.replied(now, reply)
    } else {
      this.admission.replied(reply)
    }
  }

  /** Handles the announcement of a restarted member. */
  returned(now: number, peer: Peer, message: Returned): void {
    const { epoch, sender, position } = this.#view
    const ahead = message.position.epoch - epoch
    if (ahead === 0) this.guard.screen(now, peer, message, () => this.#succeed(peer, message))
    else if (ahead < 0)
      this.#out.reply(peer, message.brief ? epochNotice(sender, position) : this.#callbacks.snapshot())
  }

  /**
   * Lets a restarted process vote for its former member from now on. If a recovery finds no votes, it decides the cut
   * that replaces the former member.
   */
  #succeed(peer: Peer, { sender, member, brief }: Returned): void {
    const view = this.#view
    const added = this.#successors.add(member)
    if (added === 'refused') {
      this.#out.counters.joinsRefused.incarnation++
      const reason = `store ${member.storeId} is not a member of epoch ${view.epoch}, or has already been started with incarnation ${member.incarnation} or higher: its directory ${REFUSAL_PHRASES.copiedDirectory}`
      return this.#out.reply(peer, {
        kind: 'join-refused',
        cluster: clusterOf(view.configuration),
        reason,
        retry: false,
        spent: true,
        member: member.id
      })
    }
    // Equivalent to a probe response from a later process of the same store (rule M10).
    const { clusterName } = view.configuration
    this.#callbacks.heard({
      kind: 'probe-reply',
      sender,
      position: NOWHERE,
      member,
      clusterName,
      to: this.#successors.formerOf(member)!.id,
      sequence: 0
    })
    if (added === 'new') {
      const back = this.#successors.returnedSince(-Infinity)
      // If a voter has returned as an agent, leave the cut to the restarted processes, which know which voters remain
      // (`restart/restart.ts`).
      const keepsVotes = [...back.values()].every(
        member => isVoter(member) || !isVoter(this.#successors.formerOf(member)!)
      )
      const cut = keepsVotes ? this.#successors.replacement(back, () => false) : undefined
      if (cut !== undefined) this.#callbacks.offer(cut)
    }
    const others = (brief ? [] : [...this.#successors.returnedSince(-Infinity).values()])
      .filter(({ id }) => id !== member.id)
      .slice(-RETURNED_MAX)
    this.#out.reply(peer, { kind: 'present', sender: view.sender, position: view.position, others })
  }

  /**
   * `expect` applies only to a newly bootstrapped cluster. The last survivor of a cluster admits joiners as they
   * arrive.
   */
  #openGate(first: boolean): FormationGate {
    const { expect, expectDeadlineMs } = this.#options
    const expected = first && expect !== undefined && expect > 1 ? expect - 1 : undefined
    return new FormationGate(expected, this.#now + expectDeadlineMs, this.#options, {
      probe: (joiner, sequence) => {
        this.admission.probe(joiner, sequence)
      },
      admit: joiners => {
        for (const joiner of joiners) this.#callbacks.reportJoin(joiner)
        return this.#callbacks.proposeNow()
      }
    })
  }
}
