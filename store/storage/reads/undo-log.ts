/**
 * Emulates a snapshot on an engine that has none: keeps in memory the earlier state of every record that has changed.
 *
 * The caller must `add` a record's earlier state before the database changes it. Reads consult the undo log after the
 * database, so they can undo every change that the database has shown them.
 */
import { compareKeys, keyText } from '../../protocol/key-range.ts'
import type { DatabaseChange, DatabaseRecord, KeyBounds, ReadBounds } from '../database/batches.ts'
import type { RecordSource } from './record-source.ts'

/** The approximate heap size of one change, without its key and record. */
export const CHANGE_OVERHEAD_BYTES = 300

export class UndoLog implements RecordSource {
  readonly getSync = undefined
  readonly #current: RecordSource
  /** By key, the earlier record, or null if there was none. */
  readonly #earlier = new Map<string, Uint8Array | null>()
  /** The same changes. They are sorted by key when a range is read. */
  readonly #changes: DatabaseChange[] = []
  #isSorted = true
  #bytes = 0

  constructor(current: RecordSource) {
    this.#current = current
  }

  /** The approximate memory in use. */
  get bytes(): number {
    return this.#bytes
  }

  has(key: Uint8Array): boolean {
    return this.#earlier.has(keyText(key))
  }

  /** Keeps a record, unless an even earlier state of its key is known. */
  add(key: Uint8Array, record: Uint8Array | null): void {
    if (this.has(key)) return
    this.#earlier.set(keyText(key), record)
    this.#changes.push([key, record])
    this.#isSorted = false
    this.#bytes += CHANGE_OVERHEAD_BYTES + 2 * key.length + (record?.length ?? 0)
  }

  async getMany(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    const records = await this.#current.getMany(keys)
    return keys.map((key, index) => {
      const earlier = this.#earlier.get(keyText(key))
      return earlier === undefined ? records[index] : (earlier ?? undefined)
    })
  }

  async *pages(range: KeyBounds & ReadBounds, bytesMax: number): AsyncGenerator<DatabaseRecord[]> {
    const { limit = Infinity, ...unlimited } = range
    const direction = range.reverse === true ? -1 : 1
    let left = limit
    let previous: Uint8Array | undefined
    /** Undoes the changes from the previous page up to `last`, or up to the end of the range. */
    const undo = (page: readonly DatabaseRecord[], last: Uint8Array | undefined): DatabaseRecord[] => {
      const records = page.filter(([key]) => !this.has(key))
      let restored = 0
      for (const [key, record] of this.#changesAfter(range, previous)) {
        if (restored === left || (last !== undefined && direction * compareKeys(key, last) > 0)) break
        if (record === null) continue
        records.push([key, record])
        restored++
      }
      previous = last
      const first = records.sort(([a], [b]) => direction * compareKeys(a, b)).slice(0, left)
      left -= first.length
      return first
    }
    for await (const page of this.#current.pages(unlimited, bytesMax)) {
      const records = undo(page, page.at(-1)![0])
      if (records.length > 0) yield records
      if (left === 0) return
    }
    const records = undo([], undefined)
    if (records.length > 0) yield records
  }

  /** Yields the changes within a range in its order, starting after the key `previous` if that is given. */
  *#changesAfter(range: KeyBounds & ReadBounds, previous: Uint8Array | undefined): Generator<DatabaseChange> {
    const changes = this.#changes
    if (!this.#isSorted) changes.sort(([a], [b]) => compareKeys(a, b))
    this.#isSorted = true
    const start = 'gte' in range ? this.#countBelow(range.gte, false) : this.#countBelow(range.gt, true)
    const end = this.#countBelow(range.lt, false)
    if (range.reverse === true) {
      const before = previous === undefined ? end : this.#countBelow(previous, false)
      for (let index = before - 1; index >= start; index--) yield changes[index]!
    } else {
      const first = previous === undefined ? start : this.#countBelow(previous, true)
      for (let index = first; index < end; index++) yield changes[index]!
    }
  }

  #countBelow(key: Uint8Array, orEqual: boolean): number {
    let [low, high] = [0, this.#changes.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      const order = compareKeys(this.#changes[middle]![0], key)
      if (order < 0 || (orEqual && order === 0)) low = middle + 1
      else high = middle
    }
    return low
  }
}
