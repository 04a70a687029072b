/**
 * The second phase of the transactions whose home is this partition: has every participant finish, then responds.
 *
 * A decision record stays until every participant's finish is durable, so a new leader can resume from the records
 * alone. Nothing is erased because of its age (rule X7). The client gets its response only after the finishes, with
 * their log indexes, so that its session reads see the whole transaction. If the participants only check, their
 * finishes change no data, so the response has the indexes of their votes, and is sent once the decision is durable.
 *
 * Pure.
 */
import { ShortMap } from '../../../../base/short-map.ts'
import { operationName } from '../../../log/entries.ts'
import { isWrite, type TwoPhaseMessage, WIRE_LIMITS } from '../../../../protocol/client-messages.ts'
import type { DecidedPart } from '../../../../protocol/snapshot-messages.ts'
import { isLargeTransaction } from '../../../../protocol/transaction-parts.ts'
import type { CommitRecord } from '../../../../protocol/transaction-records.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../protocol/effects.ts'
import type { TransactionRequest } from '../../state/inputs.ts'
import { indefiniteError } from '../../state/rejections.ts'
import type { LeaderModule, ReportWait } from '../../state/term.ts'
import { type Calls, TwoPhaseCall } from './calls.ts'
import { whenDurable } from './commits.ts'
import { Alarm } from './alarm.ts'
import type { TransactionContext } from './context.ts'
import type { ClientEntry } from './records.ts'
import { mark } from '../../protocol/marks.ts'

/** A finished record is erased after this long, unless another record has overwritten it. That saves a log entry. */
const ERASE_AFTER_MS = 3000
/**
 * A request waits this long for the finishes. Its client then gets an indefinite error, and sends it again. A large
 * request waits until it is cancelled instead, unless a participant is out of service.
 */
const FINISH_WAIT_MS_MAX = 10_000

interface UnfinishedDecision {
  readonly record: CommitRecord
  /** Undefined if the record was erased earlier, and the participants are asked only for their log indexes. */
  readonly slot: number | undefined
  /** The log index of the decision. */
  readonly seq: number
  isStarted: boolean
  /** For each participant that has finished, a log index that includes its part. */
  readonly finished: Map<number, number>
  /** True if one of the indexes in `finished` is only an upper bound. */
  isInexact: boolean
  /** When a finish last failed for another reason than a lost message. */
  failedAt: number
  /** The requests that wait for the response, and since when. */
  readonly requests: Map<TransactionRequest, number>
}

class FinishCall extends TwoPhaseCall {
  readonly decision: UnfinishedDecision
  readonly isWanted = true
  readonly #onResponse: (call: FinishCall, response: ReplicaResponse) => boolean

  constructor(
    calls: Calls,
    partition: number,
    message: TwoPhaseMessage,
    decision: UnfinishedDecision,
    onResponse: (call: FinishCall, response: ReplicaResponse) => boolean
  ) {
    super(calls, partition, message)
    this.decision = decision
    this.#onResponse = onResponse
  }

  /** Records a finish. Only the last one needs the home. */
  absorb(response: ReplicaResponse): boolean {
    if (response.kind !== 'done') return false
    const { decision } = this
    decision.finished.set(this.partition, response.seq)
    decision.isInexact ||= response.inexact === true
    return decision.finished.size < decision.record.votes.size
  }

  handle(response: ReplicaResponse): boolean {
    return this.#onResponse(this, response)
  }
}

export class Decisions implements LeaderModule {
  readonly #context: TransactionContext
  /** Decisions in the log that have unfinished participants, by the name of the client's operation. */
  readonly #unfinished = new ShortMap<string, UnfinishedDecision>()
  /** The slots of finished decisions and when to erase each, earliest first. */
  readonly #spareSlots: { readonly slot: number; readonly eraseAt: number }[] = []
  readonly #alarm: Alarm

  constructor(context: TransactionContext) {
    this.#context = context
    this.#alarm = new Alarm(context.state, context.out, () => this.#earliestDeadline())
  }

  /** True if a decision in the log commits the prepared record that a participant has at `seq`. */
  commits(attempt: string, participant: number, seq: number): boolean {
    return this.#unfinished.some(({ record }) => record.attempt === attempt && record.votes.get(participant) === seq)
  }

  /** The parts of the committed decisions that are not known to be finished. */
  decidedParts(): DecidedPart[] {
    const parts: DecidedPart[] = []
    for (const { record, slot, seq, finished } of this.#unfinished.values()) {
      if (slot === undefined || seq > this.#context.term.data.commit) continue
      for (const [partition, vote] of record.votes)
        if (!finished.has(partition)) parts.push({ attempt: record.attempt, partition, seq: vote })
    }
    return parts
  }

  /** Like `TransactionRecords.freeSlot`, but prefers the slot of a finished decision, which then needs no erasure. */
  takeSlot(): number | undefined {
    return this.#spareSlots.shift()?.slot ?? this.#context.records.freeSlot()
  }

  /** Logs a decision together with the home's writes. @returns its log index, or undefined if no slot is free */
  log({ id, operations, outcome }: ClientEntry, record: CommitRecord): number | undefined {
    const { records } = this.#context
    const slot = this.takeSlot()
    if (slot === undefined) return undefined
    const seq = records.append({ id, operations, outcome, store: { slot, record } })
    this.#start(this.#add(record, slot, seq))
    return seq
  }

  /** Takes over a decision that is in the log. The next tick starts to finish it. */
  inherit(record: CommitRecord, slot: number, seq: number): void {
    this.#add(record, slot, seq)
    this.#alarm.set(this.#context.state.now)
  }

  #add(record: CommitRecord, slot: number | undefined, seq: number): UnfinishedDecision {
    const decision: UnfinishedDecision = {
      record,
      slot,
      seq,
      isStarted: false,
      finished: new Map(),
      isInexact: false,
      failedAt: -Infinity,
      requests: new Map()
    }
    this.#unfinished.set(record.operation, decision)
    return decision
  }

  /** Responds to a request whose transaction has committed at `seq`, once all of its writes are durable. */
  respond(request: TransactionRequest, seq: number): void {
    const { state, out, term } = this.#context
    if (request.remote.length === 0) return out.respond(request.ticket, committed(seq, new Map(), false))
    const operation = operationName(request.id)
    let decision = this.#unfinished.get(operation)
    if (decision === undefined) {
      mark('two-phase: a retry arrives after the finish')
      // This is a late retry. No prepared record has the index 0, so these finishes change nothing.
      const votes = new Map(request.remote.map(({ partition }) => [partition, 0]))
      decision = this.#add({ kind: 'decision', attempt: '', operation, votes }, undefined, seq)
    }
    decision.requests.set(request, state.now)
    this.#alarm.set(state.now + FINISH_WAIT_MS_MAX)
    this.#start(decision)
    // A late retry has no votes to report, and waits for the participants' log indexes.
    if (decision.slot === undefined || hasRemoteWrites(request)) return
    const { requests, record } = decision
    whenDurable(term, seq, () => {
      if (requests.delete(request)) out.respond(request.ticket, committed(seq, record.votes, false))
    })
  }

  #start(decision: UnfinishedDecision): void {
    if (decision.isStarted) return
    decision.isStarted = true
    const { term, calls } = this.#context
    const { attempt, operation, votes } = decision.record
    whenDurable(term, decision.seq, () => {
      for (const [partition, seq] of votes) {
        // The name only helps a repeated finish to find its versions. One that is too long would never be accepted.
        const message: TwoPhaseMessage =
          operation.length <= WIRE_LIMITS.textMax
            ? { kind: 'finish', attempt, seq, operation }
            : { kind: 'finish', attempt, seq }
        calls.send(new FinishCall(calls, partition, message, decision, this.#onResponse))
      }
    })
  }

  /** See `TwoPhaseCall.handle`. */
  readonly #onResponse = (call: FinishCall, response: ReplicaResponse): boolean => {
    const { decision } = call
    if (response.kind === 'error' && response.code !== 'NOT_READY') decision.failedAt = this.#context.state.now
    if (response.kind !== 'done') return false
    // `absorb` has recorded this finish, and found that it is the last.
    this.#complete(decision)
    return true
  }

  #complete({ record, slot, seq, finished, isInexact, requests }: UnfinishedDecision): void {
    const { state, out } = this.#context
    this.#unfinished.delete(record.operation)
    for (const request of requests.keys())
      out.respond(request.ticket, committed(seq, finished, isInexact && hasRemoteWrites(request)))
    requests.clear()
    if (slot === undefined) return
    this.#spareSlots.push({ slot, eraseAt: state.now + ERASE_AFTER_MS })
    this.#alarm.set(state.now + ERASE_AFTER_MS)
  }

  get quiescent(): boolean {
    return this.#unfinished.size === 0 && this.#spareSlots.length === 0
  }

  tick(now: number): void {
    this.#alarm.tick(() => this.#handleDue(now))
  }

  #handleDue(now: number): void {
    const { term, records } = this.#context
    if (!term.serving) return
    for (const decision of this.#unfinished.values()) {
      this.#start(decision)
      for (const [request, since] of decision.requests)
        if (this.#hasWaitedEnough(decision, request, since + FINISH_WAIT_MS_MAX)) this.#timeOut(decision, request)
    }
    // If one record is due, the others go with it, so that a burst of transactions costs one entry.
    if (term.phase === 'serving' && now >= (this.#spareSlots[0]?.eraseAt ?? Infinity))
      records.append({ erase: this.#spareSlots.splice(0).map(({ slot }) => slot) })
  }

  #earliestDeadline(): number {
    let earliest = this.#spareSlots[0]?.eraseAt ?? Infinity
    for (const { isStarted, requests } of this.#unfinished.values()) {
      if (!isStarted) return -Infinity
      for (const since of requests.values()) earliest = Math.min(earliest, since + FINISH_WAIT_MS_MAX)
    }
    return earliest
  }

  #hasWaitedEnough({ failedAt }: UnfinishedDecision, request: TransactionRequest, dueAt: number): boolean {
    const { state } = this.#context
    if (state.now < dueAt) return false
    return failedAt >= dueAt || state.isCancelled(request) || !isLargeTransaction(request.local, request.remote)
  }

  #timeOut({ record, finished, requests }: UnfinishedDecision, request: TransactionRequest): void {
    const { term, out } = this.#context
    const late = [...record.votes.keys()].find(partition => !finished.has(partition))
    const message = `the transaction has committed, but partition ${late} has not applied its part yet`
    mark('two-phase: a finish is late')
    requests.delete(request)
    out.respond(request.ticket, indefiniteError(term, 'NOT_READY', message))
  }

  reportWaits(report: ReportWait): void {
    for (const { record, seq, finished, requests } of this.#unfinished.values()) {
      if (seq > this.#context.term.data.commit) continue
      const partition = record.votes.keys().find(partition => !finished.has(partition))
      for (const request of requests.keys()) report(request, { cause: 'partition', partition })
    }
  }

  stop(notLeader: ReplicaErrorResponse): void {
    for (const { requests } of this.#unfinished.values())
      for (const { ticket } of requests.keys()) this.#context.out.respond(ticket, notLeader)
  }
}

const hasRemoteWrites = ({ remote }: TransactionRequest): boolean => remote.some(({ steps }) => steps.some(isWrite))

const committed = (seq: number, indexes: ReadonlyMap<number, number>, isInexact: boolean): ReplicaResponse => ({
  kind: 'committed',
  seq,
  partitions: [...indexes.keys()],
  seqs: [...indexes.values()],
  ...(isInexact && { inexact: true })
})
