/**
 * The true state of all keys over time, derived from the committed entries of every partition. A transaction changes
 * all its keys at once, when its decision commits, although its participants log their parts later.
 *
 * It also checks the logs themselves: a decision names records that are prepared, no other entry touches a locked key
 * except to renew a lock, and the record of a committed transaction is removed only by a finish that has its writes.
 *
 * Each key's expiry is part of the state (lifetimes.ts), and every deletion needs a client's write or the end of a TTL
 * as its reason. That includes a finish which deletes a key instead of writing it. If a finish writes a key whose TTL
 * has ended, the next read of that key fails the run.
 *
 * Owns the states. The simulation calls `update` after every event.
 */
import { type EntryChange, type Entry, plainEntry } from '../../../../store/server/log/entries.ts'
import { isOperation, isWrite, type TransactionStep } from '../../../../store/protocol/client-messages.ts'
import { isWithin } from '../../../../store/protocol/records/key-range.ts'
import { isLockKey, type LockRecord } from '../../../../store/protocol/records/lock-records.ts'
import {
  type CommitRecord,
  decodeRecord,
  isRecordKey,
  type PreparedRecord,
  SLOT_COUNT_KEY
} from '../../../../store/protocol/transaction-records.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import { Lifetimes } from './lifetimes.ts'
import { RebootOutages } from './reboot-outages.ts'

export type State = ReadonlyMap<string, string>

interface Prepared {
  readonly record: PreparedRecord
  readonly seq: number
  isCommitted: boolean
}

interface PartitionState {
  /** The entries up to this index have been replayed. */
  seen: number
  /** By the key of the slot. */
  readonly prepared: Map<string, Prepared>
  readonly decisions: Set<string>
}

const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()
const describe = (changes: readonly EntryChange[]): string =>
  changes.map(change => `${text(change.key)}=${change.kind === 'put' ? text(change.value) : ''}`).join(' ')
const covers = (step: TransactionStep, key: Uint8Array): boolean =>
  step.kind === 'checkRange' ? isWithin(key, { from: step.key, to: step.to }) : Buffer.compare(step.key, key) === 0

export class TrueState {
  readonly #cluster: StoreCluster
  readonly #partitions: PartitionState[]
  readonly outages: RebootOutages
  readonly lifetimes: Lifetimes
  /** Every state so far, oldest first. An index into this list is a *moment*. */
  readonly states: State[] = [new Map()]
  /** By value, the moments at which it was written. */
  readonly #written = new Map<string, number[]>()
  /** The puts that expired before their finish, with its log index. */
  readonly expiredPuts: { readonly key: string; readonly value: string; readonly seq: number }[] = []
  /** The number of committed transactions that had participants. */
  decisions = 0
  /** Called when a transaction commits, with a key that a participant has yet to write. */
  onDecision: (key: string) => void = () => {}
  /** Called with each atomic change, before it becomes the latest state. */
  onCommit: (changes: readonly EntryChange[]) => void = () => {}

  /** @param options.hasSoundLinks true if all nodes that run can hear each other */
  constructor(cluster: StoreCluster, { hasSoundLinks = false } = {}) {
    this.#cluster = cluster
    this.outages = new RebootOutages(cluster, hasSoundLinks)
    this.lifetimes = new Lifetimes(cluster, this.outages)
    this.#partitions = Array.from({ length: cluster.options.partitions }, () => ({
      seen: 0,
      prepared: new Map(),
      decisions: new Set()
    }))
  }

  get now(): number {
    return this.states.length - 1
  }

  momentsOf(value: string): readonly number[] {
    return this.#written.get(value) ?? []
  }

  /** The number of committed records that have not been erased. */
  get records(): number {
    return this.#partitions.reduce((sum, { prepared, decisions }) => sum + prepared.size + decisions.size, 0)
  }

  update(): void {
    this.outages.update()
    for (const [partition, state] of this.#partitions.entries()) {
      const history = this.#cluster.oracle.history(partition)
      while (state.seen < history.lastWrite) this.#replay(state, history.entryAt(++state.seen)!)
    }
  }

  #replay(partition: PartitionState, entry: Entry): void {
    const { prepared, decisions } = partition
    const { seq, body } = plainEntry(entry)
    if (body.kind !== 'write') return
    const changes = body.operations!.filter(({ key }) => !isRecordKey(key))
    const remote: EntryChange[] = []
    let isFinish = false
    for (const change of body.operations!) {
      if (!isRecordKey(change.key) || Buffer.compare(change.key, SLOT_COUNT_KEY) === 0) continue
      const slot = text(change.key)
      const removed = prepared.get(slot)
      if (removed !== undefined) {
        if (change.kind === 'put') throw new Error(`X7: the record of ${removed.record.attempt} is overwritten`)
        this.#finish(removed, changes, seq)
        isFinish = true
      }
      prepared.delete(slot)
      decisions.delete(slot)
      if (change.kind === 'del') continue
      const record = decodeRecord(change.value)
      if (record.kind === 'prepared') prepared.set(slot, { record, seq, isCommitted: false })
      else {
        decisions.add(slot)
        remote.push(...this.#commit(record))
      }
    }
    for (const { record } of prepared.values()) {
      const locked = changes.find(change =>
        record.steps.some(step => covers(step, change.key) && (isWrite(step) || !this.#isRenewal(change)))
      )
      if (locked !== undefined)
        throw new Error(`X3: entry ${seq} changes ${text(locked.key)}, locked by ${record.attempt}`)
    }
    if (!isFinish) this.#apply([...changes, ...remote])
    if (remote[0] !== undefined) this.onDecision(text(remote[0].key))
  }

  /** Checks the changes of the entry that removes a prepared record. The decision has applied them, except for expiry. */
  #finish({ record, isCommitted }: Prepared, changes: readonly EntryChange[], at: number): void {
    const expired: EntryChange[] = []
    const writes = (isCommitted ? record.steps.filter(isOperation) : []).map((step, index): EntryChange => {
      const change = changes[index]
      if (step.kind !== 'put' || change?.kind !== 'del' || !this.lifetimes.isDeclared(text(step.key))) return step
      this.expiredPuts.push({ key: text(step.key), value: text(step.value), seq: at })
      expired.push(change)
      return { kind: 'del', key: step.key }
    })
    if (describe(changes) !== describe(writes))
      throw new Error(`X7: ${record.attempt} ends with '${describe(changes)}' instead of '${describe(writes)}'`)
    this.#apply(expired)
  }

  /** True for a write that leaves a lock with its holder. It may pass a prepared check (rule F2). */
  #isRenewal(change: EntryChange): boolean {
    const before = this.states.at(-1)!.get(text(change.key))
    if (change.kind !== 'put' || !isLockKey(change.key) || before === undefined) return false
    const [old, next] = [before, text(change.value)].map(value => JSON.parse(value) as LockRecord)
    return old!.holder === next!.holder && old!.phase === undefined && next!.phase === undefined
  }

  /** @returns the writes of the participants */
  #commit({ attempt, votes }: CommitRecord): EntryChange[] {
    this.decisions++
    return [...votes].flatMap(([partition, seq]) => {
      const part = [...this.#partitions[partition]!.prepared.values()].find(other => other.seq === seq)
      if (part?.record.attempt !== attempt)
        throw new Error(`X4: ${attempt} has committed, but partition ${partition} has no record at ${seq}`)
      part.isCommitted = true
      return part.record.steps.filter(isOperation)
    })
  }

  #apply(changes: readonly EntryChange[]): void {
    if (changes.length === 0) return
    this.onCommit(changes)
    const texts = changes.map(one => ({ key: text(one.key), value: one.kind === 'put' ? text(one.value) : undefined }))
    this.lifetimes.committed(texts)
    const state = new Map(this.states.at(-1))
    const values = new Set<string>()
    for (const { key, value } of texts) {
      if (value === undefined) state.delete(key)
      else {
        state.set(key, value)
        values.add(value)
      }
    }
    this.states.push(state)
    for (const value of values) this.#written.set(value, [...this.momentsOf(value), this.now])
  }
}
