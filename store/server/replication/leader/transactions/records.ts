/**
 * Logs the entries of transactions, allocates the slots of their records, and loads the records for a new leader.
 *
 * The entry that first creates slots carries the partition's time (../guards/expiry.ts). A history without any time
 * therefore has no records, and its leader serves without reading the disk.
 *
 * Pure.
 */
import { type EntryChange, ownOperation } from '../../../log/entries.ts'
import type { FailedCondition } from '../../../../base/errors.ts'
import type { Operation, OperationId } from '../../../../protocol/client-messages.ts'
import {
  decodeRecord,
  decodeSlotCount,
  encodeRecord,
  encodeSlotCount,
  isRecord,
  SLOT_COUNT_KEY,
  SLOTS_MAX,
  slotKey,
  type TransactionRecord
} from '../../../../protocol/transaction-records.ts'
import type { Conditions } from '../guards/conditions.ts'
import type { Expiry } from '../guards/expiry.ts'
import type { Term } from '../../state/term.ts'

interface LoadedRecord {
  readonly slot: number
  /** The log index of the entry that wrote the record. */
  readonly seq: number
  readonly record: TransactionRecord
}

/** What an entry has for a client's operation, if it is its outcome or a finish. */
export interface ClientEntry {
  readonly id: OperationId | undefined
  readonly operations: readonly Operation[]
  /** The result of a command. */
  readonly outcome: Uint8Array | undefined
}

/** The contents of one log entry. */
interface TransactionEntry extends Partial<ClientEntry> {
  readonly failed?: FailedCondition
  /** In a finish, the log index of the prepared record. */
  readonly preparedAt?: number
  readonly store?: { readonly slot: number; readonly record: TransactionRecord }
  readonly erase?: readonly number[]
}

interface RecordItem {
  readonly value: Uint8Array
  readonly seq: number
}

export class TransactionRecords {
  readonly #term: Term
  readonly #conditions: Conditions
  readonly #expiry: Expiry
  /** The number of slots, as of the end of the log. It never shrinks. */
  #count = 0
  /** By slot, true if it has a record. */
  readonly #used: boolean[] = []

  constructor(term: Term, conditions: Conditions, expiry: Expiry) {
    this.#term = term
    this.#conditions = conditions
    this.#expiry = expiry
  }

  /** Reads all records as of the end of the log. The lock table keeps the log from changing them meanwhile. */
  load(then: (records: readonly LoadedRecord[]) => void): void {
    if (this.#term.data.log.time === 0) return then([])
    this.#read([SLOT_COUNT_KEY], ([count]) => {
      this.#count = count == null ? 0 : decodeSlotCount(count.value)
      this.#read(
        Array.from({ length: this.#count }, (_, slot) => slotKey(slot)),
        items => {
          const records = items.flatMap((item, slot) =>
            item === null || !isRecord(item.value) ? [] : [{ slot, seq: item.seq, record: decodeRecord(item.value) }]
          )
          for (const { slot } of records) this.#used[slot] = true
          then(records)
        }
      )
    })
  }

  #read(keys: readonly Uint8Array[], then: (items: readonly (RecordItem | null)[]) => void): void {
    // Takes the unapplied values now: they may have left memory by the time the disk returns an older value.
    const inMemory = keys.map(key => this.#conditions.latest(key))
    if (!inMemory.includes(undefined)) return then(inMemory as (RecordItem | null)[])
    this.#conditions.read(keys, found => {
      then(inMemory.map((item, index) => (item === undefined ? (found[index] ?? null) : item)))
    })
  }

  /** Returns the lowest free slot, or undefined if there is none. The caller must `append` a record to it at once. */
  freeSlot(): number | undefined {
    let slot = 0
    while (this.#used[slot] === true) slot++
    return slot < SLOTS_MAX ? slot : undefined
  }

  /** Appends one entry to the log. @returns its index */
  append({ id, failed, outcome, operations = [], preparedAt, store, erase = [] }: TransactionEntry): number {
    const written = this.#expiry.changes(operations, preparedAt)
    const changes: EntryChange[] = written.operations.slice()
    let { time } = written
    for (const slot of erase) {
      this.#used[slot] = false
      changes.push({ kind: 'del', key: slotKey(slot) })
    }
    if (store !== undefined) {
      for (const step of store.record.kind === 'prepared' ? store.record.steps : []) {
        if (step.kind !== 'put' || step.ttlMs === undefined) continue
        // The TTL counts from this entry, however late the finish comes.
        this.#expiry.beforeTtl(step.key)
        time ??= this.#expiry.takeTime()
      }
      this.#used[store.slot] = true
      changes.push({ kind: 'put', key: slotKey(store.slot), value: encodeRecord(store.record) })
      if (store.slot >= this.#count) {
        this.#count = Math.max(2, 2 * this.#count)
        changes.push({ kind: 'put', key: SLOT_COUNT_KEY, value: encodeSlotCount(this.#count) })
        time ??= this.#expiry.takeTime()
      }
    }
    id ??= ownOperation(this.#term.data.log.last + 1)
    const body = { kind: 'write', id, operations: changes } as const
    if (failed === undefined && outcome === undefined && time === undefined) return this.#conditions.append(body)
    return this.#conditions.append({
      ...body,
      ...(failed !== undefined && { failed }),
      ...(outcome !== undefined && { outcome }),
      ...(time !== undefined && { time })
    })
  }
}
