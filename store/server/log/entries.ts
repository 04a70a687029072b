/**
 * Defines a partition's history: entries, ballots, positions and replica groups.
 *
 * Each group serves one generation. The last entry of a generation is a stop sign that names the next group, which
 * starts from exactly that state (Lamport, Malkhi and Zhou, "Reconfiguring a State Machine", SIGACT News 2010). An
 * entry's `seq` is its log index. Indexes are consecutive across generations, and each entry carries the ballot of the
 * leader that proposed it.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { OperationId } from '../../protocol/client-messages.ts'
import type { FailedCondition } from '../../base/errors.ts'
import { changeCount, EncodedWrite, NUMBER_MAX, payloadBytes } from './encoded-write.ts'
import { clientHash, operationFingerprint } from './fingerprint.ts'
import { CLOCK_KEY } from '../../protocol/records/clock-record.ts'
import { ERA_NUMBERS } from '../../protocol/cluster/force-order.ts'
import { sameKey } from '../../protocol/records/key-range.ts'
import type { Ballot, LogPosition } from '../../protocol/records/log-position.ts'

/** Lower than every leader's ballot. Also the ballot of a generation's base position. */
export const NO_BALLOT: Ballot = Object.freeze({ epoch: 0, attempt: 0, store: '' as StoreId })

export function compareBallots(a: Ballot, b: Ballot): number {
  if (a === b) return 0
  if (a.epoch !== b.epoch) return a.epoch - b.epoch
  if (a.attempt !== b.attempt) return a.attempt - b.attempt
  if (a.store === b.store) return 0
  return a.store < b.store ? -1 : 1
}

/**
 * Compares the ends of two logs by ballot, then by index. By index alone, an old leader's long log would win over
 * entries that a later leader committed (rule S3).
 */
export function comparePositions(a: LogPosition, b: LogPosition): number {
  return compareBallots(a.ballot, b.ballot) || a.seq - b.seq
}

/** The fixed set of stores that holds a partition for one generation. */
export interface Group {
  readonly generation: number
  /** In order of preference: the first live member should lead. */
  readonly members: readonly StoreId[]
  /**
   * The index of the stop sign that this generation starts from, or 0 for generation 0. A restore or a forced recovery
   * makes one up.
   */
  readonly base: number
  /**
   * The position just before the stop sign, in the previous generation. A store whose durable log has this position
   * holds the generation's whole base state, even if the stop sign never reached it.
   */
  readonly previous: LogPosition
  /** The epoch whose placement this group implements, or partly implements if it is an interim group. */
  readonly epoch: number
  /** The epoch of the partition's latest forced recovery, if any (see ../replication/generations.ts). */
  readonly forced?: number
}

/** The committed entries in `(from, to]`, none of which changes a key. */
export interface KeylessRange {
  readonly from: number
  readonly to: number
}

/** The keys of a write whose values the log has dropped. Deltas are built from them. */
export interface ChangedKeys {
  readonly keys: readonly Uint8Array[]
  /** The original size of the keys and values. */
  readonly bytes: number
}

/**
 * A change to one key. `expires` is the partition time from which the value may be removed (see
 * ../replication/leader/guards/expiry.ts).
 */
export type EntryChange =
  | { readonly kind: 'put'; readonly key: Uint8Array; readonly value: Uint8Array; readonly expires?: number }
  | { readonly kind: 'del'; readonly key: Uint8Array }

/**
 * The content of an entry. `time` is the partition time at which the leader logged it, in milliseconds. It never
 * decreases along a history, and a new leader continues from the latest value (see
 * ../replication/leader/guards/partition-clock.ts).
 *
 * A write may be an `EncodedWrite`, which cannot be spread or serialized directly. See `plainEntry`.
 */
export type EntryBody =
  | { readonly kind: 'noop'; readonly time?: number }
  | {
      readonly kind: 'write'
      readonly id: OperationId
      /**
       * Null once compaction has dropped the values. The entry still records that the write happened, and its result.
       */
      readonly operations: readonly EntryChange[] | null
      /** Set when `operations` is null, unless the keys are too large to keep. */
      readonly changed?: ChangedKeys
      /**
       * Set if a condition failed, in which case the write changes nothing. The failure is logged so that a retry gets
       * the same response, even if the key has changed since (rule S9).
       */
      readonly failed?: FailedCondition
      /**
       * A command's result (../../protocol/command-outcome.ts), logged so that a retry gets the same response. Large
       * results are dropped with the values.
       */
      readonly outcome?: Uint8Array | undefined
      readonly time?: number | undefined
      /**
       * Set on entries that remove expired values. After this entry, every earlier value that expires by this time is
       * gone.
       */
      readonly swept?: number
    }
  /** The last entry of a generation. */
  | { readonly kind: 'stop'; readonly next: Group }

export interface Entry {
  readonly seq: number
  readonly ballot: Ballot
  readonly body: EntryBody
}

/**
 * The lowest ballot of a generation, which belongs to the group's first member. Entering a generation implies promising
 * this ballot, so that member can lead without an election.
 */
export function inheritedBallot({ epoch, members }: Group): Ballot {
  return { epoch, attempt: 0, store: members[0]! }
}

export const sameMembers = (a: readonly StoreId[], b: readonly StoreId[]): boolean =>
  a.length === b.length && a.every((member, index) => member === b[index])

/** Returns the entry as plain objects, which can be spread and serialized. */
export function plainEntry(entry: Entry): Entry {
  const { seq, ballot, body } = entry
  return body instanceof EncodedWrite ? { seq, ballot, body: body.decoded() } : entry
}

/** True for a write whose values were dropped. */
export const isKeysOnly = ({ body }: Entry): boolean =>
  body.kind === 'write' && !(body instanceof EncodedWrite) && body.operations === null

/** True for an entry that only logs the partition time. */
export const isStamp = (body: EntryBody | undefined): boolean => body?.kind === 'noop' && body.time !== undefined

/**
 * True if an entry certainly changes no key, like a no-op, a stop sign, or a write whose condition failed. The clock
 * record does not count: every new leader writes it, and no watch can see it.
 */
export function isKeyless(body: EntryBody): boolean {
  if (body.kind !== 'write') return true
  if (body instanceof EncodedWrite) return false
  const { operations, changed } = body
  return (operations?.every(({ key }) => isClockKey(key)) ?? changed?.keys.every(isClockKey)) === true
}

const isClockKey = (key: Uint8Array): boolean => sameKey(key, CLOCK_KEY)

/** The fingerprint of an entry's operation id, or 0 if it has none. */
export const fingerprintOf = ({ body }: Entry): number => (body.kind === 'write' ? operationFingerprint(body.id) : 0)

/** The hash of the client that wrote an entry. A leader's own entries have the empty client id. */
export const writerOf = (body: EntryBody): number => clientHash(body.kind === 'write' ? body.id.client : '')

/** `entryBytes` of the ordinary write that starts at `bytes[start]`. */
export const writeBytes = (bytes: Uint8Array, start: number): number =>
  96 + 16 * changeCount(bytes, start) + payloadBytes(bytes, start)

/** The approximate size of an entry on disk and on the wire, in bytes. */
export function entryBytes(entry: Entry): number {
  if (entry.body instanceof EncodedWrite) return writeBytes(entry.body.block.bytes, entry.body.start)
  if (entry.body.kind !== 'write') return 64
  let bytes = 96 + (entry.body.outcome?.length ?? 0)
  for (const operation of entry.body.operations ?? [])
    bytes += 16 + operation.key.length + (operation.kind === 'put' ? operation.value.length : 0)
  for (const key of entry.body.changed?.keys ?? []) bytes += 16 + key.length
  return bytes
}

export const totalBytes = (entries: readonly Entry[]): number =>
  entries.reduce((bytes, entry) => bytes + entryBytes(entry), 0)

/**
 * Approximate heap sizes without key and value bytes: an entry (including its row in the log), an operation, and a key.
 */
const HEAP_ENTRY_BYTES = 450
const HEAP_OPERATION_BYTES = 450
const HEAP_KEY_BYTES = 200
/** The same for an encoded write, without its bytes: its row in the log, and its headers in a block. */
export const HEAP_ENCODED_BYTES = 120

/** The approximate heap size of an entry, in bytes. */
export function heapBytes({ body }: Pick<Entry, 'body'>): number {
  if (body instanceof EncodedWrite) return HEAP_ENCODED_BYTES + body.length
  let bytes = HEAP_ENTRY_BYTES
  if (body.kind !== 'write') return bytes
  bytes += body.outcome?.length ?? 0
  for (const operation of body.operations ?? [])
    bytes += HEAP_OPERATION_BYTES + operation.key.length + (operation.kind === 'put' ? operation.value.length : 0)
  for (const key of body.changed?.keys ?? []) bytes += HEAP_KEY_BYTES + key.length
  return bytes
}

/**
 * Maximum total `keysOnlyBytes` of the entries in one message. This keeps a message below a million MessagePack values:
 * a keys-only entry counts 96 bytes and has up to 42 values, and a key counts at least 16 bytes and is one value.
 */
export const KEYS_ONLY_BYTES_MAX = 1024 * 1024

/** The approximate size of an entry without its values, in bytes. */
export function keysOnlyBytes(entry: Entry): number {
  const { body } = plainEntry(entry)
  if (body.kind !== 'write' || body.operations === null) return entryBytes(entry)
  const keysBytes = body.operations.reduce((sum, { key }) => sum + key.length, 0)
  return (
    96 +
    (body.outcome?.length ?? 0) +
    (keysBytes <= CHANGED_KEYS_BYTES_MAX ? 16 * body.operations.length + keysBytes : 0)
  )
}

const NO_KEYS: ChangedKeys = Object.freeze({ keys: Object.freeze([]), bytes: 0 })

/** Returns the keys that an entry changes, or undefined if the log no longer has them. */
export function changedKeysOf(entry: Entry): ChangedKeys | undefined {
  const { body } = plainEntry(entry)
  if (body.kind !== 'write') return NO_KEYS
  if (body.operations === null) return body.changed
  let bytes = 0
  for (const operation of body.operations)
    bytes += operation.key.length + (operation.kind === 'put' ? operation.value.length : 0)
  return { keys: body.operations.map(({ key }) => key), bytes }
}

/** Maximum total size of the keys that a keys-only entry keeps, in bytes. An entry with more keeps none. */
export const CHANGED_KEYS_BYTES_MAX = 512

/**
 * Returns the keys-only form of an entry. The keys and the outcome are copied, because the originals may be views that
 * keep a whole message alive.
 */
export function withoutValues(original: Entry): Entry {
  const entry = plainEntry(original)
  const { body } = entry
  if (body.kind !== 'write' || body.operations === null) return entry
  const { keys, bytes } = changedKeysOf(entry)!
  const keepsKeys = keys.reduce((sum, key) => sum + key.length, 0) <= CHANGED_KEYS_BYTES_MAX
  return {
    ...entry,
    body: {
      ...body,
      operations: null,
      ...(body.outcome !== undefined && { outcome: new Uint8Array(body.outcome) }),
      ...(keepsKeys ? { changed: { keys: keys.map(key => new Uint8Array(key)), bytes } } : {})
    }
  }
}

/** Maximum size of a command result that a keys-only entry keeps on disk, in bytes. */
export const OUTCOME_KEPT_BYTES_MAX = 512

/** Returns an entry as compaction leaves it: without values, and without its command result if that is large. */
export function compacted(entry: Entry): Entry {
  const stripped = withoutValues(entry)
  return stripped.body.kind === 'write' && (stripped.body.outcome?.length ?? 0) > OUTCOME_KEPT_BYTES_MAX
    ? withoutOutcome(stripped)
    : stripped
}

/** Returns an entry without its command result. */
export function withoutOutcome(entry: Entry): Entry {
  const { body } = entry
  if (body.kind !== 'write' || body.outcome === undefined) return entry
  const { outcome: _, ...rest } = body
  return { ...entry, body: rest }
}

/** Returns a keys-only entry without its keys. One that changes no key still says so. */
export function withoutKeys(entry: Entry): Entry {
  const { body } = entry
  if (body.kind !== 'write' || body.changed === undefined || isKeyless(body)) return entry
  const { changed: _, ...rest } = body
  return { ...entry, body: rest }
}

/** The partition's time in an entry, if it carries one. */
export const timeOf = ({ body }: Pick<Entry, 'body'>): number | undefined =>
  body.kind === 'stop' ? undefined : body.time

/** The operation id for a write that the leader itself logs at `seq`. No client has an empty id. */
export const ownOperation = (seq: number): OperationId => ({ client: '', number: seq, base: seq })

export const operationName = (id: OperationId): string => `${id.client}/${id.number}`

/**
 * Log indexes per era. A forced partition continues at the start of a later era
 * (../../protocol/cluster/force-order.ts).
 */
export { ERA_NUMBERS }

export const eraOf = (seq: number): number => Math.floor(seq / ERA_NUMBERS)

export { NUMBER_MAX }
