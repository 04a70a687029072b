/**
 * The messages with which fresh processes agree on the first configuration of a cluster, and the record that each
 * process keeps on disk.
 *
 * This is rule M15. The paper (Suresh et al., USENIX ATC '18) instead starts from a first process that the operator
 * chose. The protocol is single-decree Paxos (Lamport, "Paxos Made Simple"). Its ballots differ from the ballots of
 * consensus-messages.ts, because no configuration numbers the voters yet.
 *
 * Pure.
 */
import * as wire from '../base/schema.ts'
import { ROUND_MAX } from './consensus-messages.ts'
import {
  address,
  clusterName,
  configuration,
  invalidMessage,
  member,
  memberId,
  RETURNED_MAX,
  settings
} from './fields.ts'

const { natural, nullable, object } = wire

/** A round of voting. Its proposer is one process, which never starts the same round twice, so it has one value. */
const ballot = object({ round: wire.integer(1, ROUND_MAX), proposer: memberId })
export type FoundingBallot = wire.Infer<typeof ballot>

/** Negative, zero or positive, as for `Array.prototype.sort`. */
export function compareFoundingBallots(a: FoundingBallot, b: FoundingBallot): number {
  return a.round !== b.round ? a.round - b.round : a.proposer < b.proposer ? -1 : a.proposer > b.proposer ? 1 : 0
}

/** A proposed first configuration, with the ballot in which a process accepted it. */
const AcceptedFounding = object({ ballot, configuration })
export type AcceptedFounding = wire.Infer<typeof AcceptedFounding>

/** The state that a fresh process must keep across a restart. It is stored on disk under these field names. */
export const FoundingRecord = object({
  /** The process takes part in no lower ballot. Invariant: promised >= accepted.ballot. */
  promised: ballot,
  /** The value that it accepted in the highest ballot. */
  accepted: nullable(AcceptedFounding)
})
export type FoundingRecord = wire.Infer<typeof FoundingRecord>

/** @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE */
export const validateFoundingRecord = wire.codec(FoundingRecord, invalidMessage).decode

const FoundingMessage = wire.union({
  /** Announces the sender to another process, which responds with a `call` of its own. */
  call: object({
    /** The address that was called. The response repeats it, because a process may have several addresses. */
    to: address,
    /** In a response: the recently heard fresh processes with the lowest store IDs, including the sender. */
    others: wire.list(member, RETURNED_MAX),
    /** The total number of processes that the sender has heard from. */
    count: natural(),
    /** True in a response. */
    answer: wire.boolean
  }),
  /** Phase 1a: the owner of the ballot requests promises. */
  prepare: object({ ballot }),
  /** Phase 1b: the sender takes part in no lower ballot, and reports what it has accepted so far. */
  promise: object({ ballot, accepted: nullable(AcceptedFounding) }),
  /** Phase 2a: the owner of the ballot proposes its value. */
  accept: AcceptedFounding,
  /** Phase 2b: the sender has accepted the value. */
  accepted: object({ ballot }),
  /** The sender has promised a higher ballot. */
  reject: object({ ballot, promised: ballot }),
  /** The value of the ballot is decided. `configuration` is omitted for a process that accepted it in that ballot. */
  decided: object({ ballot, configuration: wire.optional(configuration) })
})
export type FoundingMessage = wire.Infer<typeof FoundingMessage>

export type FoundingPromise = wire.OfKind<FoundingMessage, 'promise'>
export type FoundingAccepted = wire.OfKind<FoundingMessage, 'accepted'>
export type FoundingReject = wire.OfKind<FoundingMessage, 'reject'>

/** Whether a message expects a response. */
export const expectsResponse = (message: FoundingMessage): boolean =>
  message.kind === 'prepare' || message.kind === 'accept' || (message.kind === 'call' && !message.answer)

/** Describes the cluster that the sender wants to bootstrap. Only processes with equal descriptions vote together. */
export const foundingEnvelope = object({
  protocol: natural(),
  clusterName,
  settings,
  /** The number of fresh processes that will bootstrap the cluster. */
  expect: natural(),
  /** The number of processes behind the sender's seeds. A proposer with fewer counts the difference as missing. */
  seedCount: natural(),
  /** The sender. */
  member,
  message: FoundingMessage
})
export type FoundingEnvelope = { readonly kind: 'founding' } & wire.Infer<typeof foundingEnvelope>
