/**
 * The voters of a configuration, their indexes in bitmaps and ballots, and the quorum sizes.
 *
 * Rapid (Suresh et al., ATC '18), section 4.3, and section 5 for clusters in which only some members vote (rule M13).
 *
 * The quorums are the smallest that are safe for Fast Paxos (Lamport, 2006, section 2): any two classic quorums
 * intersect, and so do any classic quorum and any two fast quorums. Rapid uses the same fast quorum of three quarters.
 *
 * Pure.
 */
import { optionChecks } from '../base/option-validation.ts'
import { bitIndexes, type Bitmap } from './bitmap.ts'
import {
  checkConfiguration,
  isVoter,
  memberIndex,
  type Configuration,
  type Member,
  type MemberId
} from './configuration.ts'

/**
 * The number of votes that decide in a classic round among `count` voters: a majority, floor(N/2) + 1.
 * @throws {MembershipError} `MEMBERSHIP_INVALID_OPTIONS` unless `count` is a non-negative integer.
 */
export function majorityOf(count: number): number {
  optionChecks.natural(count, 'count')
  return Math.floor(count / 2) + 1
}

/**
 * The number of identical votes that decide in the fast round among `count` voters: ceil(3N/4).
 *
 * It is the smallest f with 2f + c > 2N, where c is the majority, so that two fast quorums and a majority always share
 * a member. Whichever majority a recovery asks, at most one value can then appear to have f votes.
 */
export function fastQuorum(count: number): number {
  return Math.floor((2 * count - majorityOf(count)) / 2) + 1
}

/** One per configuration, shared by all members in this process. */
const electorates = new WeakMap<Configuration, Electorate>()
const electoratesWithAbsent = new WeakMap<Configuration, Electorate>()

export class Electorate {
  /** Sorted by member id, with absent voters last. A voter's index here is its bit in the bitmaps of consensus. */
  readonly voters: readonly Member[]
  /** True if the configuration contains agents. */
  readonly isPartial: boolean
  /** The voters that are members. */
  readonly #members: readonly Member[]

  private constructor({ members }: Configuration, absent?: readonly Member[]) {
    this.isPartial = !members.every(isVoter)
    this.#members = this.isPartial ? members.filter(isVoter) : members
    this.voters = absent === undefined ? this.#members : [...this.#members, ...absent]
  }

  /** The voters among the members. */
  static of(configuration: Configuration): Electorate {
    let electorate = electorates.get(configuration)
    if (electorate === undefined) {
      checkConfiguration(configuration)
      electorate = new Electorate(configuration)
      electorates.set(configuration, electorate)
    }
    return electorate
  }

  /** The voters that take part in consensus, which include the absent voters (rule M19). */
  static withAbsent(configuration: Configuration): Electorate {
    const ofMembers = Electorate.of(configuration)
    if (configuration.absent === undefined) return ofMembers
    let electorate = electoratesWithAbsent.get(configuration)
    if (electorate === undefined) {
      electorate = new Electorate(configuration, configuration.absent)
      electoratesWithAbsent.set(configuration, electorate)
    }
    return electorate
  }

  get size(): number {
    return this.voters.length
  }

  /** The indexes of the absent voters. They cast no fast votes. */
  get absent(): number[] {
    return Array.from({ length: this.size - this.#members.length }, (_, i) => this.#members.length + i)
  }

  /**
   * f: the number of identical fast votes needed to decide. Two members with an absent voter are the only fast quorum,
   * and every classic quorum contains one of them. A sole member with two absent voters cannot reach f.
   */
  get fastQuorum(): number {
    return Math.max(fastQuorum(this.#members.length), this.classicQuorum)
  }

  /** c: the number of acceptances in one classic ballot needed to decide. */
  get classicQuorum(): number {
    return majorityOf(this.size)
  }

  /** The index of a voter, or -1. */
  indexOf(id: MemberId): number {
    const index = memberIndex({ members: this.#members }, id)
    if (index >= 0 || this.voters === this.#members) return index
    return this.voters.findIndex(voter => voter.id === id)
  }

  /** Whether a majority of the voters is among these members. */
  isMajority(members: ReadonlySet<MemberId>): boolean {
    return this.voters.filter(({ id }) => members.has(id)).length >= this.classicQuorum
  }

  idsOf(bitmap: Bitmap): MemberId[] {
    return bitIndexes(bitmap).map(index => this.voters[index]!.id)
  }
}
