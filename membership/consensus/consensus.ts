/**
 * Fast Paxos, run once per configuration to agree on the cut (joins, removals and updates) that follows it.
 *
 * Rapid (Suresh et al., ATC '18), section 4.3, and Lamport, "Fast Paxos" (2006). Every voter votes once, for the cut it
 * proposes. A cut with a fast quorum of votes is decided without a leader. Otherwise voters take turns coordinating
 * classic ballots until a ballot succeeds.
 *
 * Details that the paper leaves open:
 * - A classic ballot must pick any cut that may already have been chosen (rule M1).
 * - Ballots start as soon as the fast round can no longer succeed (rule M2). Quorums have the smallest safe size.
 * - Messages identify a cut by its digest. The cut itself is sent only to members that lack it (rule M3).
 * - With storage, votes, promises and acceptances survive a restart (rule M4).
 *
 * Pure: time is an argument, and jitter comes from hashes of member IDs.
 */
import { withDefaults } from '../base/validation.ts'
import { optionChecks } from '../base/option-validation.ts'
import {
  type ConsensusBallot,
  type ConsensusMessage,
  FAST_BALLOT,
  type VotesMessage
} from '../protocol/consensus-messages.ts'
import { countBits, type Bitmap } from '../model/bitmap.ts'
import { cutDigest, type Cut, type CutDigest, type MemberId } from '../model/configuration.ts'
import { ConsensusCoordinator } from './coordinator.ts'
import { checkDecision, type Decision } from './decision.ts'
import type { ConsensusComponents, ConsensusEffect, ConsensusInput } from './effects.ts'
import { ConsensusParticipant } from './participant.ts'
import { CONSENSUS_DEFAULTS, checkConsensusOptions, type ConsensusOptions } from './schedule.ts'
import { ConsensusState } from './state.ts'
import type { Outgoing } from './held-messages.ts'
import { hash32 } from '../model/hash.ts'
import { PROPOSALS_MAX } from '../protocol/fields.ts'

/**
 * Maximum number of voters per retransmission. Receivers merge it and pass it on, and the next retransmission goes to
 * other voters.
 */
const REPEAT_FANOUT = 10

/** @internal */
export class Consensus {
  readonly #state: ConsensusState
  readonly #coordinator: ConsensusCoordinator
  readonly #participant: ConsensusParticipant
  #decision: Decision | undefined
  #effects: ConsensusEffect[] = []
  #timerAtMs = Infinity

  /**
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS, or MEMBERSHIP_CONFLICT if the record belongs to another
   * configuration.
   */
  constructor(components: ConsensusComponents, options: ConsensusOptions = {}) {
    optionChecks.record(components, 'components')
    const settings = withDefaults(CONSENSUS_DEFAULTS, optionChecks.record(options, 'options') as ConsensusOptions)
    checkConsensusOptions(settings)
    this.#state = new ConsensusState(components, settings)
    this.#coordinator = new ConsensusCoordinator(this.#state)
    this.#participant = new ConsensusParticipant(this.#state, ballot => {
      this.#coordinator.yieldTo(ballot)
    })
  }

  /** The decision. Once it is set, inputs are ignored. */
  get decision(): Decision | undefined {
    return this.#decision
  }

  /** Whether this member has cast its fast vote. */
  get hasVoted(): boolean {
    return this.#state.acceptor.vote !== undefined
  }

  /** True while this member has neither voted for nor accepted a cut, and knows of no decision. */
  get isOpen(): boolean {
    const { accepted, vote } = this.#state.acceptor
    return this.#decision === undefined && vote === undefined && accepted === undefined
  }

  /** The number of known fast votes, including this member's. */
  get votesKnown(): number {
    return this.#state.fastVotes.count
  }

  /** The known fast votes, grouped by cut, most votes first. */
  votes(): { digest: CutDigest; voters: MemberId[] }[] {
    const { electorate, fastVotes } = this.#state
    return fastVotes.proposals().map(({ digest, bitmap }) => ({ digest, voters: electorate.idsOf(bitmap) }))
  }

  /**
   * Applies one input and returns the effects to perform, in order.
   * @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE if no voter of this configuration can have sent the message.
   * The caller should drop it.
   * @throws {MembershipError} MEMBERSHIP_CONFLICT if a member has violated the protocol, for example by voting twice.
   * The caller must stop.
   */
  apply(now: number, input: ConsensusInput): ConsensusEffect[] {
    if (this.#decision !== undefined) return []
    switch (input.kind) {
      case 'propose':
        this.#propose(now, input.cut)
        break
      case 'message':
        this.#message(now, input.from, input.message)
        break
      case 'offer':
        this.#offer(now, input.cut)
        break
      case 'recover':
        this.#state.schedule.expedite(now)
        break
      case 'suspects':
        this.#state.setLikelyFailed(input.members)
        break
      case 'persisted':
        this.#deliver(now, this.#state.messages.release(input.token))
        break
      case 'timer':
        this.#timer(now)
        break
    }
    // Messages that this member sends to itself are delivered immediately and may trigger more messages.
    while (!this.#decide()) {
      this.#coordinator.advance(now)
      if (!this.#state.isUnsaved && this.#state.messages.isEmpty) break
      this.#flush(now)
    }
    if (this.#decision === undefined) this.#setTimer()
    return this.#effects.splice(0)
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    const { acceptor, configuration, cuts, fastVotes } = this.#state
    acceptor.invariants()
    if (this.#decision !== undefined) checkDecision(configuration, this.#decision)
    cuts.invariants()
    fastVotes.invariants()
    this.#coordinator.invariants()
  }

  #propose(now: number, cut: Cut): void {
    if (this.#coordinator.hasProposed) return
    const digest = cutDigest(cut)
    this.#participant.addCut(now, digest, cut)
    this.#coordinator.propose(digest)
    this.#state.schedule.activate(now)
    // After a promise this casts no vote. The coordinator still keeps the proposal, in case no member has voted.
    this.#participant.vote(digest, cut)
  }

  #offer(now: number, cut: Cut): void {
    const digest = cutDigest(cut)
    this.#participant.addCut(now, digest, cut)
    this.#coordinator.offer(digest)
  }

  #timer(now: number): void {
    const { acceptor, highestBallot, schedule } = this.#state
    this.#timerAtMs = Infinity
    // If the persisted record shows that consensus was in progress when the process stopped, resume it.
    if (acceptor.vote !== undefined || highestBallot.round > 0) schedule.activate(now)
    if (schedule.takeRepeat(now)) this.#repeat()
  }

  #message(now: number, from: MemberId, message: ConsensusMessage): void {
    if (message.configurationId !== this.#state.configuration.id) return
    const sender = this.#state.electorate.indexOf(from)
    if (sender < 0) this.#state.refuse(`${from} is not a voter`)
    if (sender !== this.#state.self) this.#receive(now, sender, message)
  }

  /** Handles a message from another voter or from this member itself. */
  #receive(now: number, from: number, message: ConsensusMessage): void {
    const state = this.#state
    switch (message.kind) {
      case 'votes':
        return this.#onVotes(now, message)
      case 'prepare':
        return this.#participant.prepare(now, from, message)
      case 'promise': {
        if (message.accepted !== null) state.checkBallot(message.accepted.ballot)
        // A promise also reports the sender's vote and acceptance. Both count towards a decision.
        if (message.vote !== null) state.fastVotes.merge(message.vote, state.bitOf(from))
        if (message.accepted !== null)
          state.acceptances.merge(message.accepted.ballot, message.accepted.digest, state.bitOf(from))
        return this.#coordinator.promised(from, message)
      }
      case 'accept':
        return this.#participant.accept(now, from, message)
      case 'accepted':
        state.checkBallot(message.ballot)
        state.checkBitmap(message.bitmap)
        state.sawBallot(now, message.ballot)
        state.acceptances.merge(message.ballot, message.digest, message.bitmap)
        return
      case 'reject':
        state.checkBallot(message.promised)
        state.sawBallot(now, message.promised)
        return this.#coordinator.rejected(now, message)
      case 'fetch': {
        const cut = state.cuts.get(message.digest)
        if (cut !== undefined) state.send(from, { kind: 'value', ...state.header, digest: message.digest, cut })
        return
      }
      case 'value':
        if (state.cuts.isMissing(message.digest)) this.#participant.addCut(now, message.digest, message.cut)
    }
  }

  #onVotes(now: number, { proposals }: VotesMessage): void {
    const { fastVotes, schedule } = this.#state
    for (const { bitmap } of proposals) this.#state.checkBitmap(bitmap)
    for (const { digest, cut } of proposals) if (cut !== undefined) this.#participant.addCut(now, digest, cut)
    schedule.activate(now)
    for (const { digest, bitmap } of proposals) fastVotes.merge(digest, bitmap)
  }

  /**
   * Decides if a cut has a quorum of fast votes, or of acceptances in one ballot. If only its digest is known, fetches
   * the cut first.
   */
  #decide(): boolean {
    const { acceptances, electorate, fastVotes } = this.#state
    const leading = fastVotes.proposals()[0]
    if (leading !== undefined && leading.votes >= electorate.fastQuorum) {
      return this.#conclude(leading.digest, FAST_BALLOT, leading.bitmap)
    }
    for (const { ballot, digest, bitmap } of acceptances.ballots()) {
      if (countBits(bitmap) >= electorate.classicQuorum) return this.#conclude(digest, ballot, bitmap)
    }
    return false
  }

  #conclude(digest: CutDigest, ballot: ConsensusBallot, quorum: Bitmap): boolean {
    const cut = this.#state.cuts.get(digest)
    if (cut === undefined) {
      this.#state.fetchCut(digest, quorum)
      return false
    }
    this.#decision = { cut, digest, ballot, voters: this.#state.electorate.idsOf(quorum), fast: ballot.round === 0 }
    this.#effects.push({ kind: 'decide', decision: this.#decision })
    return true
  }

  /**
   * Sends the queued messages. If the acceptor has changed, persists its record first and holds the messages until the
   * record is durable.
   */
  #flush(now: number): void {
    const state = this.#state
    if (state.isUnsaved) {
      state.isUnsaved = false
      this.#effects.push({ kind: 'persist', record: state.acceptor.record(), token: state.messages.hold() })
    } else {
      this.#deliver(now, state.messages.take())
    }
  }

  #deliver(now: number, outgoing: readonly Outgoing[]): void {
    const { electorate, self } = this.#state
    for (const { to, message } of outgoing) {
      if (to === 'all') this.#effects.push({ kind: 'broadcast', message })
      else if (to !== self) this.#effects.push({ kind: 'send', to: electorate.voters[to]!.id, message })
      if (to === 'all' || to === self) this.#receive(now, self, message)
    }
  }

  /**
   * Retransmits messages that may have been lost:
   * - all known votes and the acceptances of the highest ballot, to a few voters;
   * - requests for missing cuts;
   * - the current request of this member's ballot, to every voter that has not responded.
   */
  #repeat(): void {
    const { acceptances, cuts, fastVotes, header } = this.#state
    const proposals = fastVotes
      .proposals()
      .slice(0, PROPOSALS_MAX)
      .map(({ digest, bitmap }) => this.#state.proposalVotes(digest, bitmap))
    const acceptance = acceptances.ballots()[0]
    for (const voter of this.#repeatTargets()) {
      if (proposals.length > 0) this.#state.send(voter, { kind: 'votes', ...header, proposals })
      if (acceptance === undefined) continue
      const { ballot, bitmap, digest } = acceptance
      this.#state.send(voter, { kind: 'accepted', ...header, ballot, digest, bitmap: bitmap.slice() })
    }
    for (const digest of cuts.missing()) this.#state.askForCut(digest)
    this.#coordinator.repeat()
  }

  /** Up to REPEAT_FANOUT consecutive other voters. The starting point differs per member and per retransmission. */
  #repeatTargets(): number[] {
    const {
      electorate: { size, voters },
      schedule,
      self
    } = this.#state
    const others = size - 1
    const start = hash32(`${voters[self]!.id}/${schedule.repeats}`, 0n)
    return Array.from({ length: Math.min(others, REPEAT_FANOUT) }, (_, i) => (self + 1 + ((start + i) % others)) % size)
  }

  #setTimer(): void {
    const atMs = this.#state.schedule.nextAtMs()
    if (atMs === this.#timerAtMs || atMs === Infinity) return
    this.#timerAtMs = atMs
    this.#effects.push({ kind: 'timer', atMs })
  }
}
