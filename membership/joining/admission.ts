/**
 * The member's side of a join: validates, probes and reports joiners.
 *
 * Suresh et al. (ATC '18), section 4.1. In phase 1 a joiner learns its future observers, and in phase 2 it contacts
 * them. An observer reports a joiner only after the joiner has responded to a probe at its advertised address (rule
 * M6). Joiners that are still undecided at a view change carry over to the next configuration (M7). An incompatible
 * joiner is refused with a reason (M3, R3).
 *
 * When many processes join a few members at once, as when a cluster forms, the members send the configuration to only
 * some of the joiners (rule M11). Each new member offers it to its subjects, and a joiner fetches it from one of the
 * members that offer it. So each process sends at most about K configurations, and because the overlay is an expander
 * graph, a few hops reach every joiner. A joiner that gets no offer repeats its request, and any member that probes it
 * offers it the configuration (M8).
 *
 * Pure: time is an argument.
 */
import { settingsMismatch, type Cut, type Member, type MemberId } from '../model/configuration.ts'
import type { JoinRefusalReason } from '../protocol/counters.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { hash32 } from '../model/hash.ts'
import {
  clusterOf,
  type ConfigurationSnapshot,
  type JoinAsk,
  type JoinRefused,
  type ProbeReply
} from '../protocol/messages.ts'
import { ProbeRound } from '../protocol/probe-round.ts'
import type { Position } from '../model/position.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import { REFUSAL_PHRASES } from '../base/refusal-phrases.ts'
import { WIRE_VERSIONS } from '../base/versions.ts'

/** Maximum number of joiners that one member tracks at a time. Additional joiners are asked to retry. */
export const PENDING_JOINS_MAX = 4096
/** A member pushes the configuration to this many admitted joiners regardless of its size. */
export const SERVED_MIN = 16
/** Beyond `SERVED_MIN` joiners, a member stops pushing the configuration once it has sent this many bytes. */
const SERVED_BYTES = 16 * 1024 * 1024
/** Number of unanswered probes after which a joiner counts as unreachable. */
const PROBES_MAX = 5
/** Number of probes by which the first has timed out. */
const PROBES_IN_VAIN = 4

interface PendingJoin {
  readonly joiner: Member
  /** The connection of its request. Undefined if the joiner is known only from alerts. */
  peer: Peer | undefined
  readonly round: ProbeRound
}

/** Why a joiner is refused: the metric label, and the message for the joiner. */
type RefusalCause = readonly [why: JoinRefusalReason, reason: string]

export interface AdmissionCallbacks {
  /** Reports a joiner that has responded at its advertised address. */
  reachable(joiner: Member): void
  /** The fold's reason to refuse a joiner, if any. */
  objection(joiner: Member): string | undefined
  /** The current configuration, encoded. */
  snapshot(): ConfigurationSnapshot
}

export class Admission {
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  readonly #callbacks: AdmissionCallbacks
  #view!: View
  /** Joiners that this member would observe and has not yet reported. Invariant: size <= PENDING_JOINS_MAX. */
  #pending = new Map<MemberId, PendingJoin>()
  /** All known undecided joiners, which carry over to the next configuration. Invariant: size <= PENDING_JOINS_MAX. */
  #known = new Map<MemberId, Member>()
  /** The sequence number of the latest round of probes. */
  #rounds = 0

  constructor(tuning: MembershipTuning, out: Mailbox, callbacks: AdmissionCallbacks) {
    this.#tuning = tuning
    this.#out = out
    this.#callbacks = callbacks
  }

  /** Enters a new configuration, in which undecided joiners have new observers (rule M7). */
  enter(now: number, view: View): void {
    const first = (this.#view as View | undefined) === undefined
    const known = [...this.#known.values()]
    const peers = new Map([...this.#pending].map(([id, pending]) => [id, pending.peer]))
    this.#view = view
    this.#pending = new Map()
    this.#known = new Map()
    // The fold may now object to a joiner, which learns the reason when it retries.
    for (const joiner of known)
      if (this.#callbacks.objection(joiner) === undefined) this.consider(now, joiner, peers.get(joiner.id))
    if (first) this.#offer(view)
  }

  /**
   * Offers this member's first configuration to its subjects, which may have joined in the same cut and not have it
   * yet.
   */
  #offer(view: View): void {
    const { position, subjects } = view
    for (const id of subjects)
      this.#out.send(view.member(id)!.address, { kind: 'admitted', position, member: id, offer: true })
  }

  /**
   * Responds to a join request, in either phase, that `refusal` has let through.
   * @param believed the configuration in which the joiner expects this member to be its observer. Undefined in phase 1.
   */
  answer(now: number, peer: Peer, ask: JoinAsk, believed?: Position): void {
    const joiner = ask.member
    if (this.#view.member(joiner.id) !== undefined) {
      // A request of phase 2 goes to all observers, so they only offer the configuration.
      const offer = { kind: 'admitted', position: this.#view.position, member: joiner.id, offer: true } as const
      this.#out.reply(peer, believed === undefined ? this.#callbacks.snapshot() : offer)
      return
    }
    if (this.#known.size >= PENDING_JOINS_MAX && !this.#known.has(joiner.id)) {
      this.#out.counters.joinsRefused.full++
      this.#out.reply(peer, {
        kind: 'join-refused',
        cluster: clusterOf(this.#view.configuration),
        retry: true,
        spent: false,
        reason: `${PENDING_JOINS_MAX} processes are already joining`
      })
      return
    }
    // A joiner that contacted the right observers just waits for the decision. Any other joiner needs the current
    // observers.
    if (believed?.configurationId !== this.#view.position.configurationId) {
      const observers = this.#view.overlay.observersOfJoiner(joiner.id).map(id => this.#view.member(id)!.address)
      this.#out.reply(peer, { kind: 'join-observers', position: this.#view.position, observers })
    }
    if (!ask.founding) this.consider(now, joiner, peer)
  }

  /**
   * Returns and counts a refusal if the joiner cannot be admitted.
   * @param believed see `answer`
   */
  refusal(ask: JoinAsk, believed?: Position): JoinRefused | undefined {
    const mismatch = this.#mismatch(ask, believed)
    const [why, reason] = mismatch ?? this.#identityConflict(ask) ?? []
    if (why === undefined || reason === undefined) return undefined
    this.#out.counters.joinsRefused[why]++
    return {
      kind: 'join-refused',
      cluster: clusterOf(this.#view.configuration),
      reason,
      retry: false,
      spent: mismatch === undefined,
      ...(mismatch === undefined && { member: ask.member.id })
    }
  }

  /** Permanent reasons for refusal: a different cluster, protocol version or setting. */
  #mismatch(ask: JoinAsk, believed: Position | undefined): RefusalCause | undefined {
    const { configuration } = this.#view
    if (ask.protocol !== WIRE_VERSIONS.membership)
      return ['protocol', `this cluster speaks protocol ${WIRE_VERSIONS.membership}, the joiner ${ask.protocol}`]
    if (ask.clusterName !== configuration.clusterName)
      return ['cluster', `this cluster is named ${configuration.clusterName}, not ${ask.clusterName}`]
    if (!ask.founding && ask.clusterId !== '' && ask.clusterId !== configuration.clusterId) {
      return ['cluster', `this cluster has the id ${configuration.clusterId}, the joiner belongs to ${ask.clusterId}`]
    }
    if (believed !== undefined && believed.clusterId !== configuration.clusterId) {
      return [
        'cluster',
        `this cluster has the id ${configuration.clusterId}, the joiner is looking for an observer in ${believed.clusterId}`
      ]
    }
    const mismatch = settingsMismatch(configuration.settings, ask.settings)
    return mismatch === undefined ? undefined : ['settings', mismatch]
  }

  /** Reasons for refusal that a new member ID and a higher incarnation would resolve. */
  #identityConflict(ask: JoinAsk): RefusalCause | undefined {
    const holder = this.#view.holderOf(ask.member.storeId)
    if (holder !== undefined && holder.id !== ask.member.id && ask.member.incarnation <= holder.incarnation) {
      const both = `incarnation ${holder.incarnation}; the joiner has ${ask.member.incarnation}`
      return [
        'incarnation',
        `store ${holder.storeId} is already a member, with ${both}, so its directory ${REFUSAL_PHRASES.copiedDirectory}`
      ]
    }
    // An existing member may retry because the response was lost. The fold's objections apply only to new members.
    if (ask.founding || this.#view.member(ask.member.id) !== undefined) return undefined
    const objection = this.#callbacks.objection(ask.member)
    return objection === undefined ? undefined : ['fold', objection]
  }

  /** Remembers a joiner. If this member would observe it, probes it and reports it once it responds. */
  consider(now: number, joiner: Member, peer?: Peer): void {
    if (this.#view.member(joiner.id) !== undefined) return
    if (this.#known.size < PENDING_JOINS_MAX) this.#known.set(joiner.id, joiner)
    if (!this.#known.has(joiner.id) || !this.#view.observesJoiner(joiner.id)) return
    const pending = this.#pending.get(joiner.id)
    if (pending === undefined) {
      const round = new ProbeRound(now, [joiner], {
        sequence: ++this.#rounds,
        probeTimeoutMs: this.#tuning.probeTimeoutMs,
        doubles: true,
        send: (to, sequence) => {
          this.probe(to, sequence)
        }
      })
      this.#pending.set(joiner.id, { joiner, peer, round })
    } else if (peer !== undefined) pending.peer = peer
  }

  /** Whether this member is probing a joiner, which has left several probes unanswered. */
  probesInVain(joiner: MemberId): boolean {
    return (this.#pending.get(joiner)?.round.probes ?? 0) >= PROBES_IN_VAIN
  }

  /** Remembers a joiner named in an alert, because this member may observe it in the next configuration. */
  remember(joiner: Member): void {
    if (this.#known.size < PENDING_JOINS_MAX && this.#view.member(joiner.id) === undefined)
      this.#known.set(joiner.id, joiner)
  }

  replied(reply: ProbeReply): void {
    const pending = this.#pending.get(reply.to)
    const answer = pending?.round.replied(reply)
    if (answer === undefined) return
    this.#pending.delete(reply.to)
    if (answer === 'present') this.#callbacks.reachable(pending!.joiner)
    else this.#known.delete(reply.to)
  }

  advance(now: number): void {
    for (const [id, { joiner, peer, round }] of this.#pending) {
      if (now < round.nextAtMs) continue
      if (round.probes < PROBES_MAX) {
        round.advance(now)
        continue
      }
      this.#pending.delete(id)
      this.#known.delete(id)
      if (peer === undefined) continue
      this.#out.counters.joinsRefused.unreachable++
      const reason = `joiner ${id} does not respond at its advertised address ${joiner.address}`
      this.#out.reply(peer, {
        kind: 'join-refused',
        cluster: clusterOf(this.#view.configuration),
        retry: true,
        spent: false,
        reason
      })
    }
  }

  get nextAtMs(): number {
    let next = Infinity
    for (const { round } of this.#pending.values()) next = Math.min(next, round.nextAtMs)
    return next
  }

  probe(joiner: Member, sequence: number): void {
    const { sender, position } = this.#view
    this.#out.send(joiner.address, { kind: 'probe', sender, position, to: joiner.id, sequence })
  }

  /**
   * Notifies the joiners admitted by a cut. One observer per joiner sends the configuration, and the others send only
   * `admitted`. An observer that has used up its budget also sends only `admitted`, and the joiner then fetches the
   * configuration from another new member.
   * @param before the configuration that decided the cut. The callback `snapshot()` already returns `after`.
   */
  notifyAdmitted(before: View, after: View, cut: Cut): void {
    let served = 0
    let servedBytes = 0
    for (const joiner of cut.joins) {
      const observers = before.overlay.observersOfJoiner(joiner.id).filter(id => after.member(id) !== undefined)
      if (!observers.includes(before.self.id)) continue
      const server = observers[hash32(joiner.id, 1n) % observers.length]
      if (server === before.self.id && (served < SERVED_MIN || servedBytes < SERVED_BYTES)) {
        const snapshot = this.#callbacks.snapshot()
        served++
        servedBytes += snapshot.configuration.length + snapshot.state.length
        this.#out.send(joiner.address, snapshot)
        continue
      }
      this.#out.send(joiner.address, { kind: 'admitted', position: after.position, member: joiner.id, offer: false })
    }
  }
}
