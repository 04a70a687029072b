/**
 * A hash table of database records, keyed by bytes. All keys and records are in one buffer, so a record costs no object
 * that the garbage collector would have to move.
 *
 * Each key has a *row*. Rows are numbered in the order of insertion, and are never removed singly. A record is replaced
 * in place if its successor fits. The table uses open addressing with linear probing.
 *
 * Pure.
 */
import { ByteWriter, copyBytes } from '../../log/byte-writer.ts'
import type { HashedKey } from './key-hasher.ts'

/** A key, followed by its record `bytes[keyEnd..end)`. It is valid until the table changes. */
export interface PackedRecord extends HashedKey {
  readonly bytes: Buffer
  readonly end: number
}

export const NO_ROW = -1

/** The columns of a row. All but the hash are offsets in the buffer. `LIMIT` is how far the record may grow. */
const [HASH, KEY_START, KEY_END, END, LIMIT] = [0, 1, 2, 3, 4]
const COLUMNS = 5
/** As many as fit into a typed array that V8 keeps on its heap. Most tables of an idle node stay that small. */
const INITIAL_ROWS = 2

export class RecordTable {
  /** The number of rows. */
  size = 0
  readonly #out = new ByteWriter(0)
  #rows = new Uint32Array(COLUMNS * INITIAL_ROWS)
  /** A row's number plus 1, or 0 in a free slot. Invariant: the length is a power of two, and at least `2 * size`. */
  #slots = new Int32Array(2 * INITIAL_ROWS)

  /** The buffer. It may be replaced by a larger one whenever a record is reserved. */
  get bytes(): Buffer {
    return this.#out.bytes
  }

  /** The size of the keys and records, including those that have been moved. */
  get usedBytes(): number {
    return this.#out.length
  }

  /** Returns the key's row, or `NO_ROW`. */
  find(key: HashedKey): number {
    return this.#slots[this.#slotOf(key)]! - 1
  }

  at(row: number): PackedRecord {
    const rows = this.#rows
    const at = COLUMNS * row
    return {
      bytes: this.#out.bytes,
      keyStart: rows[at + KEY_START]!,
      keyEnd: rows[at + KEY_END]!,
      hash: rows[at + HASH]!,
      end: rows[at + END]!
    }
  }

  /** The offset of a row's record in `bytes`. */
  recordStart(row: number): number {
    return this.#rows[COLUMNS * row + KEY_END]!
  }

  /** Gives a key a record of this length, which the caller must write at `recordStart`. Returns the row. */
  reserve(key: HashedKey, length: number): number {
    if (2 * this.size === this.#slots.length) this.#grow()
    const slot = this.#slotOf(key)
    const isNew = this.#slots[slot] === 0
    if (isNew) this.#slots[slot] = ++this.size
    const row = this.#slots[slot]! - 1
    const rows = this.#rows
    const at = COLUMNS * row
    if (isNew || rows[at + KEY_END]! + length > rows[at + LIMIT]!) {
      const keyStart = this.#out.reserve(key.keyEnd - key.keyStart + length)
      rows[at + HASH] = key.hash
      rows[at + KEY_START] = keyStart
      rows[at + KEY_END] = copyBytes(this.#out.bytes, keyStart, key.bytes, key.keyStart, key.keyEnd)
      rows[at + LIMIT] = this.#out.length
    }
    rows[at + END] = rows[at + KEY_END]! + length
    return row
  }

  /** Removes all rows, and keeps the memory. */
  clear(): void {
    if (this.size > 0) this.#slots.fill(0)
    this.size = this.#out.length = 0
  }

  /** Returns the key's slot, or the free slot where it belongs. */
  #slotOf(key: HashedKey): number {
    const slots = this.#slots
    const mask = slots.length - 1
    let slot = key.hash & mask
    while (slots[slot] !== 0 && !this.#hasKey(COLUMNS * (slots[slot]! - 1), key)) slot = (slot + 1) & mask
    return slot
  }

  #hasKey(at: number, { bytes, keyStart, keyEnd, hash }: HashedKey): boolean {
    const rows = this.#rows
    if (rows[at + HASH] !== hash) return false
    const start = rows[at + KEY_START]!
    return compareAt(this.#out.bytes, start, rows[at + KEY_END]!, bytes, keyStart, keyEnd) === 0
  }

  #grow(): void {
    const rows = new Uint32Array(2 * this.#rows.length)
    const slots = new Int32Array(2 * this.#slots.length)
    const mask = slots.length - 1
    rows.set(this.#rows)
    for (let row = 0; row < this.size; row++) {
      let slot = rows[COLUMNS * row + HASH]! & mask
      while (slots[slot] !== 0) slot = (slot + 1) & mask
      slots[slot] = row + 1
    }
    this.#rows = rows
    this.#slots = slots
  }
}

/** Compares the keys `a[aStart..aEnd)` and `b[bStart..bEnd)`, as `compareKeys` would. */
export function compareAt(
  a: Uint8Array,
  aStart: number,
  aEnd: number,
  b: Uint8Array,
  bStart = 0,
  bEnd = b.length
): number {
  const length = Math.min(aEnd - aStart, bEnd - bStart)
  for (let index = 0; index < length; index++)
    if (a[aStart + index] !== b[bStart + index]) return a[aStart + index]! - b[bStart + index]!
  return aEnd - aStart - (bEnd - bStart)
}
