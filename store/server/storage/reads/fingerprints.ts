/**
 * Reads the fingerprints of a replica's items (../../log/item-hashes.ts), one page at a time. Unlike other reads, it
 * reports a wrong checksum instead of throwing.
 *
 * Owns: the iterator that it opens.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { read48 } from '../../log/big-endian.ts'
import { FingerprintWriter, keyHashOf } from '../../log/item-hashes.ts'
import { isExpiring } from '../../../protocol/records/ephemeral-records.ts'
import { PAGE } from '../../../protocol/scrub-messages.ts'
import { damageIn } from '../base/checksum.ts'
import { type DatabaseRecord, pagesOf } from '../base/batches.ts'
import {
  BINARY,
  damageOfValue,
  dataKey,
  expiresIn,
  expiryKey,
  pointerIn,
  replicaRange,
  seqIn,
  USER_KEY_START,
  userKeyOf,
  valueChecksumIn
} from '../base/layout.ts'
import { readOf, type SegmentRead, type SegmentReader } from './segment-reader.ts'

/** Selects a replica's items with keys above `after` and up to `upTo`. Null means no bound. */
export interface ItemRange {
  readonly after: Uint8Array | null
  readonly upTo: Uint8Array | null
}

export interface FingerprintSpec extends ItemRange {
  /** The size limit, as a multiple of `PAGE`. */
  readonly pages: number
  /** Items with a higher version count as `recentBytes`. */
  readonly recentAfter?: number
  /** True to leave the values in segments unread, and so unverified. Their records have their checksums. */
  readonly skipsValues?: boolean | undefined
}

export interface ItemFingerprints {
  /** In key order. */
  readonly fingerprints: Uint8Array
  /** The last key that was read, if the range has more items than fit. Otherwise null. */
  readonly stoppedAt: Uint8Array | null
  /** Describes the first wrong checksum, if any. */
  readonly damage: string | undefined
  readonly bytes: number
  /** The part of `bytes` that was written after the index `recentAfter`. */
  readonly recentBytes: number
}

/** The data records of one page. */
class PageRecords {
  readonly #spec: FingerprintSpec
  /** The records that match their checksums. */
  readonly intact: DatabaseRecord[] = []
  readonly valueReads: SegmentRead[] = []
  damage: string | undefined
  bytes = 0
  recentBytes = 0
  #count = 0
  #last: Uint8Array | undefined

  constructor(spec: FingerprintSpec) {
    this.#spec = spec
  }

  /** Returns the last key of the page if not all of these records fit, and otherwise null. */
  add(records: readonly DatabaseRecord[]): Uint8Array | null {
    const { pages, skipsValues = false, recentAfter = Infinity } = this.#spec
    for (const entry of records) {
      if (this.#count >= pages * PAGE.records || this.bytes >= pages * PAGE.bytes) return userKeyOf(this.#last!)
      this.#last = entry[0]
      this.#count++
      this.bytes += entry[0].length + entry[1].length
      const damage = damageOfValue(entry[0], entry[1])
      if (damage !== undefined) {
        this.damage ??= damageIn(damage)
        continue
      }
      this.intact.push(entry)
      const pointer = skipsValues ? undefined : pointerIn(entry[1])
      if (seqIn(entry[1]) > recentAfter) this.recentBytes += entry[0].length + entry[1].length + (pointer?.length ?? 0)
      if (pointer === undefined) continue
      this.bytes += pointer.length
      this.valueReads.push(readOf(pointer))
    }
    return null
  }
}

/** Reads and verifies the first items of a range. Call it within `values.protect`. */
export async function readFingerprints(
  { database, values }: { readonly database: Database; readonly values: SegmentReader },
  partition: number,
  dataId: number,
  spec: FingerprintSpec
): Promise<ItemFingerprints> {
  const { after, upTo } = spec
  const all = replicaRange('data', partition, dataId)
  const bounds = {
    ...(after === null ? { gte: all.gte } : { gt: dataKey(partition, dataId, after) }),
    lt: upTo === null ? all.lt : Buffer.concat([dataKey(partition, dataId, upTo), Buffer.alloc(1)])
  }
  const page = new PageRecords(spec)
  let stoppedAt: Uint8Array | null = null
  for await (const records of pagesOf(database, { ...bounds, fillCache: false }))
    if ((stoppedAt = page.add(records)) !== null) break
  try {
    await values.readAll(page.valueReads)
  } catch (error) {
    page.damage ??= damageIn(error)
  }
  const expiryKeys = page.intact
    .filter(entry => isExpiring(expiresIn(entry[1])))
    .map(([key, record]) => expiryKey(partition, dataId, expiresIn(record)!, userKeyOf(key)))
  const options = { ...BINARY, fillCache: false }
  const expiryRecords =
    expiryKeys.length === 0 ? [] : await database.getMany<Uint8Array, Uint8Array>(expiryKeys, options)
  const { damage, bytes, recentBytes } = page
  return { fingerprints: fingerprintsOf(page.intact, expiryRecords), stoppedAt, damage, bytes, recentBytes }
}

/** @param expiryRecords what the expiry index has for each record that expires */
function fingerprintsOf(
  records: readonly DatabaseRecord[],
  expiryRecords: readonly (Uint8Array | undefined)[]
): Uint8Array {
  const out = new FingerprintWriter(records.length)
  let expiring = 0
  for (const entry of records) {
    const record = entry[1]
    const expires = expiresIn(record)
    // A value whose record is missing from the expiry index would never expire while this replica leads.
    const indexed = isExpiring(expires) ? expiryRecords[expiring++] : undefined
    const indexedSeq = indexed === undefined ? undefined : read48(indexed, 0)
    out.add(keyHashOf(entry[0], USER_KEY_START), seqIn(record), expires, valueChecksumIn(record), indexedSeq)
  }
  return out.written
}
