/**
 * Remembers which clients wrote the entries that a log has compacted, and the last index of each (rule S9).
 *
 * The base of a client that writes rarely is older than the log, so the log cannot show that its write is new. This
 * table can: an entry comes after its base, so a client without an entry after the base has not logged the write. It
 * resembles Raft's client sessions (Ongaro's thesis, section 6.3), but has no results, and replicas need not agree on
 * it. Clients with the same hash share a row, which can only make a leader reject a write.
 *
 * The table has the same bytes in memory, in the state record and in a full transfer:
 *
 *     <from:6> <to:6> { <client hash:4> <last index:6> }
 *
 * It describes all entries in `(from, to]`, which are committed. The rows are in log order.
 *
 * Pure. A table is immutable.
 */
import { read32, read48, write32, write48 } from './big-endian.ts'
import { copyBytes } from './byte-writer.ts'

const INDEX_BYTES = 6
const HASH_BYTES = 4
const HEAD_BYTES = 2 * INDEX_BYTES
const ROW_BYTES = HASH_BYTES + INDEX_BYTES

export class PastWriters {
  readonly bytes: Uint8Array

  private constructor(bytes: Uint8Array) {
    this.bytes = bytes
  }

  /** Returns a table that knows nothing about the entries up to `index`. */
  static after(index: number): PastWriters {
    const bytes = new Uint8Array(HEAD_BYTES)
    write48(bytes, write48(bytes, 0, index), index)
    return new PastWriters(bytes)
  }

  /** Copies a table from the disk or from another node. Returns undefined if it is malformed. */
  static decode(bytes: Uint8Array): PastWriters | undefined {
    if (bytes.length < HEAD_BYTES || (bytes.length - HEAD_BYTES) % ROW_BYTES !== 0) return undefined
    const table = new PastWriters(new Uint8Array(bytes))
    let last = table.from
    for (let row = 0; row < table.size; row++) {
      if (table.#indexAt(row) <= last) return undefined
      last = table.#indexAt(row)
    }
    return last === table.to ? table : undefined
  }

  get from(): number {
    return read48(this.bytes, 0)
  }
  get to(): number {
    return read48(this.bytes, INDEX_BYTES)
  }
  /** The number of rows. */
  get size(): number {
    return (this.bytes.length - HEAD_BYTES) / ROW_BYTES
  }

  #clientAt(row: number): number {
    return read32(this.bytes, offsetOf(row))
  }

  #indexAt(row: number): number {
    return read48(this.bytes, offsetOf(row) + HASH_BYTES)
  }

  /** False if the client with this hash certainly has no entry in `(base, to]`. */
  mayHaveWritten(client: number, base: number): boolean {
    if (base < this.from) return true
    for (let row = this.size - 1; row >= 0 && this.#indexAt(row) > base; row--)
      if (this.#clientAt(row) === client) return true
    return false
  }

  /**
   * Returns a table that reaches at least up to `to`. Beyond `sizeMax` rows it drops the oldest, and starts after them.
   * @param writerAt returns the client hash of an entry after `this.to`
   */
  extended(to: number, writerAt: (seq: number) => number, sizeMax: number): PastWriters {
    const end = this.to
    if (to <= end) return this
    // Both collections are filled from the newest row to the oldest.
    const added = new Map<number, number>()
    const kept: number[] = []
    let { from } = this
    for (let seq = to; seq > Math.max(from, end); seq--) {
      const client = writerAt(seq)
      if (added.has(client)) continue
      if (added.size < sizeMax) added.set(client, seq)
      else from = seq
    }
    for (let row = this.size - 1; row >= 0 && this.#indexAt(row) > from; row--) {
      if (added.has(this.#clientAt(row))) continue
      if (added.size + kept.length < sizeMax) kept.push(row)
      else from = this.#indexAt(row)
    }
    const bytes = new Uint8Array(offsetOf(kept.length + added.size))
    let at = write48(bytes, write48(bytes, 0, from), to)
    for (const row of kept.reverse()) at = copyBytes(bytes, at, this.bytes, offsetOf(row), offsetOf(row + 1))
    for (const [client, seq] of [...added].reverse()) at = write48(bytes, write32(bytes, at, client), seq)
    return new PastWriters(bytes)
  }
}

const offsetOf = (row: number): number => HEAD_BYTES + ROW_BYTES * row
