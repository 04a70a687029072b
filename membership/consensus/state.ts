/**
 * The state shared by the roles of one `Consensus`: the known votes, acceptances, ballots and cuts, and the outgoing
 * messages.
 *
 * This member's own vote, promise and acceptance are in `acceptor.ts`.
 *
 * Pure: time is an argument.
 */
import {
  type ConsensusBallot,
  compareBallots,
  type ConsensusMessage,
  type ProposalVotes
} from '../protocol/consensus-messages.ts'
import { createBitmap, isBitmapOf, setBit, type Bitmap } from '../model/bitmap.ts'
import { memberIndex, type Configuration, type CutDigest, type MemberId } from '../model/configuration.ts'
import { Acceptor } from './acceptor.ts'
import type { ConsensusComponents } from './effects.ts'
import { ConsensusSchedule, type ConsensusOptions } from './schedule.ts'
import { Acceptances, FastVotes } from './votes.ts'
import { Electorate } from '../model/voters.ts'
import { MembershipError } from '../base/errors.ts'
import { KnownCuts } from './known-cuts.ts'
import { HeldMessages } from './held-messages.ts'

/** Cuts with up to this many changes are sent along with their votes. Larger cuts are sent only on request. */
const INLINE_CHANGES_MAX = 8
/** Maximum number of messages per voter that may wait for one disk write. */
const HELD_PER_VOTER_MAX = 8

export class ConsensusState {
  readonly configuration: Configuration
  readonly electorate: Electorate
  /** The index of this member in the electorate. */
  readonly self: number
  /** See `ConsensusComponents.isFormer`. */
  readonly isFormer: boolean
  /** The fields common to all messages of this instance. */
  readonly header: { readonly configurationId: Configuration['id']; readonly epoch: number }
  readonly acceptor: Acceptor
  readonly schedule: ConsensusSchedule
  readonly fastVotes: FastVotes
  readonly acceptances: Acceptances
  readonly cuts: KnownCuts
  readonly messages: HeldMessages
  /** True if the acceptor has changed since the last `persist` effect. */
  isUnsaved = false
  #likelyFailed: ReadonlySet<number>
  #highestBallot: ConsensusBallot

  /**
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS, or MEMBERSHIP_CONFLICT if the record belongs to another
   * configuration.
   */
  constructor(
    { configuration, self, isFormer = false, durable }: ConsensusComponents,
    settings: Required<ConsensusOptions>
  ) {
    this.configuration = configuration
    this.isFormer = isFormer
    this.electorate = Electorate.withAbsent(configuration)
    this.self = this.electorate.indexOf(self)
    if (this.self < 0) {
      const what = memberIndex(configuration, self) < 0 ? 'not a member' : 'not a voter'
      throw new MembershipError('MEMBERSHIP_INVALID_OPTIONS', `${self} is ${what} of epoch ${configuration.epoch}.`)
    }
    const { size } = this.electorate
    this.header = { configurationId: configuration.id, epoch: configuration.epoch }
    this.acceptor = new Acceptor(configuration, durable)
    this.schedule = new ConsensusSchedule(
      configuration,
      this.self,
      isFormer ? { ...settings, recoveryTimeoutMs: Infinity } : settings
    )
    this.fastVotes = new FastVotes(size)
    this.acceptances = new Acceptances(size)
    this.cuts = new KnownCuts(configuration)
    this.messages = new HeldMessages(this.self, HELD_PER_VOTER_MAX * size)
    this.#highestBallot = this.acceptor.promised
    this.#likelyFailed = new Set(this.electorate.absent)
    this.#countOwn()
  }

  /** Counts the vote and acceptance that were restored from disk. */
  #countOwn(): void {
    const { accepted, vote } = this.acceptor
    if (vote !== undefined) {
      this.cuts.add(vote.digest, vote.cut)
      this.fastVotes.merge(vote.digest, this.ownBit())
    }
    if (accepted !== undefined) {
      this.cuts.add(accepted.digest, accepted.cut)
      this.acceptances.merge(accepted.ballot, accepted.digest, this.ownBit())
    }
  }

  /** The electorate indexes of the voters that have probably failed or are absent (rule M19), in ascending order. */
  get likelyFailed(): ReadonlySet<number> {
    return this.#likelyFailed
  }

  /** Replaces the set of members that have probably failed. Agents are ignored. */
  setLikelyFailed(members: ReadonlySet<MemberId>): void {
    const indexes = [...members].map(id => this.electorate.indexOf(id)).filter(index => index >= 0)
    this.#likelyFailed = new Set([...indexes, ...this.electorate.absent].sort((a, b) => a - b))
  }

  /** The highest ballot seen so far. */
  get highestBallot(): ConsensusBallot {
    return this.#highestBallot
  }

  /** Records a ballot and starts this member's timeouts. */
  sawBallot(now: number, ballot: ConsensusBallot): void {
    this.schedule.activate(now)
    if (compareBallots(ballot, this.#highestBallot) > 0) this.#highestBallot = ballot
  }

  /** Queues a message for one voter, by electorate index, or for all voters including this member. */
  send(to: number | 'all', message: ConsensusMessage): void {
    this.messages.add(to, message)
  }

  /** Requests a cut from one of `holders`, unless it has already been requested. */
  fetchCut(digest: CutDigest, holders: Bitmap): void {
    if (this.cuts.addMissing(digest, holders)) this.askForCut(digest)
  }

  /** Requests a missing cut from the next voter that has it. */
  askForCut(digest: CutDigest): void {
    const holder = this.cuts.nextHolder(digest, this.self, this.#likelyFailed)
    if (holder !== undefined) this.send(holder, { kind: 'fetch', ...this.header, digest })
  }

  /** The wire form of the votes for one cut. A small cut is included. */
  proposalVotes(digest: CutDigest, bitmap: Bitmap): ProposalVotes {
    const cut = this.cuts.get(digest)
    const inline =
      cut !== undefined && cut.joins.length + cut.removals.length + cut.updates.length <= INLINE_CHANGES_MAX
    return { digest, ...(inline ? { cut } : {}), bitmap: bitmap.slice() }
  }

  /** A bitmap that contains only this voter. */
  bitOf(voter: number): Bitmap {
    const bitmap = createBitmap(this.electorate.size)
    setBit(bitmap, voter)
    return bitmap
  }

  ownBit(): Bitmap {
    return this.bitOf(this.self)
  }

  /** @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE */
  checkBitmap(bitmap: Bitmap): void {
    if (!isBitmapOf(bitmap, this.electorate.size)) this.refuse('a bitmap does not match the number of voters')
  }

  /**
   * @param owner if given, the voter that the ballot must belong to
   * @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE
   */
  checkBallot(ballot: ConsensusBallot, owner?: number): void {
    if (ballot.member >= this.electorate.size) this.refuse('its ballot belongs to no voter')
    if (owner !== undefined && ballot.member !== owner) this.refuse('its ballot does not belong to its sender')
  }

  /** @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE */
  refuse(why: string): never {
    throw new MembershipError(
      'MEMBERSHIP_INVALID_MESSAGE',
      `Invalid consensus message for epoch ${this.configuration.epoch}: ${why}.`
    )
  }
}
