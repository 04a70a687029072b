/**
 * The records of a backup, and the pages in which a node sends them. A backup file stores records in the same encoding
 * (../docs/reference/backup-format.md), so a full backup writes pages as they arrive.
 *
 *     record   key length, value length + 1 (0 for a tombstone), version, expiry time, key, value
 *
 * The four numbers are unsigned LEB128.
 *
 * Rule B6. A page of an incremental backup leaves out the items that are not newer than the earlier backup, and has a
 * digest of them instead. The client compares that with its own records, so it never has to trust that equal versions
 * mean equal values. To find out which keys were deleted, it can also request a fingerprint of each omitted key.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { ByteReader, h32Raw, wire, writeVarint } from '../../membership/base/index.ts'
import { isEphemeral } from './records/ephemeral-records.ts'
import { isInternalKey } from './records/internal-keys.ts'
import { WIRE_LIMITS } from './records/wire-limits.ts'

/** One key of a partition. */
export interface BackupItem {
  readonly key: Uint8Array
  /** Null for a tombstone, which only backup files contain. */
  readonly value: Uint8Array | null
  readonly version: number
  /** The partition time at which the value expires, or 0 if it has no TTL. */
  readonly expires: number
}

/** A decoded item. All its bytes are views of the decoded buffer. */
export interface BackupRecord extends BackupItem {
  readonly encoded: Uint8Array
}

/** Selects the items that a page has in full. */
export const BackupFilter = wire.object({
  /** Items up to this version are left out. 0 for a full backup. */
  since: wire.natural(),
  fingerprints: wire.boolean
})
export type BackupFilter = wire.Infer<typeof BackupFilter>

export const BackupPage = wire.object({
  /** The items that are newer than `since`, in key order. */
  records: wire.bytes(WIRE_LIMITS.answerBytesMax),
  /** If requested: the fingerprint of each omitted key, in key order, as a big-endian number of FINGERPRINT_BYTES. */
  fingerprints: wire.bytes(WIRE_LIMITS.answerBytesMax),
  /** The first DIGEST_BYTES of the SHA-256 of the omitted items' records. */
  digest: wire.bytes(32)
})
export type BackupPage = wire.Infer<typeof BackupPage>

export const FINGERPRINT_BYTES = 3
export const DIGEST_BYTES = 16

export const fingerprintOf = (key: Uint8Array): number => h32Raw(key) >>> (32 - 8 * FINGERPRINT_BYTES)

/**
 * The internal keys that belong in a backup: the last claims of `oncePer` jobs, the states of services, queues, and the
 * catalog of declared indexes.
 */
const KEPT_INTERNAL_KEY =
  /^coterie\.once\/|^\{coterie\.service\.[^}]+\}(?:partitions|owner\/|state\/|session\/(?:queue\/|catalog$))/

/**
 * False for ephemeral keys and for the records of locks, elections and transactions, which mean nothing to another
 * cluster (rule B10).
 */
const isBackedUp = ({ key, expires }: BackupItem): boolean =>
  isInternalKey(key) ? KEPT_INTERNAL_KEY.test(Buffer.from(key).toString('latin1')) : !isEphemeral(expires)

/** @param items all items of a key range, in key order, including internal keys */
export function encodeBackupPage(items: readonly BackupItem[], { since, fingerprints }: BackupFilter): BackupPage {
  const sent: BackupItem[] = []
  const omitted: BackupItem[] = []
  for (const item of items) if (isBackedUp(item)) (since === 0 || item.version > since ? sent : omitted).push(item)
  const printed = fingerprints ? omitted : []
  const prints = Buffer.allocUnsafe(printed.length * FINGERPRINT_BYTES)
  printed.forEach(({ key }, index) =>
    prints.writeUIntBE(fingerprintOf(key), index * FINGERPRINT_BYTES, FINGERPRINT_BYTES)
  )
  return {
    records: encodeRecords(sent),
    fingerprints: prints,
    digest: createHash('sha256').update(encodeRecords(omitted)).digest().subarray(0, DIGEST_BYTES)
  }
}

/** The most bytes that the numbers of a record take: 2 and 4 for the lengths, and 8 for each of the other two. */
export const NUMBERS_BYTES_MAX = 22

export function encodeRecords(items: readonly BackupItem[]): Buffer {
  let bytesMax = 0
  for (const { key, value } of items) bytesMax += NUMBERS_BYTES_MAX + key.length + (value?.length ?? 0)
  const bytes = Buffer.allocUnsafe(bytesMax)
  let at = 0
  for (const { key, value, version, expires } of items) {
    at = writeVarint(bytes, at, key.length)
    at = writeVarint(bytes, at, value === null ? 0 : value.length + 1)
    at = writeVarint(bytes, at, version)
    at = writeVarint(bytes, at, expires)
    bytes.set(key, at)
    at += key.length
    if (value === null) continue
    bytes.set(value, at)
    at += value.length
  }
  return bytes.subarray(0, at)
}

/** Returns undefined unless the bytes are a whole number of records within the limits of keys and values. */
export function decodeRecords(bytes: Uint8Array): BackupRecord[] | undefined {
  const { buffer, byteOffset, length } = bytes
  const records: BackupRecord[] = []
  try {
    for (const reader = new ByteReader(bytes); reader.left > 0;) {
      const start = reader.position
      const keyBytes = reader.varint()
      const valueBytes = reader.varint() - 1
      const version = reader.varint()
      const expires = reader.varint()
      const at = reader.position
      const end = at + keyBytes + Math.max(0, valueBytes)
      if (keyBytes > WIRE_LIMITS.keyBytesMax || valueBytes > WIRE_LIMITS.valueBytesMax || end > length) return undefined
      records.push({
        key: new Uint8Array(buffer, byteOffset + at, keyBytes),
        value: valueBytes < 0 ? null : new Uint8Array(buffer, byteOffset + at + keyBytes, valueBytes),
        version,
        expires,
        encoded: new Uint8Array(buffer, byteOffset + start, end - start)
      })
      reader.position = end
    }
  } catch (error) {
    if (error instanceof RangeError) return undefined
    throw error
  }
  return records
}
