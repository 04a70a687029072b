/**
 * The records in a node's database, in layout version 5.
 *
 *     m                                          identity
 *     c                                          checkpoint: how much of the write-ahead log the database reflects
 *     r                                          how far each peer's log has been durable (../../peers/write-marks.ts)
 *     f <segment:4>                              a segment's size, and how much of it is live
 *     g <epoch:6>                                rebalance stats of one epoch; epoch 0 sums the dropped epochs
 *     s <partition:2>                            state record of one partition
 *     p <partition:2>                            <compactedIndex:6> <time:6> <applied:6>, if newer than the state
 *     i <partition:2> <dataId:4> <segment:4>     log index: <first seq:6> <summaries> (../../log/entry-summary.ts)
 *     d <partition:2> <dataId:4> <key>           data: <seq:6> [<expires:6>] <value or pointer>
 *     e <partition:2> <dataId:4> <time:6> <key>  expiry index: <seq:6>
 *     k <key>                                    key index: the replicas that have the key (key-index.ts)
 *     b <number:6>                               number of a recent batch (batch-chain.ts)
 *     u <layer:4> <database key>                 undo log: an earlier record, or nothing (../reads/undo-log.ts)
 *     w <segment:4> [<end:4>]                    segments, for a storage plugin only (database-segments.ts)
 *     l <partition:2> <dataId:4> <seq:6>         log entries of layout 2, until they are migrated (migration.ts)
 *
 * A data ID distinguishes the replicas of one partition on a node, such as the current replica and an incoming
 * full transfer. In a data record, the top two bits of `seq` flag an expiry time and a pointer. A pointer is
 * `<segment:4> <offset:4> <length:4> <checksum:4>`.
 *
 * Numbers are big-endian, so keys sort numerically. Every record ends with a checksum of its key and value. Membership
 * keeps its records under the prefix `!membership!`. Everything read from disk is validated like a message from the
 * network.
 *
 * Pure.
 */
// Unlike 'msgpackr/pack', this entry point also loads the native string decoder, which all decoders then use.
import { Packr } from 'msgpackr'
import { checks } from '../../../base/validation.ts'
import { StoreError } from '../../../base/errors.ts'
import type { DurableState } from '../../log/store-writes.ts'
import type { ExpiryRecord } from '../../replication/protocol/effects.ts'
import { read16, read32, read48, write16, write32, write48 } from '../../log/big-endian.ts'
import { copyBytes } from '../../log/byte-writer.ts'
import { checksumOfRange } from '../../log/item-hashes.ts'
import { validateBallot, validateGroup } from '../../log/entry-validation.ts'
import {
  CHECKSUM_BYTES,
  checksumError,
  damaged,
  matchesChecksum,
  verifyChecksum,
  writeChecksum,
  writeChecksumAt
} from './checksum.ts'
import { FORMAT_VERSIONS } from '../../../protocol/cluster/versions.ts'

export const LAYOUT_VERSION: number = FORMAT_VERSIONS.layout
/** The oldest layout that can be migrated on open. */
const OLDEST_LAYOUT_VERSION = FORMAT_VERSIONS.layoutOldest

/** Options that make the database use raw bytes, regardless of its default encodings. */
export const BINARY = Object.freeze({ keyEncoding: 'view', valueEncoding: 'view' } as const)

/** The first byte of each kind of key. */
export const TAG = Object.freeze({
  identity: 0x6d,
  checkpoint: 0x63,
  marks: 0x72,
  segment: 0x66,
  rebalanceStats: 0x67,
  state: 0x73,
  positions: 0x70,
  log: 0x69,
  data: 0x64,
  expiry: 0x65,
  index: 0x6b,
  batch: 0x62,
  undo: 0x75,
  chunk: 0x77,
  oldLog: 0x6c
})
const packr = new Packr({ useRecords: false })

/** The identity record of a data directory. The field names are part of the layout. */
export interface Identity {
  readonly version: number
  /**
   * Where the segments are stored. Undefined until the write-ahead log exists, as in a new directory or in layout 2.
   * From then on it never changes, whichever place the engine prefers.
   */
  readonly segments?: 'files' | 'database'
  readonly storeId: string
  readonly clusterName: string
  /** Undefined until the node first becomes a member of a cluster. */
  readonly clusterId: string | undefined
  /** How many times a node has started on this directory (rule R3). */
  readonly incarnation: number
  /** The members' last known addresses, used as seeds on the next start. */
  readonly addresses: readonly string[]
  /**
   * Present if the last run acknowledged writes before syncing them, and did not shut down cleanly. The value is that
   * run's boot ID. If the machine has rebooted since, some acknowledged writes may be missing.
   */
  readonly unsynced?: string
  /** The wall-clock time of the last view change. A recovery from a file-system snapshot bounds its age with it. */
  readonly viewChangedAt?: number
  /** Set once a peer has found that the directory was rolled back (rule S15). Only `restored` starts it again. */
  readonly rolledBack?: boolean
  /** Damage that an earlier run found. If set, the directory must not be used again. */
  readonly damage?: string
  /** The highest cluster level whose records the directory may contain (rule U5). Absent for the first level. */
  readonly level?: number
  /**
   * The directory's origin, recorded as `home`. A hint (rule U2), which stored data may lack. Absent if the storage has
   * no directory.
   */
  readonly home?: Origin
  /**
   * The wall-clock time at which the directory was checked for undone writes, or 0 if it was created safe (rule D7).
   * A hint (rule U2), which releases up to 0.7.0 drop at every start.
   */
  readonly checkedAt?: number
}

/** Where and how a directory was last used by a member. It tells a copy from the original (rule S23). */
export interface Origin {
  readonly host: string
  readonly path: string
  readonly inode: string
  readonly dev: boolean
  /**
   * Present if the directory began as a copy: the store itself and the peers that must be copies too, as they were then.
   * Directories that releases up to 0.5.0 have written lack it.
   */
  readonly copied?: readonly CopiedStore[]
}

export interface CopiedStore {
  readonly storeId: string
  readonly incarnation: number
}

export const identityKey: Uint8Array = Buffer.from([TAG.identity])

export const checkpointKey: Uint8Array = Buffer.from([TAG.checkpoint])

export const marksKey: Uint8Array = Buffer.from([TAG.marks])

function numberedKey(tag: number, ...numbers: number[]): Uint8Array {
  const key = Buffer.allocUnsafe(1 + 4 * numbers.length)
  key[0] = tag
  numbers.forEach((number, index) => write32(key, 1 + 4 * index, number))
  return key
}

export const segmentKey = (segment: number): Uint8Array => numberedKey(TAG.segment, segment)
/** With an `end` of 0, the key that marks a segment's existence. */
export const chunkKey = (segment: number, end: number): Uint8Array => numberedKey(TAG.chunk, segment, end)
/** The segment in a `segmentKey` or a `chunkKey`. */
export const segmentOf = (key: Uint8Array): number => read32(key, 1)
export const endOfChunk = (key: Uint8Array): number => read32(key, 5)

export function rebalanceStatsKey(epoch: number): Uint8Array {
  const key = Buffer.alloc(7)
  key[0] = TAG.rebalanceStats
  key.writeUIntBE(epoch, 1, 6)
  return key
}

export function batchKey(number: number): Uint8Array {
  const key = Buffer.allocUnsafe(7)
  key[0] = TAG.batch
  key.writeUIntBE(number, 1, 6)
  return key
}

function partitionKey(tag: number, partition: number): Uint8Array {
  const key = Buffer.allocUnsafe(3)
  key[0] = tag
  write16(key, 1, partition)
  return key
}

export const stateKey = (partition: number): Uint8Array => partitionKey(TAG.state, partition)
export const positionsKey = (partition: number): Uint8Array => partitionKey(TAG.positions, partition)

/** The offset of the user's key in the key of a data record. */
export const USER_KEY_START = 7

function replicaPrefix(tag: number, partition: number, dataId: number, extra: number): Buffer {
  const key = Buffer.allocUnsafe(7 + extra)
  key[0] = tag
  write16(key, 1, partition)
  write32(key, 3, dataId)
  return key
}

export function logKey(partition: number, dataId: number, segment: number): Uint8Array {
  const key = replicaPrefix(TAG.log, partition, dataId, 4)
  write32(key, 7, segment)
  return key
}

export function oldLogKey(partition: number, dataId: number, seq: number): Uint8Array {
  const key = replicaPrefix(TAG.oldLog, partition, dataId, 6)
  write48(key, 7, seq)
  return key
}

/** @param bytes holds the user's key between `start` and `end` */
export function dataKey(
  partition: number,
  dataId: number,
  bytes: Uint8Array,
  start = 0,
  end = bytes.length
): Uint8Array {
  const full = replicaPrefix(TAG.data, partition, dataId, end - start)
  copyBytes(full, USER_KEY_START, bytes, start, end)
  return full
}

/** Writes the part of a `dataKey` before the user's key, and returns the offset after it. */
export function writeDataPrefix(bytes: Uint8Array, start: number, partition: number, dataId: number): number {
  bytes[start] = TAG.data
  return write32(bytes, write16(bytes, start + 1, partition), dataId)
}

/** The database key of a user's key in the key index. */
export function indexKey(key: Uint8Array): Uint8Array {
  const full = Buffer.allocUnsafe(1 + key.length)
  full[0] = TAG.index
  copyBytes(full, 1, key)
  return full
}

/** The database key of a value's record in the expiry index. */
export function expiryKey(partition: number, dataId: number, expires: number, key: Uint8Array): Uint8Array {
  const full = replicaPrefix(TAG.expiry, partition, dataId, 6 + key.length)
  full.writeUIntBE(expires, 7, 6)
  full.set(key, 13)
  return full
}

/** The range of database keys (not user keys) that covers one kind of record, or one replica's records of that kind. */
export interface RecordRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
}

const kindRange = (tag: number): RecordRange => ({ gte: Buffer.from([tag]), lt: Buffer.from([tag + 1]) })

export const ranges = Object.freeze({
  states: kindRange(TAG.state),
  rebalanceStats: kindRange(TAG.rebalanceStats),
  logs: kindRange(TAG.log),
  data: kindRange(TAG.data),
  expiries: kindRange(TAG.expiry),
  index: kindRange(TAG.index),
  batches: kindRange(TAG.batch),
  segments: kindRange(TAG.segment),
  undo: kindRange(TAG.undo),
  chunks: kindRange(TAG.chunk),
  positions: kindRange(TAG.positions),
  oldLogs: kindRange(TAG.oldLog)
})

export function replicaRange(kind: 'log' | 'data' | 'expiry', partition: number, dataId: number): RecordRange {
  const gte = replicaPrefix(TAG[kind], partition, dataId, 0)
  const lt = Buffer.from(gte)
  // Data IDs stay far below 2^32, so the increment never overflows.
  lt.writeUInt32BE(dataId + 1, 3)
  return { gte, lt }
}

export const undoKey = (layer: number, key: Uint8Array): Uint8Array =>
  Buffer.concat([numberedKey(TAG.undo, layer), key])
export const undoRange = (layer: number): RecordRange => ({
  gte: numberedKey(TAG.undo, layer),
  lt: numberedKey(TAG.undo, layer + 1)
})
export const layerOfUndo = (key: Uint8Array): number => read32(key, 1)
/** The database key whose earlier state an undo record holds. */
export const keyOfUndo = (key: Uint8Array): Uint8Array => key.subarray(5)

/** Extracts the partition and data ID from the key of a log index, data or expiry record. */
export function replicaOf(key: Uint8Array): { partition: number; dataId: number } {
  return { partition: read16(key, 1), dataId: read32(key, 3) }
}

/** Combines a partition and a data ID into one number that is unique on this node. */
export const replicaKey = (partition: number, dataId: number): number => dataId * 0x1_0000 + partition

export const isDataKey = (key: Uint8Array): boolean => key[0] === TAG.data
export const isIndexKey = (key: Uint8Array): boolean => key[0] === TAG.index
export const userKeyOfIndex = (key: Uint8Array): Uint8Array => key.subarray(1)
export const isExpiryKey = (key: Uint8Array): boolean => key[0] === TAG.expiry
export const segmentOfLog = (key: Uint8Array): number => read32(key, 7)
export const userKeyOf = (key: Uint8Array): Uint8Array => key.subarray(USER_KEY_START)
export const userKeyLength = (key: Uint8Array): number => key.length - USER_KEY_START
export const partitionOfState = (key: Uint8Array): number => (key[1]! << 8) | key[2]!
export const epochOfRebalanceStats = (key: Uint8Array): number => Buffer.from(key).readUIntBE(1, 6)
export const numberOfBatch = epochOfRebalanceStats

/** The location of a value in a segment. */
export interface Pointer {
  readonly segment: number
  readonly offset: number
  readonly length: number
  readonly checksum: number
}

/** A data record: the version of a key, and its value or a pointer to it. */
export interface DataRecord {
  readonly value: Uint8Array | Pointer
  readonly seq: number
  readonly expires?: number
}

export const isPointer = (value: Uint8Array | Pointer): value is Pointer => !(value instanceof Uint8Array)

const SEQ_BYTES = 6
const EXPIRES_BYTES = 6
export const POINTER_BYTES = 16
/** Flags in the first byte of `seq`. Layout 2 never set `POINTER_BIT`, so its data records need no migration. */
const EXPIRES_BIT = 0x80
const POINTER_BIT = 0x40

/** The size of a data record, whose value or pointer has this length. */
export const recordBytes = (valueLength: number, expires: number | undefined): number =>
  SEQ_BYTES + (expires === undefined ? 0 : EXPIRES_BYTES) + valueLength + CHECKSUM_BYTES

/** Writes the part of a data record before its value, and returns the offset after it. */
export function writeVersion(bytes: Uint8Array, start: number, seq: number, expires: number | undefined): number {
  const at = write48(bytes, start, seq)
  if (expires === undefined) return at
  bytes[start]! |= EXPIRES_BIT
  return write48(bytes, at, expires)
}

/** Writes a pointer into the data record that `writeVersion` has begun at `start`. */
export function writePointer(bytes: Uint8Array, start: number, { segment, offset, length, checksum }: Pointer): void {
  bytes[start]! |= POINTER_BIT
  const at = write32(bytes, write32(bytes, valueStartIn(bytes, start), segment), offset)
  write32(bytes, write32(bytes, at, length), checksum)
}

export function encodeValue(key: Uint8Array, seq: number, value: Uint8Array | Pointer, expires?: number): Uint8Array {
  const record = Buffer.allocUnsafe(recordBytes(isPointer(value) ? POINTER_BYTES : value.length, expires))
  const at = writeVersion(record, 0, seq, expires)
  if (isPointer(value)) writePointer(record, 0, value)
  else record.set(value, at)
  return writeChecksum(key, record)
}

// These functions read the fields of a data record in place, and do not verify it. The record is `bytes[start..end)`.

/** The offset of the value, or of the pointer to it. */
export const valueStartIn = (bytes: Uint8Array, start = 0): number =>
  start + SEQ_BYTES + ((bytes[start]! & EXPIRES_BIT) === 0 ? 0 : EXPIRES_BYTES)

export const hasPointer = (bytes: Uint8Array, start = 0): boolean => (bytes[start]! & POINTER_BIT) !== 0

export const valueLengthIn = (bytes: Uint8Array, start = 0, end = bytes.length): number =>
  hasPointer(bytes, start)
    ? read32(bytes, valueStartIn(bytes, start) + 8)
    : end - CHECKSUM_BYTES - valueStartIn(bytes, start)

/** The segment that the record's pointer points to. */
export const segmentIn = (bytes: Uint8Array, start: number): number => read32(bytes, valueStartIn(bytes, start))

export const seqIn = (record: Uint8Array, start = 0): number =>
  read48(record, start) - (record[start]! & (EXPIRES_BIT | POINTER_BIT)) * 2 ** 40

/** The checksum of the value, which a pointer states. */
export const valueChecksumIn = (record: Uint8Array): number =>
  hasPointer(record)
    ? read32(record, valueStartIn(record) + 12)
    : checksumOfRange(record, valueStartIn(record), record.length - CHECKSUM_BYTES)

export const expiresIn = (bytes: Uint8Array, start = 0): number | undefined =>
  (bytes[start]! & EXPIRES_BIT) === 0 ? undefined : read48(bytes, start + SEQ_BYTES)

export function pointerIn(record: Uint8Array, start = 0): Pointer | undefined {
  if (!hasPointer(record, start)) return undefined
  const from = valueStartIn(record, start)
  return {
    segment: read32(record, from),
    offset: read32(record, from + 4),
    length: read32(record, from + 8),
    checksum: read32(record, from + 12)
  }
}

/** Returns what is wrong with a data record, or undefined if its fields may be read. */
export function damageOfValue(key: Uint8Array, record: Uint8Array): StoreError | undefined {
  if (!matchesChecksum(key, record)) return checksumError(record, 'a value', read16(key, 1))
  const lengthMin = valueStartIn(record) + (hasPointer(record) ? POINTER_BYTES : 0) + CHECKSUM_BYTES
  return record.length < lengthMin ? damaged('a value is too short') : undefined
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeValue(key: Uint8Array, record: Uint8Array): DataRecord {
  const damage = damageOfValue(key, record)
  if (damage !== undefined) throw damage
  return withValue(
    record,
    0,
    pointerIn(record) ?? record.subarray(valueStartIn(record), record.length - CHECKSUM_BYTES)
  )
}

/** Returns the pointer, or a copy of the value, of the valid data record `bytes[start..end)`. */
export function copyOfValue(bytes: Uint8Array, start: number, end: number): Uint8Array | Pointer {
  if (hasPointer(bytes, start)) return pointerIn(bytes, start)!
  const value = Buffer.allocUnsafe(valueLengthIn(bytes, start, end))
  copyBytes(value, 0, bytes, valueStartIn(bytes, start), end - CHECKSUM_BYTES)
  return value
}

/** Returns `value` with the version and the expiry time of the valid data record at `start`. */
export function withValue(bytes: Uint8Array, start: number, value: Uint8Array | Pointer): DataRecord {
  const seq = seqIn(bytes, start)
  const expires = expiresIn(bytes, start)
  return expires === undefined ? { value, seq } : { value, seq, expires }
}

export function encodeLogBlock(key: Uint8Array, first: number, summaries: Uint8Array): Uint8Array {
  const record = Buffer.allocUnsafe(SEQ_BYTES + summaries.length + CHECKSUM_BYTES)
  record.set(summaries, write48(record, 0, first))
  return writeChecksum(key, record)
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeLogBlock(
  key: Uint8Array,
  record: Uint8Array
): { readonly first: number; readonly summaries: Uint8Array } {
  const body = verifyChecksum(key, record, 'the log index', read16(key, 1))
  if (body.length < SEQ_BYTES) throw damaged('a block of the log index is too short')
  return { first: read48(body, 0), summaries: body.subarray(SEQ_BYTES) }
}

export function encodeExpiring(key: Uint8Array, seq: number): Uint8Array {
  const record = Buffer.allocUnsafe(SEQ_BYTES + CHECKSUM_BYTES)
  record.writeUIntBE(seq, 0, SEQ_BYTES)
  return writeChecksum(key, record)
}

/** How much longer a key of the expiry index is than its data key, and the length of its record. */
export const EXPIRING_BYTES = Object.freeze({ extraKey: 6, record: SEQ_BYTES + CHECKSUM_BYTES })

/**
 * Writes what `expiryKey` and `encodeExpiring` return, one after the other.
 * @param item holds a data key between `keyStart` and `keyEnd`, and then its record, which has an expiry time
 */
export function writeExpiring(
  bytes: Uint8Array,
  start: number,
  item: Uint8Array,
  keyStart: number,
  keyEnd: number
): void {
  const userKeyStart = keyStart + USER_KEY_START
  bytes[start] = TAG.expiry
  const timeAt = copyBytes(bytes, start + 1, item, keyStart + 1, userKeyStart)
  const at = copyBytes(bytes, write48(bytes, timeAt, expiresIn(item, keyEnd)!), item, userKeyStart, keyEnd)
  writeChecksumAt(bytes, start, at, write48(bytes, at, seqIn(item, keyEnd)) + CHECKSUM_BYTES)
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeExpiring(key: Uint8Array, record: Uint8Array): ExpiryRecord {
  const body = verifyChecksum(key, record, 'the expiry index', read16(key, 1))
  if (body.length !== SEQ_BYTES || key.length < 13) throw damaged('an expiry index record has the wrong length')
  const bytes = Buffer.from(key.buffer, key.byteOffset, key.length)
  const seq = Buffer.from(body.buffer, body.byteOffset, SEQ_BYTES).readUIntBE(0, SEQ_BYTES)
  return { expires: bytes.readUIntBE(7, 6), key: key.subarray(13), seq }
}

/** @param earlier null if the key had no record */
export function encodeUndo(key: Uint8Array, earlier: Uint8Array | null): Uint8Array {
  const record = Buffer.allocUnsafe((earlier?.length ?? 0) + CHECKSUM_BYTES)
  if (earlier !== null) record.set(earlier)
  return writeChecksum(key, record)
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeUndo(key: Uint8Array, record: Uint8Array): Uint8Array | null {
  const earlier = verifyChecksum(key, record, 'the undo log')
  return earlier.length === 0 ? null : earlier
}

export function encodeRecord(key: Uint8Array, value: unknown): Uint8Array {
  const packed = packr.pack(value)
  const record = Buffer.allocUnsafe(packed.length + CHECKSUM_BYTES)
  record.set(packed)
  return writeChecksum(key, record)
}

function decode<T>(key: Uint8Array, record: Uint8Array, what: string, check: (value: Record<string, unknown>) => T): T {
  const body = verifyChecksum(key, record, what)
  try {
    return check(packr.unpack(body) as Record<string, unknown>)
  } catch (cause) {
    throw damaged(what, cause)
  }
}

/** A failed check becomes the cause of a STORE_DIRECTORY_DAMAGED error. */
const { natural } = checks(problem => new TypeError(problem))

/** @param oldest the lowest batch number that is still on disk after this batch */
export const encodeBatch = (number: number, oldest: number): Uint8Array => encodeRecord(batchKey(number), oldest)

/**
 * Returns the `oldest` of a batch's record, or undefined for a stored record of 0.1.0.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export const decodeBatch = (number: number, record: Uint8Array): number | undefined =>
  decode(batchKey(number), record, 'a batch record', (oldest: unknown) =>
    oldest === null ? undefined : natural(oldest, 'the oldest batch')
  )

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED, or STORE_DIRECTORY_INVALID if the layout version is not supported */
export function decodeIdentity(record: Uint8Array): Identity {
  const version = decode(identityKey, record, 'its identity', value => natural(value.version, 'version'))
  if (version < OLDEST_LAYOUT_VERSION || version > LAYOUT_VERSION) {
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `the directory has layout version ${version}, and this program uses version ${LAYOUT_VERSION}: ` +
        'start it with the version of Coterie that wrote it, or start this version on an empty directory, and it will copy its data from the other nodes'
    )
  }
  return decode(identityKey, record, 'its identity', value => {
    if (typeof value.storeId !== 'string' || typeof value.clusterName !== 'string' || !Array.isArray(value.addresses))
      throw new TypeError('fields')
    const clusterId = typeof value.clusterId === 'string' ? value.clusterId : undefined
    const { storeId, clusterName, addresses } = value
    const damage = typeof value.damage === 'string' ? { damage: value.damage } : {}
    const unsynced = typeof value.unsynced === 'string' ? { unsynced: value.unsynced } : {}
    const incarnation = natural(value.incarnation, 'incarnation')
    const segments =
      value.segments === 'files' || value.segments === 'database' ? ({ segments: value.segments } as const) : {}
    return {
      version,
      storeId,
      clusterName,
      clusterId,
      incarnation,
      addresses: addresses.map(String),
      ...segments,
      ...unsynced,
      ...(value.rolledBack === true ? { rolledBack: true } : {}),
      ...(value.viewChangedAt === undefined ? {} : { viewChangedAt: natural(value.viewChangedAt, 'viewChangedAt') }),
      ...damage,
      ...(value.home === undefined ? {} : { home: originOf(value.home as Record<keyof Origin, unknown>) }),
      ...(value.checkedAt === undefined ? {} : { checkedAt: natural(value.checkedAt, 'checkedAt') }),
      ...(value.level === undefined ? {} : { level: natural(value.level, 'level') })
    }
  })
}

function originOf({ host, path, inode, dev, copied }: Record<keyof Origin, unknown>): Origin {
  const origin = { host: String(host), path: String(path), inode: String(inode), dev: dev === true }
  if (copied === undefined) return origin
  const stores = (copied as Record<keyof CopiedStore, unknown>[]).map(({ storeId, incarnation }) => ({
    storeId: String(storeId),
    incarnation: natural(incarnation, 'incarnation')
  }))
  return { ...origin, copied: stores }
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export const decodeMarks = <Marks>(record: Uint8Array, check: (value: unknown) => Marks): Marks =>
  decode(marksKey, record, 'the marks of its peers', check)

/** Converts a partition's state to the record that is stored. The field names on disk are part of the layout. */
export function stateRecord(state: DurableState): Record<string, unknown> {
  const record: Record<string, unknown> = {
    group: state.group,
    promised: state.promised,
    copy: state.dataId,
    nextCopy: state.nextDataId,
    floor: state.compactedIndex,
    time: state.time,
    applied: state.applied,
    // The recorded name of the slot.
    seat: state.slot
  }
  if (state.mayLackEntries === true) record.doubted = true
  if (state.isDamaged === true) record.damaged = true
  if (state.writers !== undefined) record.writers = state.writers
  if (state.keyless !== undefined) record.keyless = state.keyless
  return record
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeState(key: Uint8Array, record: Uint8Array): DurableState {
  return decode(key, record, `the state of partition ${partitionOfState(key)}`, value => {
    const keyless = value.keyless as { from: unknown; to: unknown } | undefined
    const slot = value.seat as { epoch: unknown; completed: unknown } | null | undefined
    return {
      group: value.group == null ? undefined : validateGroup(value.group),
      promised: validateBallot(value.promised),
      dataId: value.copy == null ? undefined : natural(value.copy, 'copy'),
      nextDataId: natural(value.nextCopy, 'nextCopy'),
      compactedIndex: natural(value.floor, 'floor'),
      // Records written before TTLs existed have no time.
      time: natural(value.time ?? 0, 'time'),
      applied: natural(value.applied, 'applied'),
      slot:
        slot == null
          ? undefined
          : { epoch: natural(slot.epoch, 'the epoch of a replica slot'), completed: slot.completed === true },
      ...(value.doubted === true ? { mayLackEntries: true as const } : {}),
      ...(value.damaged === true ? { isDamaged: true as const } : {}),
      ...(value.writers instanceof Uint8Array ? { writers: new Uint8Array(value.writers) } : {}),
      ...(keyless === undefined
        ? {}
        : { keyless: { from: natural(keyless.from, 'keyless.from'), to: natural(keyless.to, 'keyless.to') } })
    }
  })
}

/**
 * The part of a partition's state that changes with every write. It has its own record, a tenth the size of the full
 * state.
 */
export type Positions = Pick<DurableState, 'compactedIndex' | 'time' | 'applied'>

export function encodePositions(key: Uint8Array, { compactedIndex, time, applied }: Positions): Uint8Array {
  const record = Buffer.allocUnsafe(3 * SEQ_BYTES + CHECKSUM_BYTES)
  write48(record, write48(record, write48(record, 0, compactedIndex), time), applied)
  return writeChecksum(key, record)
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodePositions(key: Uint8Array, record: Uint8Array): Positions {
  const body = verifyChecksum(key, record, 'the positions', partitionOfState(key))
  if (body.length !== 3 * SEQ_BYTES) throw damaged('a record of positions has the wrong length')
  return { compactedIndex: read48(body, 0), time: read48(body, SEQ_BYTES), applied: read48(body, 2 * SEQ_BYTES) }
}

/**
 * Decodes a record whose fields are all natural numbers.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export function decodeNumbers<Name extends string = string>(
  key: Uint8Array,
  record: Uint8Array,
  what = 'a rebalance stats record'
): Record<Name, number> {
  return decode(
    key,
    record,
    what,
    value =>
      Object.fromEntries(Object.entries(value).map(([name, number]) => [name, natural(number, name)])) as Record<
        Name,
        number
      >
  )
}
