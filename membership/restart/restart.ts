/**
 * Recovers a cluster that lost its majority, using the state that its processes persisted.
 *
 * Rule M4; the paper (Suresh et al., ATC '18) does not cover restarts. The disk holds the last installed configuration
 * and this process's acceptor record for it. Both were durable before any other process saw them. While the restarted
 * process tries to join as usual, it also does the following:
 *
 * 1. It takes part in consensus as its *former member*, the member of that configuration with the same store ID
 *    (`former-member.ts`). So no vote, promise or acceptance is forgotten, and no ballot is reused.
 * 2. It sends `returned` to the members' addresses and its seeds (`announcer.ts`). A live member of the same
 *    configuration responds with `present`, and another restarted process with `returned`. A process in a later
 *    configuration sends it on request, and the latest wins. This is safe: the configuration was decided, because
 *    decisions are durable before they are revealed, and this process cannot have voted in it, because it would have
 *    persisted it first. So the process persists it now and acts for its former member there.
 * 3. If the live voters form a majority only together with the restarted processes, the restarted processes wait for
 *    all members or for a deadline (`quorum.ts`), and then start classic ballots. A cut that may have been chosen
 *    before the crash is chosen again, and the restart continues in the next configuration. Otherwise they decide the
 *    cut that replaces the former members with their successors. If that would leave no voter, the restart waits and
 *    reports why.
 *
 * A voter that was removed as failed may be an *absent voter* of the later configuration (rule M19). Its process then
 * takes the same steps, whether it has restarted or was only paused.
 *
 * Messages may be lost, duplicated or reordered. Each is self-contained and retransmitted with backoff. A process that
 * crashes during the restart returns with a higher incarnation and replaces its predecessor.
 *
 * A process on a copied or rolled-back disk must not act for a former member (rule M20). `copy-guard.ts` checks this
 * process, and `successor-guard.ts` checks the others.
 *
 * Pure: time is an argument.
 */
import { plainCount } from '../base/words.ts'
import { COPY_REMEDY, REFUSAL_PHRASES, withRemedy } from '../base/refusal-phrases.ts'
import {
  memberIndex,
  membersAndAbsent,
  nextConfiguration,
  settingsMismatch,
  type Configuration,
  type Member
} from '../model/configuration.ts'
import type { ProcessIdentity } from '../model/process-identity.ts'
import { isRival } from '../model/recovery.ts'
import { recordOf, verifiedOrDropped } from '../view-change/history.ts'
import type { StoredState, MembershipEffectQueue, Peer } from '../protocol/effects.ts'
import { listAddresses } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import { MembershipError } from '../base/errors.ts'
import {
  type ClusterName,
  clusterOf,
  clusterToJoin,
  type ConsensusEnvelope,
  type DecisionRecord,
  type DecisionsMessage,
  type FetchDecisions,
  type JoinAsk,
  type Present,
  type Returned
} from '../protocol/messages.ts'
import type { Position, Sender } from '../model/position.ts'
import { epochNotice, RestartAnnouncer } from './announcer.ts'
import { runningTwinError } from './copy-guard.ts'
import { FormerMember } from './former-member.ts'
import { SuccessorGuard } from './successor-guard.ts'
import { Successors } from './successors.ts'
import { RestartQuorum } from './quorum.ts'
import { encodeConfigurationSnapshot } from '../protocol/snapshot.ts'

/** Maximum number of addresses in a redirect to a joiner. */
const ADDRESSES_NAMED_MAX = 8

export interface RestartComponents<State> extends ProcessIdentity<State> {
  readonly out: MembershipEffectQueue<State>
}

export interface RestartCallbacks<State> {
  /** Called with a configuration that contains this process. It has not been persisted yet. */
  admitted(now: number, configuration: Configuration, state: State, origin: DecisionRecord | undefined): void
  /** Called with each configuration in which this process is about to act for its former member. */
  entered?(now: number, configuration: Configuration): void
  /** Called if this store has no part in the persisted configuration, so the process can only join. */
  released(kept: StoredState<State>): void
  failed(error: MembershipError): void
}

export type RestartMessage = Returned | Present | ConsensusEnvelope | DecisionsMessage | FetchDecisions

/** The persisted configuration, and this process's role in it. */
interface Current<State> {
  readonly kept: StoredState<State>
  readonly quorum: RestartQuorum
  readonly former: FormerMember
}

export class Restart<State> {
  readonly guard: SuccessorGuard
  readonly #components: RestartComponents<State>
  readonly #out: MembershipEffectQueue<State>
  readonly #callbacks: RestartCallbacks<State>
  readonly #sender: Sender
  readonly #announcer: RestartAnnouncer
  /** Undefined while a process without a persisted configuration writes its first. */
  #current: Current<State> | undefined
  /** A later configuration that is being persisted. */
  #pending: { readonly token: number; readonly kept: StoredState<State> } | undefined
  /** True once the owner has been given the outcome. */
  #isOver = false

  constructor(components: RestartComponents<State>, callbacks: RestartCallbacks<State>) {
    this.#components = components
    this.#out = components.out
    this.#callbacks = callbacks
    this.#sender = { id: components.self.id, address: components.self.address }
    this.#announcer = new RestartAnnouncer(components.self, components.options, components.out, components.marks?.own)
    this.guard = new SuccessorGuard(components, {
      silenceMs: components.options.probeTimeoutMs,
      standingOf: () => 'unknown',
      yieldTo: original => this.#fail(runningTwinError(original, false))
    })
  }

  /** Starts from the persisted state. */
  resume(now: number, kept: StoredState<State>): void {
    this.#enter(now, kept)
  }

  /** Adopts a configuration received from another process, if it is later than the current one. */
  adopt(now: number, configuration: Configuration, state: State): void {
    if (
      this.#isOver ||
      this.#pending !== undefined ||
      configuration.epoch <= (this.#current?.kept.configuration.epoch ?? 0)
    )
      return
    if (this.#current !== undefined && isRival(this.#current.kept.configuration, configuration)) return
    this.#follow(now, configuration, state, undefined)
  }

  /** Sets the addresses to announce to, in addition to the members'. */
  seeds(seeds: readonly Address[]): void {
    this.#announcer.seeds(seeds)
  }

  message(now: number, peer: Peer, message: RestartMessage): void {
    const current = this.#current
    if (this.#isOver || current === undefined || !this.#checkPosition(current, message.sender, message.position)) return
    const { quorum, former, kept } = current
    const ahead = message.position.epoch - kept.configuration.epoch
    switch (message.kind) {
      case 'returned':
        if (ahead === 0)
          this.guard.screen(now, peer, message, atMs => this.#returned(atMs, peer, message, quorum.successors))
        else if (ahead < 0)
          this.#out.reply(peer, message.brief ? epochNotice(this.#sender, quorum.position) : this.#snapshot(kept))
        break
      case 'present':
        if (ahead === 0) this.#present(now, message, current)
        break
      case 'consensus':
        if (ahead === 0) {
          if (this.guard.counts(message)) former.receive(now, message)
        } else if (ahead < 0) this.#out.reply(peer, this.#decisions(current, message.position))
        break
      case 'fetch-decisions':
        if (ahead < 0) this.#answerFetch(current, peer, message)
        break
      case 'decisions':
        this.#fetched(now, kept, message)
        break
    }
    if (ahead > 0 && !this.#isLeavingConfiguration) this.#announcer.requestConfiguration(now, message.sender.address)
  }

  /**
   * Responds to a join request. The sender gets the configuration if it is a member or an absent voter without
   * knowing it, or is a restarted member that may lack it.
   */
  asked(peer: Peer, ask: JoinAsk): void {
    const { quorum, kept } = this.#current ?? {}
    const isKnown = kept !== undefined && ask.clusterName === kept.configuration.clusterName
    if (isKnown && ask.founding) {
      // The cluster exists even though it cannot decide right now. This response keeps the sender from bootstrapping a
      // second cluster.
      this.#out.reply(peer, { kind: 'join-observers', position: quorum!.position, observers: [] })
    } else if (isKnown && (quorum!.successors.has(ask.member) || this.guard.holds(ask.member))) {
      // The sender has announced itself in this configuration, and retries until the restart is over.
    } else if (
      isKnown &&
      (membersAndAbsent(kept.configuration).some(({ id }) => id === ask.member.id) ||
        quorum!.successors.formerOf(ask.member) !== undefined)
    ) {
      this.#out.reply(peer, this.#snapshot(kept))
    } else {
      this.#out.reply(peer, {
        kind: 'join-redirect',
        cluster: this.#cluster,
        addresses: this.#announcer.addresses.slice(0, ADDRESSES_NAMED_MAX)
      })
    }
  }

  persisted(now: number, token: number): void {
    if (this.#isOver) return
    if (this.#pending?.token === token) this.#enter(now, this.#pending.kept)
    else this.#current?.former.persisted(now, token)
  }

  /**
   * Performs the work that is due. Call after every input.
   * @param isJoining false while the process backs off after a removal
   */
  advance(now: number, isJoining = true): void {
    if (this.#isOver || this.#current === undefined || this.#pending !== undefined) return
    const { former } = this.#current
    this.guard.advance(now)
    former.advance(now)
    this.#announcer.advance(now)
    former.startIfDue(now, isJoining)
  }

  get nextAtMs(): number {
    if (this.#isOver || this.#current === undefined || this.#pending !== undefined) return Infinity
    return Math.min(
      this.guard.nextAtMs,
      this.#announcer.nextAtMs,
      this.#current.former.nextAtMs,
      this.#current.quorum.nextAtMs
    )
  }

  /** True while the restarted processes complete a quorum, so that ballots will follow. */
  completesQuorum(now: number): boolean {
    return this.#current?.quorum.isCompletedBySuccessors(now) === true
  }

  /** The number of members that are alive or have restarted. */
  presentCount(now: number): number {
    if (this.#current === undefined) return 0
    const { quorum } = this.#current
    return quorum.configuration.members.length - quorum.missing(now).length
  }

  /** Lists the members and voters that this process is waiting for, without a full stop. Undefined if there are none. */
  waitsFor(now: number): string | undefined {
    if (this.#current === undefined) return undefined
    const {
      quorum,
      kept: {
        configuration: { members }
      }
    } = this.#current
    const missing = quorum.missing(now)
    const { count, among } = quorum.needed(now)
    const addresses = (of: readonly Member[]): string => listAddresses(of.map(({ address }) => address))
    if (missing.length === 0) return count === 0 ? undefined : `waiting for ${count} of the voters ${addresses(among)}`
    const text = `waiting for ${missing.length} of ${plainCount(members.length, 'member')}: ${addresses(missing)}`
    if (count === 0) return text
    const isSame = among.length === missing.length && among.every(voter => missing.includes(voter))
    return `${text}; a quorum needs ${count} of ${isSame ? 'them' : `the voters ${addresses(among)}`}`
  }

  /** Describes what is still needed for a quorum, as a clause. */
  progress(now: number): string | undefined {
    return this.#current?.quorum.progress(now)
  }

  get #isLeavingConfiguration(): boolean {
    return this.#isOver || this.#pending !== undefined
  }

  get #cluster(): ClusterName {
    return this.#current === undefined
      ? clusterToJoin(this.#components.options.clusterName, undefined)
      : clusterOf(this.#current.kept.configuration)
  }

  #snapshot({ configuration, state }: StoredState<State>): ReturnType<typeof encodeConfigurationSnapshot> {
    return encodeConfigurationSnapshot(configuration, state, this.#components.fold)
  }

  /**
   * Returns false for a sender of another cluster. Fails the restart if the sender has a different configuration for
   * the same epoch.
   */
  #checkPosition({ kept: { configuration, origin } }: Current<State>, sender: Sender, position: Position): boolean {
    if (position.clusterId !== configuration.clusterId) return false
    const known =
      position.epoch === configuration.epoch
        ? configuration.id
        : position.epoch === configuration.epoch - 1
          ? origin?.previousId
          : undefined
    if (known === undefined || known === position.configurationId) return true
    // The sender may continue a history that a forced recovery has ended. It must not stop the survivors (rule M17).
    if (configuration.recovery !== undefined && memberIndex(configuration, sender.id) < 0) return false
    const text = `${sender.id} has configuration ${position.configurationId} in epoch ${position.epoch}, the disk of this process has ${known}.`
    this.#fail(new MembershipError('MEMBERSHIP_CONFLICT', text, { definite: false }))
    return false
  }

  #returned(
    now: number,
    peer: Peer,
    { sender, member, others, answer, brief }: Returned,
    successors: Successors
  ): void {
    const added = successors.add(member)
    if (added === 'refused') {
      this.#out.counters.joinsRefused.incarnation++
      const reason = `store ${member.storeId} has already been started with incarnation ${member.incarnation} or higher, or is not a member of this cluster: its directory ${REFUSAL_PHRASES.copiedDirectory}`
      this.#out.reply(peer, {
        kind: 'join-refused',
        cluster: this.#cluster,
        reason,
        retry: false,
        spent: true,
        member: member.id
      })
      return
    }
    // A process counts only after it has responded at its advertised address, because others must be able to reach it
    // there.
    const isReachable = answer && peer.address === member.address
    if (isReachable) successors.answered(now, member)
    else if (added === 'new') this.#announcer.announceTo(sender.address)
    if (!answer) this.#out.reply(peer, this.#announcer.response(now, brief === true))
    this.#meet(others, successors)
    if (isReachable) this.#announcer.successorResponded(now, member.address)
  }

  /**
   * Counts a live member. That member would refuse the join request of a process with other settings, but the restart
   * could finish before the request arrives, so such a process fails here as well.
   */
  #present(now: number, { sender, others }: Present, { kept, quorum }: Current<State>): void {
    const mismatch = settingsMismatch(kept.configuration.settings, this.#components.options.settings)
    if (mismatch !== undefined) {
      const text = `The cluster refused this process: ${withRemedy(mismatch)}`
      this.#fail(new MembershipError('MEMBERSHIP_JOIN_REFUSED', text, { definite: false }))
      return
    }
    quorum.successors.alive(now, sender.id)
    this.#meet(others, quorum.successors)
    this.#announcer.exchangeLists(now, sender.address)
  }

  /** Announces this process to newly discovered restarted processes. They count once they respond. */
  #meet(others: readonly Member[], successors: Successors): void {
    const added = others.filter(other => !this.guard.hasRival(other) && successors.add(other) === 'new')
    if (added.length > 0) this.#announcer.discovered(added.map(({ address }) => address))
  }

  /**
   * The decision that produced the current configuration, if it directly follows `after`. Earlier decisions are not
   * persisted.
   */
  #decisions({ quorum: { position }, kept: { origin } }: Current<State>, after: Position): DecisionsMessage {
    const decisions = origin !== undefined && origin.previousId === after.configurationId ? [origin] : []
    return { kind: 'decisions', sender: this.#sender, position, decisions }
  }

  #answerFetch(current: Current<State>, peer: Peer, { gap, position }: FetchDecisions): void {
    const decisions = this.#decisions(current, position)
    this.#out.reply(peer, gap && decisions.decisions.length === 0 ? this.#snapshot(current.kept) : decisions)
  }

  #fetched(now: number, { configuration }: StoredState<State>, { decisions }: DecisionsMessage): void {
    const record = decisions.find(({ previousId }) => previousId === configuration.id)
    if (record === undefined || this.#pending !== undefined) return
    const decision = verifiedOrDropped(configuration, record, this.#out)
    if (decision !== undefined)
      this.#decided(now, recordOf(configuration, nextConfiguration(configuration, decision.cut), decision))
  }

  #decided(now: number, origin: DecisionRecord): void {
    const { configuration, state } = this.#current!.kept
    const next = nextConfiguration(configuration, origin.cut)
    this.#follow(
      now,
      next,
      this.#components.fold === undefined ? state : this.#components.fold.next(state, next),
      origin
    )
  }

  /**
   * Moves to a later configuration. The restart is complete if it contains this process. Otherwise the configuration is
   * persisted first.
   */
  #follow(now: number, configuration: Configuration, state: State, origin: DecisionRecord | undefined): void {
    const { self } = this.#components
    const holder = configuration.members.find(({ storeId }) => storeId === self.storeId)
    if (holder?.id === self.id) {
      this.#isOver = true
      this.#callbacks.admitted(now, configuration, state, origin)
    } else if (holder !== undefined && holder.incarnation >= self.incarnation) {
      const text =
        `Store ${self.storeId} is a member with incarnation ${holder.incarnation}; this process has ${self.incarnation}: ` +
        `its directory ${REFUSAL_PHRASES.copiedDirectory} or was restored from an older backup. ${COPY_REMEDY}`
      this.#fail(new MembershipError('MEMBERSHIP_JOIN_REFUSED', text))
    } else {
      const token = this.#out.persist({ kind: 'configuration', configuration, state, origin })
      this.#pending = { token, kept: { configuration, state, origin, acceptor: undefined } }
    }
  }

  /** Starts acting for the former member in a persisted configuration. */
  #enter(now: number, kept: StoredState<State>): void {
    const { self, options, fold } = this.#components
    const { acceptor, configuration, state } = kept
    const keepsVote = (voter: Member): boolean => fold?.keepsVote?.(state, voter) === true
    const successors = new Successors(configuration)
    const formerId = successors.formerOf(self)?.id
    // The state of this configuration may exclude an absent voter that the cut still names.
    const isExcluded = configuration.absent?.some(voter => voter.id === formerId && !keepsVote(voter)) === true
    this.#pending = undefined
    if (formerId === undefined || isExcluded) {
      this.#isOver = true
      this.#callbacks.released(kept)
      return
    }
    successors.add(self)
    const quorum = new RestartQuorum(self, options, configuration, formerId, successors, keepsVote)
    const former = new FormerMember(this.#components, quorum, acceptor, (decidedMs, record) => {
      if (this.#pending === undefined) this.#decided(decidedMs, record)
    })
    this.#current = { kept, quorum, former }
    this.guard.enter(configuration, successors)
    this.#announcer.enter(now, quorum)
    this.#callbacks.entered?.(now, configuration)
  }

  #fail(error: MembershipError): void {
    this.#isOver = true
    this.#callbacks.failed(error)
  }
}
