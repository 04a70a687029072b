/**
 * A member's history: the current configuration, the recent decisions, and fetched decisions that are waiting to be
 * applied.
 *
 * Rule M12: a member fetches the decisions it missed and applies them in order, so that all members pass through the
 * same configurations. Each decision carries its ballot and voters, and the receiver checks that it follows the current
 * configuration and had a quorum. The paper (Suresh et al., ATC '18, section 4.3) leaves this to the implementation.
 *
 * Pure.
 */
import { checkDecision, type Decision } from '../consensus/decision.ts'
import { MembershipError } from '../base/errors.ts'
import { createBitmap, isBitmapOf, setBit } from '../model/bitmap.ts'
import {
  cutDigest,
  isAbsentVoter,
  nextConfiguration,
  type Configuration,
  type Member,
  type MemberId
} from '../model/configuration.ts'
import type { Fold } from '../model/fold.ts'
import type { Position } from '../model/position.ts'
import type { View } from '../model/view.ts'
import { Electorate } from '../model/voters.ts'
import { isFast } from '../protocol/consensus-messages.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import type { ConfigurationSnapshot, DecisionRecord, DecisionsMessage, FetchDecisions } from '../protocol/messages.ts'
import { encodeConfigurationSnapshot } from '../protocol/snapshot.ts'

/** Maximum number of past decisions kept. A member that is further behind gets a configuration snapshot. */
export const DECISIONS_KEPT_MAX = 128
/** Maximum number of decisions per response. */
const DECISIONS_PER_ANSWER = 32

export class ConfigurationHistory<State> {
  readonly #fold: Fold<State> | undefined
  readonly #out: Mailbox
  /** Recent decisions, oldest first. Invariant: they are consecutive, and there are at most DECISIONS_KEPT_MAX. */
  #decisions: DecisionRecord[] = []
  /** The unapplied decisions of at most one response. Each is verified just before it is applied. */
  #missed: readonly DecisionRecord[] = []
  #view!: View
  #state!: State
  /** The encoded current configuration. Computed lazily. */
  #snapshot: ConfigurationSnapshot | undefined

  constructor(fold: Fold<State> | undefined, out: Mailbox) {
    this.#fold = fold
    this.#out = out
  }

  /**
   * Enters a new configuration.
   * @param origin the decision that produced it. Undefined after a bootstrap, a join or a configuration snapshot.
   */
  enter(view: View, state: State, origin: DecisionRecord | undefined): void {
    const before = this.#view as View | undefined
    if (origin !== undefined)
      this.#add(
        before?.position.configurationId === origin.previousId ? withQuorum(origin, before.configuration) : origin
      )
    this.#view = view
    this.#state = state
    this.#snapshot = undefined
  }

  /** The state of the fold in the present configuration. */
  get state(): State {
    return this.#state
  }

  /** The configuration ID of an epoch, if known. */
  idOf(epoch: number): string | undefined {
    return epoch === this.#view.epoch
      ? this.#view.position.configurationId
      : this.#decisions.find(record => record.epoch === epoch)?.id
  }

  /** Returns a reason to refuse a joiner, or undefined. A removed member ID cannot be reused. */
  objection(joiner: Member): string | undefined {
    const wasRemoved = this.#decisions.some(({ cut }) => cut.removals.includes(joiner.id))
    if (wasRemoved || isAbsentVoter(this.#view.configuration, joiner.id)) {
      return `the member ${joiner.id} was removed; a process needs a new ID to rejoin`
    }
    return this.#fold?.objection?.(this.#state, joiner)
  }

  /** Whether the fold lets a failed voter keep its vote (rule M19). */
  keepsVote(voter: Member): boolean {
    return this.#fold?.keepsVote?.(this.#state, voter) === true
  }

  /** Whether the fold can do without one side of a partial partition (rule M21). */
  canRemove(members: ReadonlySet<MemberId>): boolean {
    const records = Array.from(members, id => this.#view.member(id)!)
    return this.#fold?.canRemove?.(this.#state, records) !== false
  }

  /** Whether the fold lets members relay join requests (rule M22). */
  relaysJoins(): boolean {
    return this.#fold?.relaysJoins?.(this.#state) === true
  }

  /** Whether one of the decisions that are kept has admitted a member. */
  hasAdmitted(member: Member): boolean {
    return this.#decisions.some(({ cut }) => cut.joins.some(({ id }) => id === member.id))
  }

  snapshot(): ConfigurationSnapshot {
    this.#snapshot ??= encodeConfigurationSnapshot(this.#view.configuration, this.#state, this.#fold)
    return this.#snapshot
  }

  /**
   * Responds with decisions or, if they are no longer kept and the request allows it, with a configuration snapshot.
   */
  answer(peer: Peer, fetch: FetchDecisions): void {
    const isTooOld = fetch.position.epoch < this.#view.epoch && this.#since(fetch.position, 1).length === 0
    this.#out.reply(peer, fetch.gap && isTooOld ? this.snapshot() : this.decisions(fetch.position))
  }

  /** Builds a message with the decisions after a position. It is empty if they are no longer kept. */
  decisions(after: Position): DecisionsMessage {
    const { sender, position } = this.#view
    return { kind: 'decisions', sender, position, decisions: this.#since(after, DECISIONS_PER_ANSWER) }
  }

  /** Queues fetched decisions, unless earlier decisions are still queued. */
  fetched(decisions: readonly DecisionRecord[]): void {
    if (this.#missed.length === 0) this.#missed = decisions
  }

  /**
   * Returns the fetched decision that follows the current configuration. If there is none or it is invalid, clears the
   * queue and returns undefined.
   */
  nextMissed(): Decision | undefined {
    const { configuration } = this.#view
    const start = this.#missed.findIndex(({ previousId }) => previousId === configuration.id)
    const record = this.#missed[start]
    const decision = record === undefined ? undefined : verifiedOrDropped(configuration, record, this.#out)
    this.#missed = decision === undefined ? [] : this.#missed.slice(start + 1)
    return decision
  }

  #add(record: DecisionRecord): void {
    const last = this.#decisions.at(-1)
    if (last !== undefined && last.id !== record.previousId) this.#decisions = []
    this.#decisions.push(record)
    if (this.#decisions.length > DECISIONS_KEPT_MAX) this.#decisions.shift()
  }

  #since(position: Position, countMax: number): DecisionRecord[] {
    const start = this.#decisions.findIndex(record => record.previousId === position.configurationId)
    return start < 0 ? [] : this.#decisions.slice(start, start + countMax)
  }
}

/** A decision as it is stored and sent, with the ids of the configurations before and after it. */
export function recordOf(
  previous: Configuration,
  next: Configuration,
  { cut, ballot, voters }: Decision
): DecisionRecord {
  return { previousId: previous.id, epoch: next.epoch, id: next.id, cut, ballot, voters }
}

/** Converts a record to its wire form, with the voters as a bitmap. */
function withQuorum(record: DecisionRecord, decided: Configuration): DecisionRecord {
  const electorate = Electorate.withAbsent(decided)
  const quorum = createBitmap(electorate.size)
  for (const voter of record.voters) setBit(quorum, electorate.indexOf(voter))
  return { ...record, voters: [], quorum }
}

/**
 * Verifies that a record is a valid decision of `configuration`, and returns the decision.
 * @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE if it has no quorum, its cut is invalid, or it does not produce
 * the stated configuration.
 */
export function verifyRecord(configuration: Configuration, record: DecisionRecord): Decision {
  const { cut, ballot, quorum } = record
  const electorate = Electorate.withAbsent(configuration)
  if (quorum !== undefined && !isBitmapOf(quorum, electorate.size)) {
    throw new MembershipError(
      'MEMBERSHIP_INVALID_MESSAGE',
      `The voters of a decision for epoch ${record.epoch} are not those of configuration ${configuration.id}.`
    )
  }
  const voters = quorum === undefined ? record.voters : electorate.idsOf(quorum)
  const decision: Decision = { cut, digest: cutDigest(cut), ballot, voters, fast: isFast(ballot) }
  checkDecision(configuration, decision)
  const next = nextConfiguration(configuration, cut)
  if (record.previousId !== configuration.id || record.epoch !== next.epoch || record.id !== next.id) {
    throw new MembershipError(
      'MEMBERSHIP_INVALID_MESSAGE',
      `A decision for epoch ${record.epoch} does not follow configuration ${configuration.id}.`
    )
  }
  return decision
}

/** Like `verifyRecord`, but logs a warning and returns undefined for an invalid record. */
export function verifiedOrDropped(
  configuration: Configuration,
  record: DecisionRecord,
  out: Mailbox
): Decision | undefined {
  try {
    return verifyRecord(configuration, record)
  } catch (error) {
    if (!(error instanceof MembershipError)) throw error
    out.warn('dropped an invalid decision', { epoch: record.epoch, reason: error.message })
    return undefined
  }
}
