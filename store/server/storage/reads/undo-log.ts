/**
 * Keeps earlier states of the database readable for pins, on any engine, in bounded memory (rule B3).
 *
 * The log is a list of layers (undo-layer.ts), oldest first, and each pin shows the beginning of one. Before the
 * database changes a record, the newest layer saves its state. So a change is saved once, however many pins are open. A
 * pin sees the state in the first layer that has one, from its own layer on, and otherwise the database's.
 *
 * A layer whose pins have closed is merged into the layer before it, which keeps only the states that it lacks. If no
 * earlier pin is open, it is deleted. Layers spill into the database when the memory is full.
 *
 * Reads consult the memory after the database, so they can undo every change that the database has shown them. They
 * never overlap a step that moves states.
 *
 * Owns: the layers, including those that an earlier run has left in the database.
 */
import { compareKeys, keyText, successor } from '../../../protocol/records/key-range.ts'
import { type DatabaseChange, firstPage, type KeyBounds, type ReadBounds, SLICE_RECORDS } from '../base/batches.ts'
import { layerOfUndo, ranges } from '../base/layout.ts'
import type { RecordSource } from './record-source.ts'
import { type StatePage, type UndoComponents, UndoLayer, type Window } from './undo-layer.ts'

/** The memory of all layers, in bytes, above which the largest spills into the database. */
export const UNDO_MEMORY_BYTES = 32 * 1024 * 1024

/** Checkpoints wait for a spill, so it moves only a part of the memory. */
const SPILLS_PER_MEMORY = 16
/** How many gaps a view remembers, which is one for each range that is being read. */
const GAPS_MAX = 64

/** The database as it was at one moment. */
export interface UndoView extends RecordSource {
  /** Resolves when the states that only this view needed are gone. No read may be in progress. */
  close(): Promise<void>
}

type Gap = Pick<Window, 'from' | 'to'>

interface View {
  readonly layer: UndoLayer
  /** Ranges in which the database had no record, most recent first. Whatever it has gained there is in the layers. */
  readonly gaps: Gap[]
}

export class UndoLog {
  readonly #components: UndoComponents
  readonly #memoryBytesMax: number
  readonly #layers: UndoLayer[] = []
  readonly #reads = new Set<Promise<unknown>>()
  /** Settles when the last step that moves states has ended. */
  #moves: Promise<unknown> = Promise.resolve()
  /** Set while layers without pins are being merged or deleted. */
  #tidying: Promise<void> | undefined
  #nextNumber = 0
  #stopped = false

  constructor(components: Omit<UndoComponents, 'nextNumber'>, memoryBytesMax = UNDO_MEMORY_BYTES) {
    this.#components = { ...components, nextNumber: () => this.#nextNumber++ }
    this.#memoryBytesMax = memoryBytesMax
  }

  /** Deletes the layers of an earlier run. Call it before the first `save`, which need not wait for it. */
  async deleteLeftovers(): Promise<void> {
    await this.#move(async () => {
      const range = { ...ranges.undo, reverse: true, limit: 1, values: false }
      const [last] = (await firstPage(this.#components.database, range, 1)).records
      if (last === undefined) return
      this.#nextNumber = layerOfUndo(last[0]) + 1
      this.#layers.unshift(new UndoLayer(this.#components, layerOfUndo(last[0])))
    })
    await this.#tidy()
  }

  get memoryBytes(): number {
    return this.#layers.reduce((bytes, layer) => bytes + layer.memoryBytes, 0)
  }

  /** Returns the database as it is now, for the keys that the caller passes to `save` from now on. */
  open(): UndoView {
    if (this.#layers.at(-1)?.isEmpty !== true) this.#layers.push(new UndoLayer(this.#components))
    const layer = this.#layers.at(-1)!
    layer.pins++
    const view: View = { layer, gaps: [] }
    return {
      getSync: undefined,
      getMany: keys => this.#read(() => this.#getMany(layer, keys)),
      pages: (range, bytesMax) => this.#pages(view, range, bytesMax),
      close: () => {
        layer.pins--
        return this.#tidy()
      }
    }
  }

  /** True if an open view has states on the disk. */
  get isSpilled(): boolean {
    const first = this.#layers.findIndex(({ pins }) => pins > 0)
    return first >= 0 && this.#layers.slice(first).some(({ isStored }) => isStored)
  }

  /**
   * Saves the states of records before they change. Calls must not overlap.
   * @param read reads the current records
   */
  async save(keys: readonly Uint8Array[], read: RecordSource['getMany']): Promise<void> {
    const { keysPerRequest } = this.#components
    for (let next = 0; next < keys.length;) {
      const [unknown, names]: [Uint8Array[], string[]] = [[], []]
      for (; next < keys.length && unknown.length < keysPerRequest; next++) {
        const name = keyText(keys[next]!)
        if (this.#layers.at(-1)?.remembers(name) !== false) continue
        unknown.push(keys[next]!)
        names.push(name)
      }
      const records = await read(unknown)
      // Views may have opened or closed during the read.
      const newest = this.#layers.at(-1)
      for (const [index, name] of names.entries()) newest?.remember(name, records[index])
      while (this.memoryBytes > this.#memoryBytesMax) await this.#move(() => this.#spillLargest())
    }
  }

  async #spillLargest(): Promise<void> {
    if (this.memoryBytes > this.#memoryBytesMax)
      await this.#layers
        .reduce((a, b) => (b.memoryBytes > a.memoryBytes ? b : a))
        .spill(this.#memoryBytesMax / SPILLS_PER_MEMORY)
  }

  /** Merges or deletes the layers without pins. All callers share one loop, so that a read waits for one step at most. */
  #tidy(): Promise<void> {
    return (this.#tidying ??= this.#tidyAll())
  }

  async #tidyAll(): Promise<void> {
    try {
      do await this.#move(() => this.#tidyStep())
      while (!this.#stopped && this.#layers.some(({ pins }) => pins === 0))
    } finally {
      this.#tidying = undefined
    }
  }

  async #tidyStep(): Promise<void> {
    if (this.#stopped) return
    const layers = this.#layers
    const previousOf = (index: number): UndoLayer | undefined =>
      layers.slice(0, index).some(({ pins }) => pins > 0) ? layers[index - 1] : undefined
    for (let index = layers.length - 1; index >= 0; index--) {
      const layer = layers[index]!
      if (layer.pins > 0) continue
      const previous = previousOf(index)
      if (previous === undefined) layer.clearMemory()
      if (layer.isStored) continue
      previous?.absorb(layer)
      layers.splice(index, 1)
    }
    const index = layers.findIndex(({ pins }) => pins === 0)
    if (index < 0) return
    await layers[index]!.drainStep(previousOf(index))
    if (!layers.some(({ isStored }) => isStored)) this.#components.compactor.emptied(ranges.undo)
  }

  #read<Result>(read: () => Promise<Result>): Promise<Result> {
    const result = this.#moves.then(read, read)
    const ended = (): boolean => this.#reads.delete(result)
    this.#reads.add(result)
    result.then(ended, ended)
    return result
  }

  /** Runs `step` after the reads and steps that were requested before it, and before those that are requested later. */
  #move(step: () => Promise<void>): Promise<void> {
    const moved = Promise.allSettled([this.#moves, ...this.#reads]).then(step)
    this.#moves = moved
    return moved
  }

  #layersFrom(first: UndoLayer): UndoLayer[] {
    return this.#layers.slice(this.#layers.indexOf(first))
  }

  async #getMany(first: UndoLayer, keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    const names = keys.map(keyText)
    const found = new Array<Uint8Array | null | undefined>(keys.length)
    let open = Array.from(keys.keys())
    const settle = (states: readonly (Uint8Array | null | undefined)[]): void => {
      open = open.filter((position, index) => (found[position] = states[index]) === undefined)
    }
    const openKeys = (): Uint8Array[] => open.map(position => keys[position]!)
    const settleFromMemory = (layer: UndoLayer): void =>
      settle(open.map(position => layer.fromMemory(names[position]!)))
    for (const layer of this.#layersFrom(first)) {
      if (layer.isStored) settle(await layer.fromStore(openKeys()))
      settleFromMemory(layer)
    }
    const current = open.length === 0 ? [] : await this.#components.records.getMany(openKeys())
    const positions = open
    for (const layer of this.#layersFrom(first)) settleFromMemory(layer)
    for (const [index, position] of positions.entries())
      if (found[position] === undefined) found[position] = current[index]
    return Array.from(found, record => record ?? undefined)
  }

  async *#pages(view: View, range: KeyBounds & ReadBounds, bytesMax: number): AsyncGenerator<DatabaseChange[]> {
    const { reverse = false } = range
    let [from, to] = ['gte' in range ? range.gte : successor(range.gt), range.lt]
    for (let left = range.limit ?? Infinity; left > 0;) {
      const window = { from, to, reverse, limit: Math.min(left, SLICE_RECORDS), bytesMax }
      const { states, isCut } = await this.#read(() => this.#page(view, window, range))
      if (states.length === 0) return
      yield states.slice(0, left)
      if (!isCut) return
      left -= states.length
      if (reverse) to = states.at(-1)![0]
      else from = successor(states.at(-1)![0])
    }
  }

  /**
   * Merges the first pages of the layers and of the database. Each page that is cut narrows the window.
   */
  async #page(view: View, whole: Window, bounds: ReadBounds): Promise<StatePage> {
    const first = view.layer
    let window = whole
    const { reverse } = window
    const narrow = (page: StatePage): StatePage => {
      const last = page.states.at(-1)?.[0]
      if (page.isCut) window = reverse ? { ...window, from: last! } : { ...window, to: successor(last!) }
      return page
    }
    const stored = new Map<UndoLayer, StatePage>()
    for (const layer of this.#layersFrom(first)) {
      if (layer.isStored) stored.set(layer, narrow(await layer.pageOfStore(window)))
      narrow(layer.pageOfMemory(window))
    }
    const current = narrow(await this.#pageOfDatabase(view, window, whole, bounds))
    const pages = this.#layersFrom(first).flatMap(layer =>
      [stored.get(layer) ?? [], narrow(layer.pageOfMemory(window))].flat()
    )
    const direction = reverse ? -1 : 1
    const states = [...pages, current].reduce<readonly DatabaseChange[]>(
      (earlier, later) => merge(earlier, later.states, direction),
      []
    )
    const isWithin = ([key]: DatabaseChange): boolean =>
      reverse ? compareKeys(key, window.from) >= 0 : compareKeys(key, window.to) < 0
    return { states: states.slice(0, states.findLastIndex(isWithin) + 1), isCut: window !== whole }
  }

  /**
   * LevelDB steps through all tombstones up to the next record, even beyond the end of a range. So that a deleted range
   * is not traversed once per page, the view remembers how far it reaches.
   */
  async #pageOfDatabase({ gaps }: View, window: Window, whole: Window, bounds: ReadBounds): Promise<StatePage> {
    const { database } = this.#components
    const { from, to, reverse, limit, bytesMax } = window
    if (gaps.some(gap => compareKeys(gap.from, from) <= 0 && compareKeys(to, gap.to) <= 0))
      return { states: [], isCut: false }
    const { values = true, fillCache = false } = bounds
    const { records, isCut } = await firstPage(
      database,
      { gte: from, lt: to, reverse, limit, values, fillCache },
      bytesMax
    )
    if (records.length === 0 && window !== whole) {
      const range = { gte: whole.from, lt: whole.to, reverse, limit: 1, values: false }
      const next = (await firstPage(database, range, bytesMax)).records[0]?.[0]
      gaps.unshift(next === undefined ? whole : reverse ? { from: successor(next), to } : { from, to: next })
      gaps.splice(GAPS_MAX)
    }
    return { states: records, isCut }
  }

  /** Ends the deletion of layers. The next start finishes it. */
  stop(): void {
    this.#stopped = true
  }
}

/** Merges two sorted lists. If both have a key, the state in `earlier` wins. */
function merge(
  earlier: readonly DatabaseChange[],
  later: readonly DatabaseChange[],
  direction: 1 | -1
): readonly DatabaseChange[] {
  if (earlier.length === 0) return later
  const merged: DatabaseChange[] = []
  let [a, b] = [0, 0]
  while (a < earlier.length && b < later.length) {
    const order = direction * compareKeys(earlier[a]![0], later[b]![0])
    merged.push(order <= 0 ? earlier[a++]! : later[b]!)
    if (order >= 0) b++
  }
  return merged.concat(earlier.slice(a), later.slice(b))
}
