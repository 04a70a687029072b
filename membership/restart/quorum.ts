/**
 * Decides when the restarted processes may start ballots for the next configuration (rule M4). Pure: time is an
 * argument.
 */
import {
  cutDigest,
  isVoter,
  type Configuration,
  type Cut,
  type CutDigest,
  type Member,
  type MemberId,
  memberIndex
} from '../model/configuration.ts'
import { withAbsentVoters } from '../model/absent-voters.ts'
import { Electorate } from '../model/voters.ts'
import { type Position, positionOf } from '../model/position.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { Successors } from './successors.ts'

/** Maximum number of addresses announced to per turn. Larger clusters take several turns. */
export const ADDRESSES_PER_TURN = 64
/** A process counts as present until it has been silent for this many passes over all addresses. */
const FRESH_TURNS = 4

/** The cut to decide. `others` are the members without a successor, which rank last as coordinators. */
export interface DueRestart {
  readonly cut: Cut
  readonly others: ReadonlySet<MemberId>
}

/**
 * Ballots are needed if the live voters form a majority only together with the successors. They start once all members
 * are present or `restartDeadlineMs` has passed. An absent voter (rule M19) also starts them if the live voters have
 * not admitted it by then, because they may be cut off from each other.
 */
export class RestartQuorum {
  readonly configuration: Configuration
  readonly position: Position
  /** The member that this process succeeds. */
  readonly former: MemberId
  readonly successors: Successors
  readonly #self: Member
  readonly #tuning: MembershipTuning
  readonly #keepsVote: (voter: Member) => boolean
  /** Since when ballots have been needed and possible. */
  #enoughSinceMs: number | undefined
  /** The last cut that `due` returned. */
  #offered: CutDigest | undefined

  constructor(
    self: Member,
    tuning: MembershipTuning,
    configuration: Configuration,
    former: MemberId,
    successors: Successors,
    keepsVote: (voter: Member) => boolean
  ) {
    this.#keepsVote = keepsVote
    this.#self = self
    this.#tuning = tuning
    this.configuration = configuration
    this.position = positionOf(configuration)
    this.former = former
    this.successors = successors
  }

  get nextAtMs(): number {
    const isWaiting = this.#enoughSinceMs !== undefined && this.#offered === undefined
    return isWaiting ? this.#enoughSinceMs! + this.#tuning.restartDeadlineMs : Infinity
  }

  /** The processes that have responded recently. This process counts as a successor. */
  present(now: number): { living: ReadonlySet<MemberId>; returned: ReadonlyMap<MemberId, Member> } {
    const turns = FRESH_TURNS * Math.max(1, Math.ceil(this.configuration.members.length / ADDRESSES_PER_TURN))
    const sinceMs = now - turns * this.#tuning.joinRetryMaxMs
    const returned = new Map(this.successors.returnedSince(sinceMs)).set(this.former, this.#self)
    return { living: this.successors.livingSince(sinceMs), returned }
  }

  /** The members that are neither alive nor have a successor. */
  missing(now: number): readonly Member[] {
    const { living, returned } = this.present(now)
    return this.configuration.members.filter(({ id }) => !living.has(id) && !returned.has(id))
  }

  /** The voters that are not present, and how many of them a quorum needs. */
  needed(now: number): { readonly count: number; readonly among: readonly Member[] } {
    const { classicQuorum, size, voters } = Electorate.withAbsent(this.configuration)
    const { living, returned } = this.present(now)
    const among = voters.filter(({ id }) => !living.has(id) && !returned.has(id))
    return { count: Math.max(0, classicQuorum - (size - among.length)), among }
  }

  /** The numbers of voters that are alive, and that are present through a successor. */
  #count(now: number): { readonly alive: number; readonly back: number } {
    const { voters } = Electorate.withAbsent(this.configuration)
    const { living, returned } = this.present(now)
    return {
      alive: voters.filter(({ id }) => living.has(id)).length,
      back: voters.filter(({ id }) => returned.has(id)).length
    }
  }

  /** Whether the live voters form a majority only together with the successors. */
  isCompletedBySuccessors(now: number): boolean {
    if (this.#enoughSinceMs === undefined) return false
    return this.#count(now).alive < Electorate.withAbsent(this.configuration).classicQuorum
  }

  /** Describes what is still needed for a quorum, as a clause. */
  progress(now: number): string {
    const { classicQuorum, size, voters } = Electorate.withAbsent(this.configuration)
    const areMembers = voters === this.configuration.members
    const { returned } = this.present(now)
    const { alive, back } = this.#count(now)
    const lacksVoter = alive + back >= classicQuorum && alive === 0 && ![...returned.values()].some(isVoter)
    return (
      `of the ${size} ${areMembers ? 'members' : 'voters'} of epoch ${this.configuration.epoch}, ${alive} are alive and ${back} have restarted ` +
      `from disk; the quorum is ${classicQuorum}${lacksVoter ? ', and at least one process must remain a voter: all restarted processes are agents' : ''}`
    )
  }

  /**
   * Returns the cut to start ballots for, once they are due. The same cut is not returned twice in a row.
   * @param isJoining false while the process backs off after a removal
   */
  due(now: number, isJoining: boolean): DueRestart | undefined {
    const { members } = this.configuration
    const { classicQuorum } = Electorate.withAbsent(this.configuration)
    const { alive, back } = this.#count(now)
    const waitsForAdmission = isJoining && memberIndex(this.configuration, this.former) < 0
    if ((alive >= classicQuorum && !waitsForAdmission) || alive + back < classicQuorum) {
      this.#enoughSinceMs = undefined
      return undefined
    }
    this.#enoughSinceMs ??= now
    const isWaiting = alive >= classicQuorum || this.missing(now).length > 0
    if (isWaiting && now < this.#enoughSinceMs + this.#tuning.restartDeadlineMs) return undefined
    const { living, returned } = this.present(now)
    const replacement = this.successors.replacement(returned, id => !living.has(id))
    if (replacement === undefined) return undefined
    const cut = withAbsentVoters(this.configuration, replacement, this.#keepsVote)
    if (cutDigest(cut) === this.#offered) return undefined
    this.#offered = cutDigest(cut)
    return { cut, others: new Set(members.map(({ id }) => id).filter(id => !returned.has(id))) }
  }
}
