/**
 * The home's record of each early attempt: its own part, which it logs while the participants log theirs, and then the
 * outcome (rules X13, X17 and X18).
 *
 *     open ------+--> committing --> over, once the decision is durable
 *                |
 *     inherited -+--> aborting ----> revoking --> over, once no participant can have a part
 *
 * An attempt whose parts are all committed can be acknowledged, because every later leader will commit it. So only the
 * term that logged a part may give it up at will. A later term *inherits* it, and has each participant first refuse the
 * attempt's prepare for good, and then say whether it has its part.
 *
 * No participant hears of an abort before it is durable, because the next leader might still commit. No client hears of
 * it while a participant may have a part, because that part is applied if `force` loses the home.
 *
 * Pure.
 */
import { isWrite } from '../../../../protocol/client-messages.ts'
import { type AbortRecord, type OpenRecord, SLOTS_MAX } from '../../../../protocol/transaction-records.ts'
import { operationName } from '../../../log/entries.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../protocol/effects.ts'
import { mark } from '../../protocol/marks.ts'
import type { LeaderModule } from '../../state/term.ts'
import { Access } from '../guards/access.ts'
import type { TransactionLock } from '../guards/locks.ts'
import { earlyDecisionId, earlyPartId, wasForcedSince } from './attempts.ts'
import { whenDurable } from './commits.ts'
import type { TransactionContext } from './context.ts'
import type { Decisions } from './decisions.ts'
import type { LockedPart } from './participant.ts'

export interface EarlyAttempt {
  readonly name: string
  /** The name of the client's operation. */
  readonly operation: string
  readonly slot: number
  /** The log index of the record. */
  readonly seq: number
  readonly isInherited: boolean
  /** Undefined once an abort is durable. */
  part: HomePart | undefined
  /** The log index of the entry with the outcome, or Infinity. */
  endSeq: number
  /** What it waits to do until the leader accepts writes, or has read what it needs. */
  postponed: (() => void) | undefined
  /** Set by the coordinator while requests wait for the attempt. */
  listener: { over(): void; unavailable(error: ReplicaErrorResponse): void } | undefined
}

interface HomePart extends TransactionLock {
  readonly record: OpenRecord
  isFinishing: boolean
}

type Answer = ReplicaResponse & { kind: 'resolved' }

export class HomeParts implements LeaderModule {
  readonly #context: TransactionContext
  readonly #decisions: Decisions
  /** By the name of the client's operation, which has one early attempt at a time. */
  readonly #attempts = new Map<string, EarlyAttempt>()
  /** The attempts for which a participant has failed to respond. */
  readonly #stalled = new Set<EarlyAttempt>()

  constructor(context: TransactionContext, decisions: Decisions) {
    this.#context = context
    this.#decisions = decisions
  }

  /** True until the attempt is over. */
  has(attempt: string): boolean {
    return this.#attempts.values().some(({ name }) => name === attempt)
  }

  ofOperation(operation: string): EarlyAttempt | undefined {
    return this.#attempts.size === 0 ? undefined : this.#attempts.get(operation)
  }

  /** True while an earlier leader may have acknowledged a transaction whose outcome is not committed here yet. */
  get hasInherited(): boolean {
    return this.#attempts.values().some(({ isInherited, part }) => isInherited && part !== undefined)
  }

  /** An attempt keeps its slot while a participant is unavailable, so more early attempts could use up the slots. */
  get isBackedUp(): boolean {
    return this.#stalled.size > 0 || this.#attempts.size >= SLOTS_MAX / 4
  }

  /** The parts in the committed state. */
  lockedParts(): LockedPart[] {
    const { commit } = this.#context.term.data
    return [...this.#attempts.values()].flatMap(({ part, seq, endSeq }) =>
      part !== undefined && seq <= commit && endSeq > commit ? { record: part.record, seq } : []
    )
  }

  /** Logs a part that the gate has just granted, and takes its lock. Returns undefined if no slot is free. */
  open(record: OpenRecord, access: Access, operation: string): EarlyAttempt | undefined {
    const slot = this.#decisions.takeSlot()
    if (slot === undefined) return undefined
    const { term, records } = this.#context
    const seq = records.append({ id: earlyPartId(record.id, term.data.log.last + 1), store: { slot, record } })
    return this.#add(record.attempt, operation, slot, seq, this.#lock(record, access), false)
  }

  #lock(record: OpenRecord, access: Access): HomePart {
    const { state, locks } = this.#context
    const { age, home } = record
    const part = { record, access, age, home, since: state.now, isEarly: true, isFinishing: false }
    locks.acquire(part)
    return part
  }

  #add(
    name: string,
    operation: string,
    slot: number,
    seq: number,
    part: HomePart | undefined,
    isInherited: boolean
  ): EarlyAttempt {
    const attempt = {
      name,
      operation,
      slot,
      seq,
      isInherited,
      part,
      endSeq: Infinity,
      postponed: undefined,
      listener: undefined
    }
    this.#attempts.set(operation, attempt)
    return attempt
  }

  /** Takes over a record that an earlier term has logged. It may be an adopted entry that has yet to commit. */
  inherit(record: OpenRecord | AbortRecord, slot: number, seq: number): void {
    const { term } = this.#context
    mark('two-phase: a new leader inherits an early attempt')
    if (record.kind === 'abort') {
      const attempt = this.#add(record.attempt, record.operation, slot, seq, undefined, true)
      whenDurable(term, seq, () => this.#revoke(attempt, record.participants))
    } else {
      const part = this.#lock(record, Access.of(record.steps))
      const attempt = this.#add(record.attempt, operationName(record.id), slot, seq, part, true)
      whenDurable(term, seq, () => this.#inquire(attempt, part))
    }
  }

  /** Sends a message to some participants until each has responded, or `isWanted` returns false. */
  #ask(
    attempt: EarlyAttempt,
    kind: 'inquire' | 'revoke',
    participants: readonly number[],
    isWanted: () => boolean,
    then: (partition: number, response: ReplicaResponse) => void
  ): void {
    const { term, calls } = this.#context
    const message = { kind, attempt: attempt.name, home: term.view.partition }
    for (const partition of participants) {
      const handle = (response: ReplicaResponse): boolean => {
        if (!isWanted()) return true
        if (response.kind !== 'error') then(partition, response)
        else {
          this.#stalled.add(attempt)
          if (response.code === 'PARTITION_UNAVAILABLE')
            attempt.listener?.unavailable({ ...response, message: `partition ${partition}: ${response.message}` })
        }
        return response.kind !== 'error'
      }
      calls.send({ partition, message, isWanted, handle })
    }
  }

  #inquire(attempt: EarlyAttempt, part: HomePart): void {
    const { term, out } = this.#context
    const { participants } = part.record
    const isForced = wasForcedSince(term, attempt.name)
    const answers = new Map<number, Answer>()
    const onAnswer = (partition: number, answer: ReplicaResponse): void => {
      if (answer.kind === 'resolved') answers.set(partition, answer)
      const outcome = outcomeOf([...answers.values()], participants.length, isForced)
      if (outcome === 'abort') {
        mark('two-phase: a participant lacks an inherited attempt')
        this.abort(attempt, participants)
      } else if (outcome === 'commit') {
        const lacking = participants.filter(participant => answers.get(participant)!.aborted)
        if (lacking.length > 0) out.push({ kind: 'warn', fields: { attempt: attempt.name, lacking }, message: TORN })
        // No record has the index 0, so the finishes of those participants change nothing.
        this.commit(attempt, new Map([...answers].map(([participant, { seq }]) => [participant, seq])), () => {})
      }
    }
    this.#ask(attempt, 'inquire', participants, () => !part.isFinishing, onAnswer)
  }

  /** Logs the decision with the part's writes as soon as the leader can, and then calls `logged` with its index. */
  commit(attempt: EarlyAttempt, votes: ReadonlyMap<number, number>, logged: (seq: number) => void): void {
    const { term, gate, locks } = this.#context
    const part = attempt.part!
    const operations = part.record.steps.filter(isWrite)
    // The conditions were tested before the part was logged. Only a kept TTL depends on the stored item.
    const keepTtls = operations.filter(operation => 'keepTtl' in operation)
    part.isFinishing = true
    const log = (): void => {
      // The leader drops its reads if it loses its quorum, so a tick tries again.
      attempt.postponed = attempt.endSeq < Infinity ? undefined : log
      if (attempt.endSeq < Infinity || term.phase !== 'serving' || !gate.hasVersions(keepTtls, log)) return
      attempt.postponed = undefined
      const record = { kind: 'decision', attempt: attempt.name, operation: attempt.operation, votes } as const
      attempt.endSeq = this.#decisions.log(earlyDecisionId(part.record.id), operations, record, attempt)!
      whenDurable(term, attempt.endSeq, () => {
        this.#end(attempt)
        locks.release(part)
      })
      logged(attempt.endSeq)
    }
    log()
  }

  /** Logs the abort as soon as the leader can. @param participants those that may have a part, now or later */
  abort(attempt: EarlyAttempt, participants: readonly number[]): void {
    const { term, records, locks } = this.#context
    const { name, operation, slot } = attempt
    const part = attempt.part!
    part.isFinishing = true
    attempt.postponed = term.phase === 'serving' ? undefined : () => this.abort(attempt, participants)
    if (term.phase !== 'serving') return
    const record = { kind: 'abort', attempt: name, operation, participants } as const
    attempt.endSeq = records.append(participants.length === 0 ? { erase: [slot] } : { store: { slot, record } })
    whenDurable(term, attempt.endSeq, () => {
      attempt.part = undefined
      if (participants.length === 0) this.#end(attempt)
      else this.#revoke(attempt, participants)
      locks.release(part)
    })
  }

  #revoke(attempt: EarlyAttempt, participants: readonly number[]): void {
    let left = participants.length
    const onRevoked = (): void => {
      if (--left === 0) this.#erase(attempt)
    }
    this.#ask(attempt, 'revoke', participants, () => true, onRevoked)
  }

  /** The operation's next attempt follows the erasure in the log, so no leader finds two records of it. */
  #erase(attempt: EarlyAttempt): void {
    const { term, records } = this.#context
    attempt.postponed = term.phase === 'serving' ? undefined : () => this.#erase(attempt)
    if (term.phase !== 'serving') return
    records.append({ erase: [attempt.slot] })
    this.#end(attempt)
  }

  #end(attempt: EarlyAttempt): void {
    this.#attempts.delete(attempt.operation)
    if (this.#stalled.size > 0) this.#stalled.delete(attempt)
    attempt.listener?.over()
  }

  get quiescent(): boolean {
    return this.#attempts.size === 0
  }

  get canDeferTick(): boolean {
    for (const { postponed } of this.#attempts.values()) if (postponed !== undefined) return false
    return true
  }

  /** Also called when the leader accepts writes again. */
  tick(): void {
    for (const attempt of this.#attempts.values()) attempt.postponed?.()
  }
}

/**
 * Decides an inherited attempt from the answers so far. Without `force`, it commits if every participant has its part.
 * With it, no intact partition may lose a part that was acknowledged, and a part that a forced one has found may be
 * from before a failure that the client was told of.
 */
function outcomeOf(
  answers: readonly Answer[],
  participants: number,
  isForced: boolean
): 'commit' | 'abort' | undefined {
  const intact = answers.filter(({ forced }) => forced !== true)
  if (!isForced && intact.some(({ aborted }) => aborted)) return 'abort'
  if (answers.length < participants) return undefined
  return !isForced || intact.some(({ aborted }) => !aborted) ? 'commit' : 'abort'
}

const TORN =
  'committed a transaction after a forced recovery, because it may have been acknowledged; some partitions may lack their parts'
