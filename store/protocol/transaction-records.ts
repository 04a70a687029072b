/**
 * The records that transactions store in a partition, and their format on disk (rule X1).
 *
 * Records are ordinary items under internal keys, so replication, full transfers and restarts carry them like any other
 * data. They occupy numbered slots, and one more key holds the number of slots. A new leader therefore needs only point
 * reads.
 *
 *     coterie.transaction/slots    the number of slots
 *     coterie.transaction/<slot>   [0, attempt, home, age, steps]           a participant's prepared part
 *                                  [1, attempt, operation, [partition, seq, ...]]   a home's decision to commit
 *
 *     step                         [0, key, value, ttlMs or 0, keepTtl]   put
 *                                  [1, key]                               delete
 *                                  [2, key]                               check of a key
 *                                  [3, from, to]                          check of a range
 *                                  [4, key, value, session]               put of an ephemeral key
 *                                  [5, key, by]                           increment
 *
 * Values are MessagePack. Conditions are not stored: they held when the part was prepared, and its locks keep them
 * true.
 *
 * Pure.
 */
import { Packr } from 'msgpackr/pack'
import type { TransactionStep } from './client-messages.ts'
import { isInternalKey } from './records/internal-keys.ts'

const RECORD_KEY_PREFIX = 'coterie.transaction/'
export const SLOT_COUNT_KEY: Uint8Array = Buffer.from(`${RECORD_KEY_PREFIX}slots`)
const keyOfSlot = (slot: number): Uint8Array => Buffer.from(`${RECORD_KEY_PREFIX}${slot}`)
/** Nearly all transactions use the first few slots. */
const FIRST_SLOT_KEYS = Array.from({ length: 64 }, (_, slot) => keyOfSlot(slot))
export const slotKey = (slot: number): Uint8Array => FIRST_SLOT_KEYS[slot] ?? keyOfSlot(slot)

export const isRecordKey = (key: Uint8Array): boolean =>
  isInternalKey(key) && Buffer.from(key).toString().startsWith(RECORD_KEY_PREFIX)

/** A participant's part of a transaction. It is both the lock and the writes that a commit will apply. */
export interface PreparedRecord {
  readonly kind: 'prepared'
  readonly attempt: string
  readonly home: number
  readonly age: number
  readonly steps: readonly TransactionStep[]
}

/** States that an attempt has committed. The home keeps it until every participant has finished. */
export interface CommitRecord {
  readonly kind: 'decision'
  readonly attempt: string
  /** The name of the client's operation. */
  readonly operation: string
  /** For each participant, the log index of its prepared record. */
  readonly votes: ReadonlyMap<number, number>
}

export type TransactionRecord = PreparedRecord | CommitRecord

type StoredStep =
  | readonly [0, Uint8Array, Uint8Array, number, boolean]
  | readonly [1 | 2, Uint8Array]
  | readonly [3, Uint8Array, Uint8Array | null]
  | readonly [4, Uint8Array, Uint8Array, number]
  | readonly [5, Uint8Array, number]
type StoredRecord =
  readonly [0, string, number, number, readonly StoredStep[]] | readonly [1, string, string, readonly number[]]

const packr = new Packr({ useRecords: false })

/** Copies the result, which is otherwise a view of the encoder's large buffer. */
export const encodeSlotCount = (count: number): Uint8Array => Buffer.from(packr.pack(count))

/** Maximum number of transactions in progress in one partition. Further transactions back off. */
export const SLOTS_MAX = 1024

/** The number of slots starts at 2, and doubles. */
const SLOT_COUNTS = Array.from({ length: Math.log2(SLOTS_MAX) }, (_, index) => 2 << index)

const slotCountOf = (bytes: Uint8Array): number | undefined =>
  SLOT_COUNTS.find(count => Buffer.compare(encodeSlotCount(count), bytes) === 0)

/** Reads stored data: false for a user's value that Coterie 0.1.0 stored under the same key. */
export const isSlotCount = (bytes: Uint8Array): boolean => slotCountOf(bytes) !== undefined

/** If the value is a user's, any slot may be in use. */
export const decodeSlotCount = (bytes: Uint8Array): number => slotCountOf(bytes) ?? SLOTS_MAX

/** Reads stored data: false for a user's value that Coterie 0.1.0 stored under the key of a slot. */
export function isRecord(bytes: Uint8Array): boolean {
  // An array of five items that starts with 0, or of four that starts with 1.
  if (!((bytes[0] === 0x95 && bytes[1] === 0) || (bytes[0] === 0x94 && bytes[1] === 1))) return false
  try {
    return typeof decodeRecord(bytes).attempt === 'string'
  } catch {
    return false
  }
}

/** The result is a view of the encoder's large buffer. The log copies it. */
export function encodeRecord(record: TransactionRecord): Uint8Array {
  if (record.kind === 'prepared')
    return packr.pack([0, record.attempt, record.home, record.age, record.steps.map(storedStep)] satisfies StoredRecord)
  const votes: number[] = []
  for (const [partition, seq] of record.votes) votes.push(partition, seq)
  return packr.pack([1, record.attempt, record.operation, votes] satisfies StoredRecord)
}

export function decodeRecord(bytes: Uint8Array): TransactionRecord {
  const stored = packr.unpack(Buffer.from(bytes)) as StoredRecord
  if (stored[0] === 0) {
    const [, attempt, home, age, steps] = stored
    return { kind: 'prepared', attempt, home, age, steps: steps.map(loadedStep) }
  }
  const [, attempt, operation, numbers] = stored
  const votes = new Map<number, number>()
  for (let index = 0; index < numbers.length; index += 2) votes.set(numbers[index]!, numbers[index + 1]!)
  return { kind: 'decision', attempt, operation, votes }
}

function storedStep(step: TransactionStep): StoredStep {
  switch (step.kind) {
    case 'put':
      if (step.session !== undefined) return [4, step.key, step.value, step.session]
      return [0, step.key, step.value, step.ttlMs ?? 0, step.keepTtl === true]
    case 'del':
      return [1, step.key]
    case 'increment':
      return [5, step.key, step.by]
    case 'check':
      return [2, step.key]
    case 'checkRange':
      return [3, step.key, step.to]
  }
}

function loadedStep(step: StoredStep): TransactionStep {
  switch (step[0]) {
    case 0: {
      const [, key, value, ttlMs, keepTtl] = step
      return { kind: 'put', key, value, ...(ttlMs > 0 && { ttlMs }), ...(keepTtl && { keepTtl }) }
    }
    case 1:
      return { kind: 'del', key: step[1] }
    case 2:
      return { kind: 'check', key: step[1], ifVersion: 0 }
    case 3:
      return { kind: 'checkRange', key: step[1], to: step[2], since: 0 }
    case 4:
      return { kind: 'put', key: step[1], value: step[2], session: step[3] }
    case 5:
      return { kind: 'increment', key: step[1], by: step[2] }
  }
}
