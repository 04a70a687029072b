/**
 * One layer of the undo log (undo-log.ts): for each record that has changed since the layer began, its earlier state.
 *
 * A state is kept in memory at first, and in the database once the layer spills. A key may then be in both, and the
 * stored state is the earlier one. Keys and records in memory are Latin-1 strings, which sort like their bytes and
 * take a third of the heap of a Buffer.
 *
 * Owns: the records `u <layer:4> <key>`. The caller keeps reads apart from `spill`, `drainStep` and `absorb`.
 */
import { countBelow } from '../../../base/sorted.ts'
import type { Clock, Database } from '../../../../membership/environment/index.ts'
import { keyText } from '../../../protocol/records/key-range.ts'
import { type DatabaseChange, firstPage, type KeyBounds, SLICE_RECORDS, writeBatch } from '../base/batches.ts'
import type { Compactor } from '../database/compactor.ts'
import { decodeUndo, encodeUndo, keyOfUndo, layerOfUndo, undoKey, undoRange } from '../base/layout.ts'
import { retryTransient } from '../base/disk-errors.ts'
import type { RecordSource } from './record-source.ts'

/** The approximate heap size of one state in memory, without its key and record. */
const STATE_OVERHEAD_BYTES = 100
/** About the most bytes that one step of draining moves. */
const STEP_BYTES = 4 * 1024 * 1024
/** Stands for a key without a record. No record is empty. */
const ABSENT = ''

const memoryOf = (name: string, state: string): number => STATE_OVERHEAD_BYTES + name.length + state.length
const bytesOf = (text: string): Buffer => Buffer.from(text, 'latin1')
const recordOf = (text: string): Buffer | null => (text === ABSENT ? null : bytesOf(text))

export interface UndoComponents {
  readonly database: Database
  readonly records: RecordSource
  readonly clock: Clock
  readonly compactor: Pick<Compactor, 'deleted' | 'emptied' | 'wrote'>
  /** How many records of unknown size one request to the database may ask for. */
  readonly keysPerRequest: number
  /** Returns a number that no stored layer has. */
  readonly nextNumber: () => number
}

/** Part of a range of database keys: `from` is included, and `to` is not. */
export interface Window {
  readonly from: Uint8Array
  readonly to: Uint8Array
  readonly reverse: boolean
  readonly limit: number
  readonly bytesMax: number
}

/** The first states in a window, in its order. */
export interface StatePage {
  readonly states: readonly DatabaseChange[]
  /** True if the window may have more. */
  readonly isCut: boolean
}

export class UndoLayer {
  /** The open pins that show the beginning of this layer. */
  pins = 0
  readonly #components: UndoComponents
  #memory = new Map<string, string>()
  /** The keys of `#memory`, which are sorted when a range is read. Undefined until then. */
  #sorted: string[] | undefined
  #isSorted = true
  #memoryBytes = 0
  /** Undefined while the database has no record of this layer. `rest` is the range that draining has not reached. */
  #stored: { readonly number: number; rest: KeyBounds } | undefined

  /** @param leftover the highest number of the layers that an earlier run has left, if this layer is to drain them */
  constructor(components: UndoComponents, leftover?: number) {
    this.#components = components
    if (leftover !== undefined)
      this.#stored = { number: leftover, rest: { gte: undoRange(0).gte, lt: undoRange(leftover).lt } }
  }

  get memoryBytes(): number {
    return this.#memoryBytes
  }

  get isStored(): boolean {
    return this.#stored !== undefined
  }

  get isEmpty(): boolean {
    return this.#memory.size === 0 && !this.isStored
  }

  remembers(name: string): boolean {
    return this.#memory.has(name)
  }

  /** Keeps the state of a key, unless an earlier state is in memory. */
  remember(name: string, record: Uint8Array | undefined): void {
    this.#add(name, record === undefined ? ABSENT : keyText(record))
  }

  #add(name: string, state: string): void {
    if (this.#memory.has(name)) return
    this.#memory.set(name, state)
    this.#sorted?.push(name)
    this.#isSorted = false
    this.#memoryBytes += memoryOf(name, state)
  }

  /** Takes over the memory of the next layer, which has nothing stored. */
  absorb(next: UndoLayer): void {
    for (const [name, state] of next.#memory) this.#add(name, state)
  }

  clearMemory(): void {
    this.#memory = new Map()
    this.#sorted = undefined
    this.#memoryBytes = 0
  }

  /** Returns null if the key had no record, and undefined if the memory does not know. */
  fromMemory(name: string): Uint8Array | null | undefined {
    const state = this.#memory.get(name)
    return state === undefined ? undefined : recordOf(state)
  }

  /**
   * Like `fromMemory`, for the stored states.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async fromStore(keys: readonly Uint8Array[]): Promise<(Uint8Array | null | undefined)[]> {
    if (this.#stored === undefined || keys.length === 0) return []
    const { number } = this.#stored
    const { records, clock } = this.#components
    const stored = keys.map(key => undoKey(number, key))
    const found = await retryTransient(clock, () => records.getMany(stored))
    return found.map((record, index) => record && decodeUndo(stored[index]!, record))
  }

  pageOfMemory({ from, to, reverse, limit, bytesMax }: Window): StatePage {
    const keys = this.#sortedKeys()
    const [start, end] = [keyText(from), keyText(to)].map(bound => countBelow(keys, key => key < bound)) as [
      number,
      number
    ]
    const states: DatabaseChange[] = []
    for (let bytes = 0; states.length < Math.min(limit, end - start) && bytes < bytesMax;) {
      const name = keys[reverse ? end - 1 - states.length : start + states.length]!
      const state = this.#memory.get(name)!
      states.push([bytesOf(name), recordOf(state)])
      bytes += name.length + state.length
    }
    return { states, isCut: states.length < end - start }
  }

  #sortedKeys(): readonly string[] {
    if (this.#sorted === undefined || !this.#isSorted) this.#sorted = (this.#sorted ?? [...this.#memory.keys()]).sort()
    this.#isSorted = true
    return this.#sorted
  }

  /** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
  async pageOfStore({ from, to, reverse, limit, bytesMax }: Window): Promise<StatePage> {
    const { number } = this.#stored!
    const range = { gte: undoKey(number, from), lt: undoKey(number, to), reverse, limit }
    const { records, isCut } = await firstPage(this.#components.database, range, bytesMax)
    return { states: records.map(([key, record]) => [keyOfUndo(key), decodeUndo(key, record)]), isCut }
  }

  /** Moves the oldest states into the database, until that has freed more than `bytes`. Nothing may be added meanwhile. */
  async spill(bytes: number): Promise<void> {
    const names: string[] = []
    let freed = 0
    for (const [name, state] of this.#memory) {
      names.push(name)
      if ((freed += memoryOf(name, state)) > bytes) break
    }
    // LevelDB inserts sorted keys faster.
    names.sort()
    for (let from = 0; from < names.length; from += SLICE_RECORDS) {
      const states = names
        .slice(from, from + SLICE_RECORDS)
        .map((name): DatabaseChange => [bytesOf(name), recordOf(this.#memory.get(name)!)])
      await this.#store(await this.#notStored(states))
    }
    for (const name of names) this.#memory.delete(name)
    this.#memoryBytes -= freed
    this.#sorted = undefined
  }

  async #notStored(states: readonly DatabaseChange[]): Promise<DatabaseChange[]> {
    const { keysPerRequest } = this.#components
    const missing: DatabaseChange[] = []
    for (let from = 0; from < states.length; from += keysPerRequest) {
      const slice = states.slice(from, from + keysPerRequest)
      const known = await this.fromStore(slice.map(([key]) => key))
      missing.push(...slice.filter((_, index) => known[index] === undefined))
    }
    return missing
  }

  async #store(states: readonly DatabaseChange[]): Promise<void> {
    if (states.length === 0) return
    const number = this.#stored?.number ?? this.#components.nextNumber()
    this.#stored = { number, rest: undoRange(number) }
    await this.#write(
      states.map(([key, record]) => {
        const stored = undoKey(number, key)
        return [stored, encodeUndo(stored, record)]
      })
    )
  }

  /** No sync is needed, because pins do not survive a restart. */
  #write(changes: readonly DatabaseChange[]): Promise<void> {
    const { database, clock, compactor } = this.#components
    compactor.wrote(sizeOf(changes))
    return writeBatch(database, clock, changes, false)
  }

  /**
   * Deletes the next stored states.
   * @param previous the layer that takes over those of them that it lacks, if earlier pins are open
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async drainStep(previous: UndoLayer | undefined): Promise<void> {
    const { database, clock, compactor } = this.#components
    const stored = this.#stored!
    const range = { ...stored.rest, limit: SLICE_RECORDS, fillCache: false }
    const { records, isCut } = await retryTransient(clock, () => firstPage(database, range, STEP_BYTES))
    if (records.length > 0) {
      if (previous !== undefined) {
        const states = records.map(([key, record]): DatabaseChange => [keyOfUndo(key), decodeUndo(key, record)])
        await previous.#store(await previous.#notStored(states.filter(([key]) => !previous.remembers(keyText(key)))))
      }
      const last = records.at(-1)![0]
      await this.#write(records.map(([key]) => [key, null]))
      // The first key names the compactor's group, which is the whole layer.
      compactor.deleted(clock.now(), undoRange(layerOfUndo(records[0]![0])).gte, last, records.length, sizeOf(records))
      stored.rest = { gt: last, lt: stored.rest.lt }
    }
    if (!isCut) this.#stored = undefined
  }
}

const sizeOf = (changes: readonly DatabaseChange[]): number =>
  changes.reduce((bytes, [key, record]) => bytes + key.length + (record?.length ?? 0), 0)
