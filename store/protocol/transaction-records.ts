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
 *                                  [2, attempt, home, age, steps, [client, number, base], participants]
 *                                                                           a home's own part, from level 7
 *                                  [3, attempt, operation, participants]    a home's decision to abort, from level 7
 *     coterie.transaction/1024     [home, seq, ...]                         a participant's fences, from level 7
 *
 *     step                         [0, key, value, ttlMs or 0, keepTtl]   put
 *                                  [1, key]                               delete
 *                                  [2, key]                               check of a key
 *                                  [3, from, to]                          check of a range
 *                                  [4, key, value, session]               put of an ephemeral key
 *
 * Values are MessagePack. Conditions are not stored: they held when the part was prepared, and its locks keep them
 * true.
 *
 * Pure.
 */
import { Packr } from 'msgpackr/pack'
import type { OperationId, TransactionStep } from './client-messages.ts'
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

/** The home's part of an early attempt, with all that a later leader needs to decide it. */
export interface OpenRecord extends Omit<PreparedRecord, 'kind'> {
  readonly kind: 'open'
  readonly id: OperationId
  readonly participants: readonly number[]
}

/** States that an early attempt is aborted. The home keeps it until none of these participants can have a part. */
export interface AbortRecord {
  readonly kind: 'abort'
  readonly attempt: string
  readonly operation: string
  readonly participants: readonly number[]
}

export type TransactionRecord = PreparedRecord | CommitRecord | OpenRecord | AbortRecord

type StoredStep =
  | readonly [0, Uint8Array, Uint8Array, number, boolean]
  | readonly [1 | 2, Uint8Array]
  | readonly [3, Uint8Array, Uint8Array | null]
  | readonly [4, Uint8Array, Uint8Array, number]
type StoredRecord =
  | readonly [0, string, number, number, readonly StoredStep[]]
  | readonly [1 | 3, string, string, readonly number[]]
  | readonly [2, string, number, number, readonly StoredStep[], readonly [string, number, number], readonly number[]]

const packr = new Packr({ useRecords: false })

/** Copies the result, which is otherwise a view of the encoder's large buffer. */
export const encodeSlotCount = (count: number): Uint8Array => Buffer.from(packr.pack(count))

/** Maximum number of transactions in progress in one partition. Further transactions back off. */
export const SLOTS_MAX = 1024

/** Every release has reserved the keys with a number, and no slot has this one. */
export const FENCES_KEY: Uint8Array = keyOfSlot(SLOTS_MAX)

/** The number of slots starts at 2, and doubles. */
const SLOT_COUNTS = Array.from({ length: Math.log2(SLOTS_MAX) }, (_, index) => 2 << index)

const slotCountOf = (bytes: Uint8Array): number | undefined =>
  SLOT_COUNTS.find(count => Buffer.compare(encodeSlotCount(count), bytes) === 0)

/** Reads stored data: false for a user's value that Coterie 0.1.0 stored under the same key. */
export const isSlotCount = (bytes: Uint8Array): boolean => slotCountOf(bytes) !== undefined

/** If the value is a user's, any slot may be in use. */
export const decodeSlotCount = (bytes: Uint8Array): number => slotCountOf(bytes) ?? SLOTS_MAX

/** By kind, the first byte of a record: that of an array of four, five or seven items. */
const RECORD_HEADS = Object.freeze([0x95, 0x94, 0x97, 0x94])

/** Reads stored data: false for a user's value that Coterie 0.1.0 stored under the key of a slot. */
export function isRecord(bytes: Uint8Array): boolean {
  if (bytes.length < 2 || bytes[0] !== RECORD_HEADS[bytes[1]!]) return false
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
  if (record.kind === 'decision')
    return packr.pack([1, record.attempt, record.operation, flattened(record.votes)] satisfies StoredRecord)
  if (record.kind === 'abort')
    return packr.pack([3, record.attempt, record.operation, record.participants] satisfies StoredRecord)
  const { attempt, home, age, steps, id, participants } = record
  const operation = [id.client, id.number, id.base] as const
  return packr.pack([2, attempt, home, age, steps.map(storedStep), operation, participants] satisfies StoredRecord)
}

export function decodeRecord(bytes: Uint8Array): TransactionRecord {
  const stored = packr.unpack(Buffer.from(bytes)) as StoredRecord
  if (stored[0] === 0) {
    const [, attempt, home, age, steps] = stored
    return { kind: 'prepared', attempt, home, age, steps: steps.map(loadedStep) }
  }
  if (stored[0] === 2) {
    const [, attempt, home, age, steps, [client, number, base], participants] = stored
    return {
      kind: 'open',
      attempt,
      home,
      age,
      steps: steps.map(loadedStep),
      id: { client, number, base },
      participants
    }
  }
  const [kind, attempt, operation, numbers] = stored
  if (kind === 3) return { kind: 'abort', attempt, operation, participants: numbers }
  return { kind: 'decision', attempt, operation, votes: paired(numbers) }
}

/** Like `encodeRecord`, for the log index of each home up to which its early attempts are refused. */
export const encodeFences = (fences: ReadonlyMap<number, number>): Uint8Array => packr.pack(flattened(fences))

/** Reads stored data: undefined for a user's value that Coterie 0.1.0 stored under the same key. */
export function decodeFences(bytes: Uint8Array): Map<number, number> | undefined {
  let stored: unknown
  try {
    stored = packr.unpack(Buffer.from(bytes))
  } catch {
    return undefined
  }
  const isFences = Array.isArray(stored) && stored.length > 0 && stored.length % 2 === 0
  return isFences && (stored as unknown[]).every(Number.isSafeInteger) ? paired(stored as number[]) : undefined
}

function flattened(indexes: ReadonlyMap<number, number>): number[] {
  const numbers: number[] = []
  for (const [partition, seq] of indexes) numbers.push(partition, seq)
  return numbers
}

function paired(numbers: readonly number[]): Map<number, number> {
  const indexes = new Map<number, number>()
  for (let index = 0; index < numbers.length; index += 2) indexes.set(numbers[index]!, numbers[index + 1]!)
  return indexes
}

function storedStep(step: TransactionStep): StoredStep {
  switch (step.kind) {
    case 'put':
      if (step.session !== undefined) return [4, step.key, step.value, step.session]
      return [0, step.key, step.value, step.ttlMs ?? 0, step.keepTtl === true]
    case 'del':
      return [1, step.key]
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
  }
}
