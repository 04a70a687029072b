/**
 * Lets a process join although one member cannot reach it (rule M22).
 *
 * That member is not skipped. The voters relay the joiner's request to it, and it either refuses the joiner, as it
 * would a direct request, or consents. A consent is not an alert: a voter that receives one proposes a cut with only
 * that joiner. So no configuration gains two such joiners at once, and a member need not remember its consents.
 *
 * Invariant: a relayed join gives the joiner and that member one unreachable subject each, and they had none before.
 * That is below L at every size, so it still removes neither of them after the cluster has shrunk.
 *
 * Pure: time is an argument.
 */
import type { Member, MemberId } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import type { JoinAsk, JoinConsent, JoinRefused } from '../protocol/messages.ts'
import { PENDING_JOINS_MAX } from './admission.ts'

export interface JoinRelayCallbacks {
  /** Whether the fold allows this rule, because every member knows its messages. */
  relaysJoins(): boolean
  /** See `CutDetector.missingReports`. */
  missingReports(joiner: Member): readonly MemberId[] | undefined
  /** Whether all of this member's subjects currently respond to it. */
  reachesAll(): boolean
  /** Probes the joiner. `JoinRelay.reached` follows if it responds. */
  verify(joiner: Member): void
  /** Proposes a cut that only admits the joiner, unless another cut is on its way. */
  proposeAlone(joiner: Member): void
}

interface RelayedRequest {
  readonly joiner: Member
  /** The member that has consented since the request was last relayed. */
  consenter?: MemberId
}

export class JoinRelay {
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  readonly #callbacks: JoinRelayCallbacks
  #view!: View
  /** By the joiner's ID, in the order of the latest requests. Invariant: size <= PENDING_JOINS_MAX. */
  readonly #relayed = new Map<MemberId, RelayedRequest>()

  constructor(tuning: MembershipTuning, out: Mailbox, callbacks: JoinRelayCallbacks) {
    this.#tuning = tuning
    this.#out = out
    this.#callbacks = callbacks
  }

  enter(view: View): void {
    this.#view = view
    this.#relayed.clear()
  }

  /** Relays the request of an overdue joiner, if it lacks only one member's report. */
  forward(ask: JoinAsk): void {
    const { member: joiner } = ask
    const blocker = this.#soleBlocker(joiner)
    if (blocker === undefined) return
    this.#relayed.delete(joiner.id)
    if (this.#relayed.size >= PENDING_JOINS_MAX) this.#relayed.delete(this.#relayed.keys().next().value!)
    this.#relayed.set(joiner.id, { joiner })
    const { sender, position } = this.#view
    this.#out.send(blocker.address, { kind: 'join-relay', ask, position, sender })
  }

  /** Consents to a joiner that this member has accepted but cannot reach, unless it has another broken link. */
  consent(peer: Peer, joiner: Member): void {
    const { sender, position } = this.#view
    if (this.#callbacks.reachesAll())
      this.#out.reply(peer, { kind: 'join-consent', member: joiner.id, position, sender })
  }

  /** Handles a consent that was given in this configuration. */
  consented({ sender, member }: JoinConsent): void {
    const relayed = this.#relayed.get(member)
    if (relayed === undefined) return
    relayed.consenter = sender.id
    // The consent may be late, and the joiner dead.
    this.#callbacks.verify(relayed.joiner)
  }

  /** Passes the refusal of a relayed request on to the joiner. */
  refused(refusal: JoinRefused): void {
    const relayed = refusal.member === undefined ? undefined : this.#relayed.get(refusal.member)
    if (relayed === undefined) return
    this.#relayed.delete(relayed.joiner.id)
    this.#out.send(relayed.joiner.address, refusal)
  }

  /** Called when a joiner has responded to this member's probe. */
  reached(id: MemberId): void {
    const { joiner, consenter } = this.#relayed.get(id) ?? {}
    if (consenter !== undefined && this.#soleBlocker(joiner!)?.id === consenter) this.#callbacks.proposeAlone(joiner!)
  }

  /** The only member that has not reported the joiner, if its consent may stand in for its report. */
  #soleBlocker(joiner: Member): Member | undefined {
    const view = this.#view
    // In a larger cluster, the joiner's observers are only a sample of the members.
    if (view.size > this.#tuning.ringCount || !view.votes || !this.#callbacks.relaysJoins()) return undefined
    // The predecessor must be removed first (rule M3).
    if (view.memberAt(joiner.address) !== undefined || view.holderOf(joiner.storeId) !== undefined) return undefined
    const missing = this.#callbacks.missingReports(joiner)
    return missing?.length === 1 && missing[0] !== view.self.id ? view.member(missing[0]!) : undefined
  }
}
