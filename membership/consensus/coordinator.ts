/**
 * Runs classic ballots when it is this member's turn: collects promises, picks a safe cut, and asks all voters to
 * accept it.
 *
 * Lamport, "Fast Paxos" (2006), section 3. Rapid (Suresh et al., ATC '18), section 4.3, does not say when ballots start
 * or who runs them. Here they start as soon as the fast round can no longer succeed, and voters take turns by rank,
 * with increasing ballot numbers, until a ballot succeeds (rule M2).
 *
 * Pure: time is an argument.
 */
import {
  type AcceptMessage,
  type ConsensusBallot,
  ballotAbove,
  compareBallots,
  type ConsensusPromise,
  type RejectMessage
} from '../protocol/consensus-messages.ts'
import { createBitmap, hasBit, mergeBits, type Bitmap } from '../model/bitmap.ts'
import type { CutDigest, MemberId } from '../model/configuration.ts'
import type { ConsensusState } from './state.ts'
import { CoordinatedBallot } from './coordinated-ballot.ts'

const NO_MEMBERS: readonly MemberId[] = Object.freeze([])

export class ConsensusCoordinator {
  readonly #state: ConsensusState
  /** The cut that this member proposed, whether or not it could vote for it. */
  #proposed: CutDigest | undefined
  /** The fallback cut, used if no member has proposed a cut (see `ConsensusInput`). */
  #offered: CutDigest | undefined
  /** The ballot that this member is running. */
  #ballot: CoordinatedBallot | undefined
  /** The inputs of the last rank computation. */
  #rankedFor: { readonly likelyFailed: ReadonlySet<number>; readonly removals: readonly MemberId[] } | undefined

  constructor(state: ConsensusState) {
    this.#state = state
  }

  propose(digest: CutDigest): void {
    this.#proposed = digest
  }

  get hasProposed(): boolean {
    return this.#proposed !== undefined
  }

  offer(digest: CutDigest): void {
    this.#offered = digest
  }

  /** Abandons this member's ballot because its acceptor has joined a different ballot. */
  yieldTo(ballot: ConsensusBallot): void {
    if (this.#ballot !== undefined && !this.#isCurrent(ballot)) this.#ballot = undefined
  }

  promised(from: number, message: ConsensusPromise): void {
    if (this.#isCurrent(message.ballot)) this.#ballot!.addPromise(from, message)
  }

  /** Abandons this member's ballot if a voter has promised a higher ballot, and gives that ballot time to finish. */
  rejected(now: number, { ballot, promised }: RejectMessage): void {
    if (!this.#isCurrent(ballot) || compareBallots(promised, ballot) <= 0) return
    this.#ballot = undefined
    this.#state.schedule.waitOut(now, promised.round)
  }

  /** Starts a ballot if it is this member's turn, and advances the running ballot. */
  advance(now: number): void {
    const { electorate, fastVotes, isFormer, likelyFailed, schedule } = this.#state
    if (!schedule.isActive) return
    const canSucceed = isFormer || fastVotes.canReach(electorate.fastQuorum, likelyFailed)
    schedule.update(now, canSucceed, fastVotes.count, likelyFailed.size > 0)
    if (!schedule.isDue) return
    this.#updateRank()
    if (schedule.mayStart(now)) this.#startBallot(now)
    this.#askToAccept()
  }

  /** Resends the ballot's current request to every voter that has not responded. */
  repeat(): void {
    const { acceptances, electorate, header, self } = this.#state
    const { ballot, value } = this.#ballot ?? {}
    if (ballot === undefined) return
    const accepted = acceptances.of(ballot)?.bitmap ?? createBitmap(electorate.size)
    for (let voter = 0; voter < electorate.size; voter++) {
      if (voter === self) continue
      if (value === undefined && !this.#ballot!.hasPromised(voter))
        this.#state.send(voter, { kind: 'prepare', ...header, ballot })
      if (value !== undefined && !hasBit(accepted, voter))
        this.#state.send(voter, this.#acceptFor(voter, ballot, value))
    }
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    if (this.#ballot !== undefined && compareBallots(this.#ballot.ballot, this.#state.acceptor.promised) !== 0) {
      throw new Error('Coordinator: the running ballot is not the promised ballot.')
    }
  }

  #isCurrent(ballot: ConsensusBallot): boolean {
    return this.#ballot !== undefined && compareBallots(this.#ballot.ballot, ballot) === 0
  }

  /** Ranks members last if they have probably failed or if the leading proposal removes them. */
  #updateRank(): void {
    const { cuts, electorate, fastVotes, likelyFailed, schedule } = this.#state
    const leading = fastVotes.proposals()[0]?.digest ?? this.#proposed
    const removals = (leading === undefined ? undefined : cuts.get(leading)?.removals) ?? NO_MEMBERS
    if (this.#rankedFor?.likelyFailed === likelyFailed && this.#rankedFor.removals === removals) return
    this.#rankedFor = { likelyFailed, removals }
    schedule.rank(new Set([...likelyFailed, ...removals.map(id => electorate.indexOf(id))]))
  }

  #startBallot(now: number): void {
    const { acceptor, electorate, header, highestBallot, messages, schedule, self } = this.#state
    const ballot = ballotAbove(highestBallot, self)
    schedule.waitOut(now, ballot.round)
    // While a disk write is in flight, a new ballot would only queue behind it.
    if (messages.isHolding) return
    // A higher ballot would reach no more voters than the retransmissions of this one do, and would keep preempting a
    // coordinator that does reach a majority.
    if (this.#ballot?.hasQuorum === false) return
    this.#state.sawBallot(now, ballot)
    this.#ballot = new CoordinatedBallot(ballot, electorate)
    // Persist the promise before announcing the ballot, so that a restarted process never reuses the ballot number.
    acceptor.promise(ballot)
    this.#state.isUnsaved = true
    schedule.restartRepeats(now)
    this.#state.send('all', { kind: 'prepare', ...header, ballot })
  }

  /**
   * Once a quorum has promised, picks the ballot's cut and asks all voters to accept it. If only the digest is known,
   * fetches the cut first.
   *
   * A cut that may already have been chosen must be picked (rule M1). Otherwise any cut is safe, and a live member
   * picks the cut with the most votes. A former member (`isFormer`) cannot trust the votes: a voter that was cut off
   * before the power failure may be the only one to have voted for a cut, and the voters that this cut leaves may never
   * return. It therefore picks the offered cut, which is based on the processes that are present.
   */
  #askToAccept(): void {
    const ballot = this.#ballot
    const { cuts, electorate, fastVotes } = this.#state
    if (ballot === undefined || ballot.value !== undefined || !ballot.hasQuorum) return
    const digest =
      ballot.possiblyChosen() ?? (this.#state.isFormer ? this.#offered : (ballot.mostVoted() ?? this.#anyProposal()))
    if (digest === undefined) return
    if (!cuts.has(digest)) {
      this.#state.fetchCut(digest, union(ballot.holdersOf(digest), fastVotes.votersOf(digest)))
      return
    }
    ballot.setValue(digest)
    for (let voter = 0; voter < electorate.size; voter++)
      this.#state.send(voter, this.#acceptFor(voter, ballot.ballot, digest))
  }

  /** The cut to pick if no promise reports a vote. Prefers a cut that need not be fetched. */
  #anyProposal(): CutDigest | undefined {
    const proposals = this.#state.fastVotes.proposals().map(({ digest }) => digest)
    return proposals.find(digest => this.#state.cuts.has(digest)) ?? this.#proposed ?? this.#offered ?? proposals[0]
  }

  /** Builds the accept request. The cut is omitted if the voter voted for it and therefore has it. */
  #acceptFor(voter: number, ballot: ConsensusBallot, digest: CutDigest): AcceptMessage {
    const { cuts, fastVotes, header, self } = this.#state
    const hasCut = voter === self || hasBit(fastVotes.votersOf(digest), voter)
    return { kind: 'accept', ...header, ballot, digest, ...(hasCut ? {} : { cut: cuts.get(digest)! }) }
  }
}

function union(a: Bitmap, b: Bitmap): Bitmap {
  const merged = a.slice()
  mergeBits(merged, b)
  return merged
}
