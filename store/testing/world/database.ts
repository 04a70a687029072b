/**
 * An `abstract-level` database on a simulated disk. To its caller it behaves like LevelDB, in virtual time.
 *
 * Owns: its lock on the disk.
 */
import { AbstractIterator, AbstractLevel, type AbstractDatabaseOptions } from 'abstract-level'
import type { Disk, DiskOperation } from './disk.ts'
import type { EventOwner } from './event-queue.ts'
import { compareBytes, type MapEntry, type SortedMap } from './sorted-map.ts'

const BYTES = Object.freeze({ keyEncoding: 'view', valueEncoding: 'view' })
const MANIFEST = Object.freeze({
  encodings: { view: true },
  seek: true,
  has: true,
  permanence: true,
  createIfMissing: false,
  errorIfExists: false
})
/** A separate constant, because abstract-level's types do not include `getSync` yet. */
const MANIFEST_WITH_GET_SYNC = Object.freeze({ ...MANIFEST, getSync: true })

/** `clear` deletes this many keys per batch. As in LevelDB, it is not atomic. */
const CLEAR_KEYS_PER_BATCH = 100

interface WriteOptions {
  readonly sync?: boolean
}
interface RangeOptions {
  readonly gt?: Uint8Array
  readonly gte?: Uint8Array
  readonly lt?: Uint8Array
  readonly lte?: Uint8Array
  readonly reverse: boolean
  readonly limit: number
}

class LevelError extends Error {
  readonly code: string

  constructor(code: string, message: string) {
    super(message)
    this.code = code
  }
}

const copyOf = (bytes: Uint8Array): Uint8Array => Uint8Array.prototype.slice.call(bytes)

function within(key: Uint8Array, { gt, gte, lt, lte }: RangeOptions): boolean {
  return (
    (gte === undefined || compareBytes(key, gte) >= 0) &&
    (gte !== undefined || gt === undefined || compareBytes(key, gt) > 0) &&
    (lte === undefined || compareBytes(key, lte) <= 0) &&
    (lte !== undefined || lt === undefined || compareBytes(key, lt) < 0)
  )
}

/** Yields the entries of a range in iteration order, starting at `target` if given. */
function* range(content: SortedMap, options: RangeOptions, target?: Uint8Array): Generator<MapEntry, void, void> {
  if (target !== undefined && !within(target, options)) return
  const start = target ?? (options.reverse ? (options.lte ?? options.lt) : (options.gte ?? options.gt))
  let entered = false
  for (const entry of content.entries(start, options.reverse)) {
    if (within(entry[0], options)) {
      entered = true
      yield entry
    } else if (entered || compareBytes(entry[0], start ?? entry[0]) !== 0) {
      return
    }
  }
}

class SimulatedIterator extends AbstractIterator<SimulatedLevel, Uint8Array, Uint8Array> {
  readonly #level: SimulatedLevel
  readonly #content: SortedMap
  readonly #options: RangeOptions
  #entries: Generator<MapEntry, void, void>

  constructor(level: SimulatedLevel, content: SortedMap, options: RangeOptions) {
    super(
      level,
      options as object as ConstructorParameters<typeof AbstractIterator<SimulatedLevel, Uint8Array, Uint8Array>>[1]
    )
    this.#level = level
    this.#content = content
    this.#options = options
    this.#entries = range(content, options)
  }

  #take(count: number): [Uint8Array, Uint8Array][] {
    const taken: [Uint8Array, Uint8Array][] = []
    while (taken.length < count) {
      const { value } = this.#entries.next()
      if (value === undefined) break
      taken.push([copyOf(value[0]), copyOf(value[1])])
    }
    return taken
  }

  async _next(): Promise<[Uint8Array, Uint8Array] | undefined> {
    return (await this._nextv(1))[0]
  }

  _nextv(size: number): Promise<[Uint8Array, Uint8Array][]> {
    return this.#level.read(() => this.#take(size))
  }

  _all(): Promise<[Uint8Array, Uint8Array][]> {
    return this.#level.read(() => this.#take(this.limit - this.count))
  }

  _seek(target: Uint8Array): void {
    this.#entries = range(this.#content, this.#options, target)
  }
}

export class SimulatedLevel extends AbstractLevel<string | Buffer | Uint8Array, Uint8Array, Uint8Array> {
  readonly #disk: Disk
  readonly #owner: EventOwner

  constructor(disk: Disk, owner: EventOwner, options: AbstractDatabaseOptions<Uint8Array, Uint8Array> = BYTES) {
    super(disk.readsAtOnce ? MANIFEST_WITH_GET_SYNC : MANIFEST, options)
    this.#disk = disk
    this.#owner = owner
  }

  read<Result>(reader: () => Result): Promise<Result> {
    return this.#disk.read(this.#owner, reader)
  }

  async _open(): Promise<void> {
    if (!this.#disk.lock(this.#owner)) throw new LevelError('LEVEL_LOCKED', `${this.#disk.name} is already open`)
  }

  async _close(): Promise<void> {
    await this.#disk.idle()
    this.#disk.unlock()
  }

  #copyOfValue(key: Uint8Array): Uint8Array | undefined {
    const value = this.#disk.content.get(key)
    return value === undefined ? undefined : copyOf(value)
  }

  _get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.read(() => this.#copyOfValue(key))
  }

  _getSync(key: Uint8Array): Uint8Array | undefined {
    return this.#disk.readNow(() => this.#copyOfValue(key))
  }

  _getMany(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    return this.read(() => keys.map(key => this.#copyOfValue(key)))
  }

  _has(key: Uint8Array): Promise<boolean> {
    return this.read(() => this.#disk.content.get(key) !== undefined)
  }

  _hasMany(keys: Uint8Array[]): Promise<boolean[]> {
    return this.read(() => keys.map(key => this.#disk.content.get(key) !== undefined))
  }

  _put(key: Uint8Array, value: Uint8Array, options: WriteOptions): Promise<void> {
    return this.#write([{ type: 'put', key: copyOf(key), value: copyOf(value) }], options)
  }

  _del(key: Uint8Array, options: WriteOptions): Promise<void> {
    return this.#write([{ type: 'del', key: copyOf(key) }], options)
  }

  _batch(operations: readonly DiskOperation[], options: WriteOptions): Promise<void> {
    return this.#write(
      operations.map(operation =>
        operation.type === 'put'
          ? { type: 'put', key: copyOf(operation.key), value: copyOf(operation.value) }
          : { type: 'del', key: copyOf(operation.key) }
      ),
      options
    )
  }

  #write(operations: readonly DiskOperation[], options: WriteOptions): Promise<void> {
    return this.#disk.write(this.#owner, operations, options.sync ?? false)
  }

  async _clear(options: RangeOptions & WriteOptions): Promise<void> {
    let left = options.limit < 0 ? Infinity : options.limit
    let batch: DiskOperation[] = []
    for (const [key] of range(this.#disk.content, options)) {
      if (left-- <= 0) break
      batch.push({ type: 'del', key })
      if (batch.length === CLEAR_KEYS_PER_BATCH) {
        await this.#write(batch, options)
        batch = []
      }
    }
    if (batch.length > 0) await this.#write(batch, options)
  }

  _iterator(options: RangeOptions): SimulatedIterator {
    return new SimulatedIterator(this, this.#disk.content, options)
  }
}
