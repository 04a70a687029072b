/**
 * A storage engine for RocksDB, and a template for writing your own.
 *
 * The `rocksdb` package has the callback API that predates `abstract-level`, which this file adapts.
 *
 * The package was last built in 2022, and loading its native code crashes Node.js versions after 20. It is therefore
 * loaded in a child process first, as a test.
 */
import { spawnSync } from 'node:child_process'
import { mkdirSync, readdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { promisify } from 'node:util'
import { AbstractIterator, type AbstractIteratorOptions, AbstractLevel } from 'abstract-level'
import type { StorageFactory } from 'coterie/membership'

type Entry = [key: Buffer, value: Buffer]
type Range = AbstractIteratorOptions<Buffer, Buffer>
type Operation =
  | { readonly type: 'put'; readonly key: Buffer; readonly value: Buffer }
  | { readonly type: 'del'; readonly key: Buffer }
type Done<Result = void> = (error: Error | null, result: Result) => void

interface RocksIterator {
  next(): Promise<Entry | undefined>
  end(): Promise<void>
}

/** The parts of the `rocksdb` package that are used here. It ships without types. */
interface Rocks {
  open(options: object, done: Done): void
  close(done: Done): void
  getMany(keys: readonly Buffer[], options: object, done: Done<(Buffer | undefined)[]>): void
  batch(operations: readonly Operation[], options: object, done: Done): void
  clear(range: Range, done: Done): void
  iterator(range: Range): RocksIterator
  approximateSize(start: Buffer, end: Buffer, done: Done<number>): void
  compactRange(start: Buffer, end: Buffer, done: Done): void
}

const load = createRequire(import.meta.url)

let tried: { readonly fault: string | undefined } | undefined

/** Returns the reason why RocksDB is unusable here, or undefined if it works. The first call spawns a process. */
export const faultOfRocksdb = (): string | undefined => (tried ??= { fault: tryRocksdb() }).fault

function tryRocksdb(): string | undefined {
  let program: string
  try {
    program = load.resolve('rocksdb')
  } catch {
    return 'the package rocksdb is not installed'
  }
  const runs = spawnSync(process.execPath, [program], { stdio: 'ignore' }).status === 0
  return runs ? undefined : `the package rocksdb does not run with Node.js ${process.version}`
}

let rocksdb: ((directory: string) => Rocks) | undefined

function loadRocksdb(): (directory: string) => Rocks {
  const fault = faultOfRocksdb()
  if (fault !== undefined) throw new Error(fault)
  return load('rocksdb') as (directory: string) => Rocks
}

class Iterator extends AbstractIterator<RocksLevel, Buffer, Buffer> {
  readonly #entries: RocksIterator

  constructor(database: RocksLevel, range: Range, entries: RocksIterator) {
    super(database, range)
    this.#entries = entries
  }

  async _next(): Promise<Entry | undefined> {
    return await this.#entries.next()
  }
  async _close(): Promise<void> {
    await this.#entries.end()
  }
}

class RocksLevel extends AbstractLevel<Buffer, Uint8Array, Uint8Array> {
  readonly #directory: string
  readonly #rocks: Rocks

  constructor(directory: string) {
    super({ encodings: { buffer: true } }, { keyEncoding: 'view', valueEncoding: 'view' })
    this.#directory = directory
    rocksdb ??= loadRocksdb()
    this.#rocks = rocksdb(directory)
  }

  async _open(): Promise<void> {
    mkdirSync(this.#directory, { recursive: true })
    // Refuse a LevelDB directory, which RocksDB would convert irreversibly. RocksDB writes IDENTITY before its first
    // log, so a log without that file belongs to LevelDB.
    const names = readdirSync(this.#directory)
    if (names.includes('CURRENT') && names.some(name => /^\d+\.log$/.test(name)) && !names.includes('IDENTITY')) {
      throw new Error(
        'it was written by another storage engine, LevelDB: start the node with the storage that wrote it'
      )
    }
    await promisify(this.#rocks.open).call(this.#rocks, {})
  }

  async _close(): Promise<void> {
    await promisify(this.#rocks.close).call(this.#rocks)
  }
  async _getMany(keys: Buffer[]): Promise<(Buffer | undefined)[]> {
    return await promisify(this.#rocks.getMany).call(this.#rocks, keys, {})
  }
  async _get(key: Buffer): Promise<Buffer | undefined> {
    return (await this._getMany([key]))[0]
  }
  async _put(key: Buffer, value: Buffer, options: object): Promise<void> {
    await this._batch([{ type: 'put', key, value }], options)
  }
  async _del(key: Buffer, options: object): Promise<void> {
    await this._batch([{ type: 'del', key }], options)
  }

  async _batch(operations: readonly Operation[], { sync = false }: { readonly sync?: boolean }): Promise<void> {
    await promisify(this.#rocks.batch).call(this.#rocks, operations, { sync })
  }

  async _clear(range: Range): Promise<void> {
    await promisify(this.#rocks.clear).call(this.#rocks, range)
  }
  _iterator(range: Range): Iterator {
    return new Iterator(this, range, this.#rocks.iterator(range))
  }

  /** Optional. With `approximateSize` and `compactRange`, an idle node can compact away tombstones. */
  async approximateSize(start: Uint8Array, end: Uint8Array): Promise<number> {
    return await promisify(this.#rocks.approximateSize).call(this.#rocks, Buffer.from(start), Buffer.from(end))
  }

  async compactRange(start: Uint8Array, end: Uint8Array): Promise<void> {
    await promisify(this.#rocks.compactRange).call(this.#rocks, Buffer.from(start), Buffer.from(end))
  }
}

export const rocksdbStorage: StorageFactory = directory => new RocksLevel(directory)
