/**
 * The messages with which voters agree on the next cut, and the record that each voter keeps on disk.
 *
 * Rapid, ATC '18, section 4.3: fast votes are sent as one bitmap per proposal. Recovery uses the classic ballots of
 * Paxos (Lamport, "Paxos Made Simple"). Messages identify a cut by its digest, and the cut itself is sent only to
 * voters that lack it (rule M3).
 *
 * Pure.
 */
import * as wire from '../base/schema.ts'
import type { CutDigest } from '../model/configuration.ts'
import { bitmap, configurationId, cut, id, invalidMessage, MEMBERS_MAX, PROPOSALS_MAX } from './fields.ts'

/**
 * A round of Paxos within one configuration; ballots are totally ordered.
 *
 * A classic ballot is a pair of round and voter index, so no two voters ever own the same one. The fast round has no
 * owner and lies below all classic ballots (rule M1).
 */
export interface ConsensusBallot {
  /** 0 for the fast round, 1, 2, 3 ... for classic ballots. */
  readonly round: number
  /** The owner's index among the voters; 0 in the fast round. */
  readonly member: number
}

export const FAST_BALLOT: ConsensusBallot = Object.freeze({ round: 0, member: 0 })

/** The highest round that a message may name, far more than any configuration needs. */
export const ROUND_MAX = 2 ** 31

/** Negative, zero or positive, as for `Array.prototype.sort`. */
export function compareBallots(a: ConsensusBallot, b: ConsensusBallot): number {
  return a.round !== b.round ? a.round - b.round : a.member - b.member
}

export const isFast = (ballot: ConsensusBallot): boolean => ballot.round === 0

/** The lowest ballot owned by `member` that lies above `other`. */
export function ballotAbove(other: ConsensusBallot, member: number): ConsensusBallot {
  return { round: other.round + 1, member }
}

const { list, natural, nullable, object, optional } = wire

export const ballot: wire.Schema<ConsensusBallot> = object({
  round: natural(ROUND_MAX),
  member: natural(MEMBERS_MAX - 1)
})
const classicBallot = wire.refine(ballot, ballot => !isFast(ballot), 'a classic ballot has the fast round')
const digest = id<CutDigest>()

const header = {
  configurationId,
  /** The epoch of that configuration. It shows the receiver which of the two processes is behind. */
  epoch: natural()
}

const ProposalVotes = object({
  digest,
  /** Omitted if it is large. A voter that lacks the cut fetches it. */
  cut: optional(cut),
  /** The voters that are known to have voted for the cut. Never empty. */
  bitmap
})
export type ProposalVotes = wire.Infer<typeof ProposalVotes>

export const ConsensusMessage = wire.union({
  /** Fast votes: the sender's own vote and the votes that it received. */
  votes: object({ ...header, proposals: list(ProposalVotes, PROPOSALS_MAX) }),
  /** Phase 1a: the owner of `ballot` requests promises. */
  prepare: object({ ...header, ballot: classicBallot }),
  /** Phase 1b: the sender promises to take part in no lower ballot. */
  promise: object({
    ...header,
    ballot: classicBallot,
    /** The sender's fast vote. */
    vote: nullable(digest),
    /** The value that the sender accepted in the highest classic ballot. */
    accepted: nullable(object({ ballot: classicBallot, digest }))
  }),
  /** Phase 2a: the owner of `ballot` proposes its value. `cut` is omitted if the receiver is known to have it. */
  accept: object({ ...header, ballot: classicBallot, digest, cut: optional(cut) }),
  /** Phase 2b: the voters that are known to have accepted the value of `ballot`. */
  accepted: object({ ...header, ballot: classicBallot, digest, bitmap }),
  /** Rejects a prepare or accept for `ballot`, because the sender has promised the higher ballot `promised`. */
  reject: object({ ...header, ballot: classicBallot, promised: classicBallot }),
  /** Requests the cut with this digest. */
  fetch: object({ ...header, digest }),
  /** The response to a fetch. */
  value: object({ ...header, digest, cut })
})
export type ConsensusMessage = wire.Infer<typeof ConsensusMessage>

export type VotesMessage = wire.OfKind<ConsensusMessage, 'votes'>
export type PrepareMessage = wire.OfKind<ConsensusMessage, 'prepare'>
export type ConsensusPromise = wire.OfKind<ConsensusMessage, 'promise'>
export type AcceptMessage = wire.OfKind<ConsensusMessage, 'accept'>
export type AcceptedMessage = wire.OfKind<ConsensusMessage, 'accepted'>
export type RejectMessage = wire.OfKind<ConsensusMessage, 'reject'>

/** The state that a voter must keep across a restart (rule M4). It is stored on disk under these field names. */
export const ConsensusRecord = object({
  ...header,
  /** The voter takes part in no lower ballot. Invariant: promised >= accepted.ballot. */
  promised: ballot,
  /** The voter's only fast vote. */
  vote: nullable(cut),
  accepted: nullable(object({ ballot: classicBallot, cut }))
})
export type ConsensusRecord = wire.Infer<typeof ConsensusRecord>

/** @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE */
export const validateConsensusRecord = wire.codec(ConsensusRecord, invalidMessage).decode
