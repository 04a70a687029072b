/**
 * A storage plugin for LMDB, a B-tree in a memory-mapped file.
 *
 * LMDB limits keys to 4,026 bytes at the largest page size. The node detects this limit, and the whole cluster then
 * rejects larger keys.
 */
import { AbstractIterator, type AbstractIteratorOptions, AbstractLevel } from 'abstract-level'
import { nextTurn } from '../../membership/environment/index.ts'
import type { Database, StorageFactory } from '../../membership/index.ts'
import type { open, RangeOptions, RootDatabase } from 'lmdb'
import { createFile, rewriteFile, usingDirectory } from '../base/files.ts'
import { applyAll, FIRST_KEY, type Operation, PAGE_BYTES } from './lmdb-writes.ts'
import { loadPeer } from './peer.ts'

type Library = { readonly open: typeof open }
type Entry = [key: Buffer, value: Buffer]
type Range = AbstractIteratorOptions<Buffer, Buffer>

/** Keys and values are buffers, and `getSync` is supported. */
const MANIFEST = { encodings: { buffer: true }, getSync: true }

const OPEN_OPTIONS = Object.freeze({
  // The implicit batch of each turn has a promise that no caller can reach, so its failure would end the process.
  eventTurnBatching: false,
  encoding: 'binary',
  keyEncoding: 'binary',
  pageSize: PAGE_BYTES,
  // Each open iterator may need a reader.
  maxReaders: 512
} as const)

/** LMDB iterates from `start` to `end`, so a reverse range swaps the bounds. */
function rangeOf({ gt, gte, lt, lte, reverse = false, limit = -1 }: Range): RangeOptions {
  const [low, high] = [
    { key: gt ?? gte ?? FIRST_KEY, isIn: gt === undefined },
    { key: lt ?? lte, isIn: lt === undefined }
  ]
  const [start, end] = reverse ? [high, low] : [low, high]
  return {
    reverse,
    exclusiveStart: !start.isIn,
    inclusiveEnd: end.isIn,
    ...(start.key === undefined ? {} : { start: start.key }),
    ...(end.key === undefined ? {} : { end: end.key }),
    ...(limit < 0 ? {} : { limit })
  }
}

class LmdbIterator extends AbstractIterator<LmdbLevel, Buffer, Buffer> {
  readonly #transaction
  readonly #entries: Iterator<{ readonly key: Buffer; readonly value: Buffer }>

  constructor(database: LmdbLevel, range: Range) {
    super(database, range)
    const transaction = (this.#transaction = database.lmdb.useReadTransaction())
    this.#entries = database.lmdb.getRange({ ...rangeOf(range), transaction })[Symbol.iterator]()
  }

  async _next(): Promise<Entry | undefined> {
    const { done, value } = this.#entries.next()
    return done === true ? undefined : [value.key, value.value]
  }

  async _close(): Promise<void> {
    this.#entries.return?.()
    this.#transaction.done()
  }
}

class LmdbLevel extends AbstractLevel<Buffer, Uint8Array, Uint8Array> {
  readonly #library: Library
  readonly #directory: string
  lmdb!: RootDatabase<Buffer, Buffer>

  constructor(library: Library, directory: string) {
    super(MANIFEST, { keyEncoding: 'view', valueEncoding: 'view' })
    this.#library = library
    this.#directory = directory
  }

  async _open(): Promise<void> {
    const path = `${this.#directory}/data.lmdb`
    for (const file of [path, `${path}-lock`]) createFile(file)
    // Reads stored data: earlier releases overlapped syncs, and only that mode discards their unsynced transactions
    // after a reboot.
    await this.#library.open({ path, ...OPEN_OPTIONS }).close()
    // An overlapping sync starts after its transaction is visible. If it fails, later transactions build on pages that
    // never reach the disk.
    this.lmdb = this.#library.open({ path, ...OPEN_OPTIONS, overlappingSync: false })
    // The pages after the last one belong to a transaction that has failed, and the next one will reuse them.
    this.lmdb.transactionSync(() => {
      const { lastPageNumber, pageSize } = this.lmdb.getStats() as { lastPageNumber: number; pageSize: number }
      rewriteFile(path, (lastPageNumber + 1) * pageSize)
    })
  }

  async _close(): Promise<void> {
    await this.lmdb.close()
  }
  _getSync(key: Buffer): Buffer | undefined {
    return this.lmdb.get(key)
  }
  async _get(key: Buffer): Promise<Buffer | undefined> {
    return this._getSync(key)
  }
  async _getMany(keys: Buffer[]): Promise<(Buffer | undefined)[]> {
    return keys.map(key => this._getSync(key))
  }
  async _put(key: Buffer, value: Buffer): Promise<void> {
    await this._batch([{ type: 'put', key, value }])
  }
  async _del(key: Buffer): Promise<void> {
    await this._batch([{ type: 'del', key }])
  }

  /** Every batch is synced. */
  async _batch(operations: readonly Operation[]): Promise<void> {
    await this.#transact(() => operations)
  }

  async _clear(range: Range): Promise<void> {
    await this.#transact(() => Array.from(this.lmdb.getKeys(rangeOf(range)), key => ({ type: 'del', key })))
  }

  /** @param operations is called within the transaction */
  async #transact(operations: () => readonly Operation[]): Promise<void> {
    // If another process died while reading the file, LMDB would keep its snapshot and never reuse a page again.
    this.lmdb.readerCheck()
    try {
      await this.lmdb.transaction(() => applyAll(this.lmdb, operations()))
    } catch (error) {
      // A failed commit delivers its cause through a second promise, which must be handled too.
      const { commitError } = error as { readonly commitError?: Promise<never> }
      if (commitError !== undefined) await Promise.race([commitError, nextTurn()])
      throw error
    }
  }

  _iterator(range: Range): LmdbIterator {
    return new LmdbIterator(this, range)
  }
}

/**
 * A `storage` plugin that keeps a node's data in `data.lmdb` in its directory. It needs the package `lmdb`.
 * @throws {StoreError} STORE_ENGINE_MISSING when the node starts, if `lmdb` is not installed
 */
export const lmdbStorage: StorageFactory = usingDirectory(
  directory => new LmdbLevel(loadPeer('LMDB', 'lmdb') as Library, directory) as unknown as Database
)
