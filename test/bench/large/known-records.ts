/**
 * Records whose values can be recomputed, so that any number of them can be verified without a copy. Every third record
 * has a second version.
 */
import { createHash } from 'node:crypto'
import type { Client } from '../../../store/index.ts'
import { keyOf, randomBelow } from './records.ts'

export type Db = Client<string, Uint8Array>

const NOISE_BYTES = 16 * 2 ** 20
/** A value starts with its record's index, so that a scan can tell which record it has found. */
export const INDEX_BYTES = 4
const OVERWRITTEN_ONE_IN = 3
const SCAN_RECORDS = 1000
/** Smaller batches put only one or two records in each log entry. Larger ones make requests time out. */
const BATCH_MAX = Object.freeze({ records: 8000, bytes: 2_000_000 })

export class KnownRecords {
  readonly count: number
  readonly #valueBytes: number
  readonly #noise = createHash('shake128', { outputLength: NOISE_BYTES }).digest()

  constructor(count: number, valueBytes: number) {
    this.count = count
    this.#valueBytes = valueBytes
  }

  get overwrittenCount(): number {
    return Math.ceil(this.count / OVERWRITTEN_ONE_IN)
  }

  get batchRecords(): number {
    return Math.min(BATCH_MAX.records, Math.ceil(BATCH_MAX.bytes / this.#valueBytes))
  }

  #valueOf(index: number, version: number): Buffer {
    const start = (Math.imul(2 * index + version, 0x9e37_79b1) >>> 0) % (NOISE_BYTES - this.#valueBytes)
    const value = Buffer.from(this.#noise.subarray(start, start + this.#valueBytes))
    value.writeUInt32BE(index)
    return value
  }

  first(index: number): { type: 'put'; key: string; value: Buffer } {
    return { type: 'put', key: keyOf(index), value: this.#valueOf(index, 0) }
  }

  /** @param position from 0 to `overwrittenCount` */
  second(position: number): { type: 'put'; key: string; value: Buffer } {
    const index = OVERWRITTEN_ONE_IN * position
    return { type: 'put', key: keyOf(index), value: this.#valueOf(index, 1) }
  }

  /** A record that has only one version, so that clients may write and read it at any time. */
  randomConstant(): { key: string; value: Buffer } {
    return this.first(OVERWRITTEN_ONE_IN * randomBelow(Math.floor(this.count / OVERWRITTEN_ONE_IN)) + 1)
  }

  /** @throws {Error} unless this is the last version of one of the records */
  verify(key: string, value: Uint8Array | undefined): void {
    const index = value?.length === this.#valueBytes ? Buffer.from(value.subarray(0, INDEX_BYTES)).readUInt32BE() : NaN
    const version = index % OVERWRITTEN_ONE_IN === 0 ? 1 : 0
    if (!(index < this.count && keyOf(index) === key && this.#valueOf(index, version).equals(value!)))
      throw new Error(`the record ${key} ${value === undefined ? 'is missing' : 'has a wrong value'}`)
  }

  /** @throws {Error} unless a scan finds exactly the last versions of all records */
  async verifyAll(db: Db): Promise<void> {
    const iterator = db.iterator()
    let [found, lastKey] = [0, '']
    for (let items; (items = await iterator.nextv(SCAN_RECORDS)).length > 0; found += items.length) {
      for (const [key, value] of items) {
        if (key <= lastKey) throw new Error(`a scan returned ${key} after ${lastKey}`)
        this.verify((lastKey = key), value)
      }
    }
    await iterator.close()
    if (found !== this.count) throw new Error(`a scan found ${found} records instead of ${this.count}`)
  }
}
