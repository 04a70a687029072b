/**
 * A partition's side of the transactions that other partitions coordinate.
 *
 *     prepare --> prepared (logged, locked; votes once durable) --> finish: applies the writes, unlocks once durable
 *                                                               --> abort:  erases the record, unlocks at once
 *
 * A vote names the log index of the prepared record, and a finish must name the same index. A duplicate prepare that
 * arrives after the finish creates a record with another index, which can only be aborted (rule X6).
 *
 * An abort can be lost, or overtake its prepare. A participant that has held a lock for a while therefore asks the home
 * whether the attempt is over (rule X5).
 *
 * Pure.
 */
import { ShortMap, ShortSet } from '../../../../base/short-map.ts'
import { eraOf, operationName } from '../../../log/entries.ts'
import {
  isIncrement,
  type OperationId,
  type TransactionStep,
  type TwoPhaseMessage
} from '../../../../protocol/client-messages.ts'
import type { PreparedRecord } from '../../../../protocol/transaction-records.ts'
import type { ReplicaResponse } from '../../protocol/effects.ts'
import type { TwoPhaseRequest } from '../../state/inputs.ts'
import { conditionFailed, definiteError } from '../../state/rejections.ts'
import type { LeaderModule } from '../../state/term.ts'
import { whenDurable } from './commits.ts'
import { Alarm } from './alarm.ts'
import type { TransactionContext } from './context.ts'
import type { Decisions } from './decisions.ts'
import type { GateEntry, GateVerdict } from './gate.ts'
import { Access } from '../guards/access.ts'
import type { TransactionLock } from '../guards/locks.ts'
import { SLOTS_MAX } from '../../../../protocol/transaction-records.ts'
import { mark } from '../../protocol/marks.ts'

/** How long a lock is held before the home is asked about it, and the interval between such questions. */
const RESOLVE_AFTER_MS = 1000
/** Maximum number of keys in a warning about a torn transaction. */
const LOGGED_KEYS_MAX = 100

const REJECTIONS = Object.freeze({
  NOT_READY: 'the part was not prepared yet',
  TRANSACTION_CONFLICT: 'the part conflicts with another transaction'
})

type Message<Kind> = TwoPhaseMessage & { readonly kind: Kind }

export interface LockedPart {
  readonly record: PreparedRecord
  /** The log index of the record. */
  readonly seq: number
}

interface Prepared extends TransactionLock, LockedPart {
  readonly slot: number
  isFinishing: boolean
  /** The log index of the finish, once it is logged. */
  finishSeq: number
  /** When to ask the home; Infinity while a question is in flight. */
  resolveAt: number
}

export class Participant implements LeaderModule {
  readonly #context: TransactionContext
  readonly #slots: Pick<Decisions, 'takeSlot'>
  readonly #alarm: Alarm
  /** By attempt. */
  readonly #prepared = new ShortMap<string, Prepared>()
  /** Prepares that wait at the gate, by attempt. */
  readonly #entering = new ShortMap<string, { readonly request: TwoPhaseRequest; readonly entry: GateEntry }>()
  /** Requests without a response. All are idempotent, so any of them can be handed to the next leader. */
  readonly #requests = new ShortSet<TwoPhaseRequest>()

  constructor(context: TransactionContext, slots: Pick<Decisions, 'takeSlot'>) {
    this.#context = context
    this.#slots = slots
    this.#alarm = new Alarm(context.state, context.out, () => this.#earliestResolve())
  }

  /** Takes the lock of a record that is in the log. */
  hold(record: PreparedRecord, slot: number, seq: number, access = Access.of(record.steps)): void {
    const { age, home, attempt } = record
    const since = this.#context.state.now
    const resolveAt = since + RESOLVE_AFTER_MS
    const prepared = { record, slot, seq, access, age, home, since, resolveAt, isFinishing: false, finishSeq: 0 }
    this.#prepared.set(attempt, prepared)
    this.#alarm.set(resolveAt)
    this.#context.locks.acquire(prepared)
  }

  /** The records in the committed state that may still be finished. */
  preparedParts(): LockedPart[] {
    if (this.#prepared.size === 0) return []
    const { commit } = this.#context.term.data
    return [...this.#prepared.values()].filter(
      ({ seq, finishSeq }) => seq <= commit && (finishSeq === 0 || finishSeq > commit)
    )
  }

  prepare(request: TwoPhaseRequest, message: Message<'prepare'>): void {
    const { attempt, steps, age, alone, yields } = message
    this.#requests.add(request)
    // Prepares bypass the leader's limit on requests, and would pile up while commits have stalled.
    if (this.#requests.size > SLOTS_MAX) return this.#reject(request, 'NOT_READY')
    const prepared = this.#prepared.get(attempt)
    if (prepared !== undefined) {
      mark('two-phase: a prepare is repeated')
      return this.#vote(request, prepared.seq)
    }
    this.#leaveGate(attempt, 'NOT_READY')
    const access = Access.of(steps)
    const gateRequest = {
      steps,
      access,
      age,
      holdsLocks: alone !== true,
      locks: true,
      yields: yields === true,
      hasRead: yields === true
    }
    const entry = this.#context.gate.enter(gateRequest, verdict => {
      this.#entering.delete(attempt)
      this.#onVerdict(request, message, access, verdict)
    })
    if (entry.isWaiting) this.#entering.set(attempt, { request, entry })
  }

  #onVerdict(request: TwoPhaseRequest, message: Message<'prepare'>, access: Access, verdict: GateVerdict): void {
    const { state, term, gate, records } = this.#context
    if (verdict.kind === 'paused') return this.#postpone(request)
    if (verdict.kind === 'failed') return this.#fail(request, conditionFailed(state, verdict.failed))
    if (verdict.kind === 'refused') return this.#respond(request, verdict.error)
    if (verdict.kind === 'backOff') return this.#reject(request, 'TRANSACTION_CONFLICT')
    const { attempt, home, age } = message
    const steps = gate.effective(message.steps)
    // The writes are logged twice, and the finish cannot be refused.
    const writes = gate.operationsOf(steps)
    const rejection = state.quotas.admit(term.group.members, writes.concat(writes))
    if (rejection !== undefined) return this.#respond(request, definiteError(term, rejection.code, rejection.message))
    const slot = this.#slots.takeSlot()
    if (slot === undefined) return this.#reject(request, 'TRANSACTION_CONFLICT')
    const record: PreparedRecord = { kind: 'prepared', attempt, home, age, steps }
    const seq = records.append({ store: { slot, record } })
    this.hold(record, slot, seq, access)
    this.#vote(request, seq)
  }

  /** The failure may rest on uncommitted entries, or on the stale log of a deposed leader. */
  #fail(request: TwoPhaseRequest, response: ReplicaResponse): void {
    const { term } = this.#context
    whenDurable(term, term.data.log.last, () => term.confirm(() => this.#respond(request, response)))
  }

  #vote(request: TwoPhaseRequest, seq: number): void {
    whenDurable(this.#context.term, seq, () => this.#respond(request, { kind: 'done', seq }))
  }

  /** Applies the writes of a committed transaction. Responds once they are durable, however often it is asked. */
  finish(request: TwoPhaseRequest, message: Message<'finish'>): void {
    const { term, gate, records, locks, reservations } = this.#context
    this.#requests.add(request)
    const prepared = this.#prepared.get(message.attempt)
    if (prepared?.seq !== message.seq) return this.#confirmFinished(request, message)
    if (!prepared.isFinishing) {
      if (term.phase !== 'serving') {
        mark('two-phase: a finish waits for a handover')
        return this.#postpone(request)
      }
      const { steps } = prepared.record
      // The conditions were tested at the prepare. Only a kept TTL and a sum depend on the stored item.
      if (steps.some(keepsTtl) && !gate.hasVersions(steps.filter(keepsTtl), () => this.finish(request, message))) return
      const operations = gate.operationsOf(steps)
      prepared.isFinishing = true
      prepared.finishSeq = records.append({
        id: finishId(message),
        operations,
        preparedAt: prepared.seq,
        erase: [prepared.slot]
      })
      whenDurable(term, prepared.finishSeq, () => {
        this.#prepared.delete(message.attempt)
        locks.release(prepared)
      })
      reservations.end(prepared.age)
      // The client may have its response already, and its next write should not wait for this entry. Shared locks
      // hold back only writes, which now follow the finish in the log.
      if (operations.length === 0) locks.release(prepared)
    }
    whenDurable(term, prepared.finishSeq, () => this.#respond(request, { kind: 'done', seq: prepared.finishSeq }))
  }

  /** A missing record means that it was finished earlier, unless this leader is deposed and never saw it (rule X7). */
  #confirmFinished(request: TwoPhaseRequest, message: Message<'finish'>): void {
    const { term, out } = this.#context
    const respond = (seq: number | undefined): void => {
      if (seq !== undefined) return this.#respond(request, { kind: 'done', seq })
      if (message.seq > 0 && this.#wasForcedAfter(message.seq)) {
        mark('recovery: a participant may have lost its part')
        out.push({ kind: 'warn', fields: { attempt: message.attempt }, message: TORN_AT_PARTICIPANT })
      }
      this.#respond(request, { kind: 'done', seq: term.data.commit, inexact: true })
    }
    term.confirm(() => this.#findFinish(finishId(message), 0, respond))
  }

  /** Finds the log index of an earlier finish, which is the version of its keys. Evicted entries are read from disk. */
  #findFinish(id: OperationId | undefined, after: number, then: (seq: number | undefined) => void): void {
    if (id === undefined) return then(undefined)
    const { term, out } = this.#context
    const inMemory = term.data.log.findOperation(id)
    const seq = inMemory === undefined ? term.data.log.findArchivedCandidate(id, after) : undefined
    if (seq === undefined) return then(inMemory)
    mark('two-phase: looks for a finish on disk')
    out.readLog({ dataId: term.data.id, from: seq, to: seq, keysOnly: true }, ([entry]) => {
      if (term.ended) return
      if (entry?.body.kind === 'write' && operationName(entry.body.id) === operationName(id)) then(seq)
      else this.#findFinish(id, seq, then)
    })
  }

  #wasForcedAfter(seq: number): boolean {
    return eraOf(seq) < eraOf(this.#context.term.data.commit)
  }

  abort(request: TwoPhaseRequest, { attempt }: Message<'abort'>): void {
    const { term, out, locks } = this.#context
    if (term.phase !== 'serving') return term.wait(request)
    this.#leaveGate(attempt, 'TRANSACTION_CONFLICT')
    const prepared = this.#prepared.get(attempt)
    if (prepared?.isFinishing === false) {
      this.#erase(prepared)
      // The attempt can never commit, and if this entry is lost, so is everything that is logged after it.
      locks.release(prepared)
    }
    out.respond(request.ticket, { kind: 'done', seq: term.data.commit })
  }

  /** Logs the removal of a record. The caller releases the lock. @returns the log index */
  #erase(prepared: Prepared): number {
    prepared.isFinishing = true
    this.#prepared.delete(prepared.record.attempt)
    return this.#context.records.append({ erase: [prepared.slot] })
  }

  #leaveGate(attempt: string, code: 'NOT_READY' | 'TRANSACTION_CONFLICT'): void {
    const entering = this.#entering.get(attempt)
    if (entering === undefined) return
    this.#entering.delete(attempt)
    this.#reject(entering.request, code)
    entering.entry.leave()
  }

  #postpone(request: TwoPhaseRequest): void {
    if (this.#requests.delete(request)) this.#context.term.wait(request)
  }

  #reject(request: TwoPhaseRequest, code: keyof typeof REJECTIONS): void {
    this.#respond(request, definiteError(this.#context.term, code, REJECTIONS[code]))
  }

  #respond(request: TwoPhaseRequest, response: ReplicaResponse): void {
    if (this.#requests.delete(request)) this.#context.out.respond(request.ticket, response)
  }

  get quiescent(): boolean {
    return this.#prepared.size === 0 && this.#requests.size === 0
  }

  tick(now: number): void {
    this.#alarm.tick(() => {
      for (const prepared of this.#prepared.values())
        if (!prepared.isFinishing && now >= prepared.resolveAt && this.#context.term.phase === 'serving')
          this.#resolve(prepared)
    })
  }

  #earliestResolve(): number {
    let earliest = Infinity
    for (const { isFinishing, resolveAt } of this.#prepared.values())
      if (!isFinishing) earliest = Math.min(earliest, resolveAt)
    return earliest
  }

  #resolve(prepared: Prepared): void {
    const { state, term, out, locks } = this.#context
    const { attempt, home, steps } = prepared.record
    prepared.resolveAt = Infinity
    out.call(home, { kind: 'resolve', attempt, seq: prepared.seq, participant: term.view.partition }, response => {
      if (term.ended || this.#prepared.get(attempt) !== prepared) return
      prepared.resolveAt = state.now + RESOLVE_AFTER_MS
      this.#alarm.set(prepared.resolveAt)
      if (term.phase !== 'serving') return
      if (response.kind !== 'resolved' || !response.aborted || prepared.isFinishing) return
      if (response.forced === true || this.#wasForcedAfter(prepared.seq)) {
        const keys = steps.slice(0, LOGGED_KEYS_MAX).map(({ key }) => Buffer.from(key).toString())
        out.push({ kind: 'warn', fields: { attempt, home, keys }, message: TORN_BY_ABORT })
      }
      mark('two-phase: aborts an orphaned part')
      // The home gives the same response once the transaction has committed and a later leader of this partition has
      // finished it. A deposed leader must keep the lock, or it would serve the old values. It cannot commit the entry.
      whenDurable(term, this.#erase(prepared), () => locks.release(prepared))
    })
  }

  takeRetryable(): TwoPhaseRequest[] {
    const requests = [...this.#requests.values()]
    this.#requests.clear()
    this.#entering.clear()
    return requests
  }
}

const keepsTtl = (step: TransactionStep): boolean => 'keepTtl' in step || isIncrement(step)

/** The operation id that a finish is logged under: the client's, with the prepared record's index as its base. */
function finishId({ operation, seq }: Message<'finish'>): OperationId | undefined {
  const slash = operation?.lastIndexOf('/') ?? -1
  const number = slash > 0 ? Number(operation!.slice(slash + 1)) : NaN
  return Number.isSafeInteger(number) && number >= 0
    ? { client: operation!.slice(0, slash), number, base: seq }
    : undefined
}

const TORN_BY_ABORT =
  'aborted a transaction after the forced recovery of this partition or of its home; other partitions may have applied their parts'
const TORN_AT_PARTICIPANT =
  'this partition was force-recovered and may have lost its part of a transaction that other partitions have applied'
