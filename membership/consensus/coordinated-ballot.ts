/** The coordinator's state for one classic ballot, and the rule that picks a safe value (rule M1). Pure. */
import { type ConsensusBallot, compareBallots, type ConsensusPromise } from '../protocol/consensus-messages.ts'
import { createBitmap, setBit, type Bitmap } from '../model/bitmap.ts'
import type { CutDigest } from '../model/configuration.ts'
import type { Electorate } from '../model/voters.ts'

type Quorums = Pick<Electorate, 'size' | 'absent' | 'fastQuorum' | 'classicQuorum'>

export class CoordinatedBallot {
  readonly ballot: ConsensusBallot
  readonly #electorate: Quorums
  /** Keyed by index in the electorate. */
  readonly #promises = new Map<number, Pick<ConsensusPromise, 'vote' | 'accepted'>>()
  /** Cached vote counts from the promises, most votes first. Cleared by each new promise. */
  #ranked: readonly (readonly [CutDigest, number])[] | undefined
  #value: CutDigest | undefined

  constructor(ballot: ConsensusBallot, electorate: Quorums) {
    this.ballot = ballot
    this.#electorate = electorate
  }

  /** The ballot's cut, once picked. Invariant: it never changes. */
  get value(): CutDigest | undefined {
    return this.#value
  }

  addPromise(member: number, promise: Pick<ConsensusPromise, 'vote' | 'accepted'>): void {
    this.#promises.set(member, promise)
    this.#ranked = undefined
  }

  hasPromised(member: number): boolean {
    return this.#promises.has(member)
  }

  get hasQuorum(): boolean {
    return this.#promises.size >= this.#electorate.classicQuorum
  }

  /**
   * Returns the cut that may already have been chosen in the fast round or in a lower ballot. Returns undefined if no
   * cut was chosen and the fast round can no longer choose one, in which case any cut is safe. Requires a quorum of
   * promises.
   *
   * The cut accepted in the highest ballot takes precedence. Otherwise, with Q promises, a cut can reach the fast
   * quorum f only if at least f - (N - Q) of the promises report a vote for it, and at most one cut can have that many.
   * Only votes reported in promises count, because a member that has promised can no longer vote, whereas other members
   * still can. An absent voter never votes, so it counts towards Q whether or not it has promised (rule M19).
   */
  possiblyChosen(): CutDigest | undefined {
    let highest: ConsensusPromise['accepted'] = null
    for (const { accepted } of this.#promises.values()) {
      if (accepted !== null && (highest === null || compareBallots(accepted.ballot, highest.ballot) > 0))
        highest = accepted
    }
    if (highest !== null) return highest.digest
    const { absent, fastQuorum, size } = this.#electorate
    const closed = this.#promises.size + absent.filter(voter => !this.#promises.has(voter)).length
    const needed = fastQuorum - (size - closed)
    const [first, second] = this.#votes
    if (second !== undefined && second[1] >= needed)
      throw new Error('CoordinatedBallot: two cuts may have been chosen.')
    return first !== undefined && first[1] >= needed ? first[0] : undefined
  }

  /**
   * The cut with the most votes in the promises, with ties broken by digest. Undefined if no promise reports a vote.
   */
  mostVoted(): CutDigest | undefined {
    return this.#votes[0]?.[0]
  }

  get #votes(): readonly (readonly [CutDigest, number])[] {
    if (this.#ranked !== undefined) return this.#ranked
    const votes = new Map<CutDigest, number>()
    for (const { vote } of this.#promises.values()) if (vote !== null) votes.set(vote, (votes.get(vote) ?? 0) + 1)
    return (this.#ranked = [...votes].sort((a, b) => b[1] - a[1] || (a[0] < b[0] ? -1 : 1)))
  }

  /** The members whose promise shows that they voted for or accepted this cut, and therefore have it. */
  holdersOf(digest: CutDigest): Bitmap {
    const holders = createBitmap(this.#electorate.size)
    for (const [member, { accepted, vote }] of this.#promises) {
      if (vote === digest || accepted?.digest === digest) setBit(holders, member)
    }
    return holders
  }

  /** @throws Error if the ballot already has a different cut, because both could then be decided. */
  setValue(digest: CutDigest): void {
    if (this.#value !== undefined && this.#value !== digest)
      throw new Error('CoordinatedBallot: a ballot has only one value.')
    this.#value = digest
  }
}
