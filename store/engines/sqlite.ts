/**
 * A storage plugin for SQLite: one file with a single key-value table.
 *
 * It uses `libsql`, which has the API of `better-sqlite3` and installs without a compiler.
 *
 * An iterator needs a snapshot while writes continue, so each iterator has its own connection with a read transaction.
 */
import { realpathSync, statSync } from 'node:fs'
import { AbstractIterator, type AbstractIteratorOptions, AbstractLevel } from 'abstract-level'
import type { Database, StorageFactory } from '../../membership/index.ts'
import type Sqlite from 'libsql'
import { StoreError } from '../base/errors.ts'
import { createFile, rewriteFile, usingDirectory } from '../base/files.ts'
import { loadPeer } from './peer.ts'

type Connection = InstanceType<typeof Sqlite>
type Entry = [key: Buffer, value: Buffer]
type Range = AbstractIteratorOptions<Buffer, Buffer>
type Operation =
  | { readonly type: 'put'; readonly key: Buffer; readonly value: Buffer }
  | { readonly type: 'del'; readonly key: Buffer }

/** Keys and values are buffers, and `getSync` is supported. */
const MANIFEST = { encodings: { buffer: true }, getSync: true }
/**
 * SQLite's log grows for as long as an iterator is open. Without a limit, SQLite reuses the file afterwards but never
 * shrinks it. Ordinary writes need less than this.
 */
const IDLE_LOG_BYTES_MAX = 16 * 1024 * 1024
const COMPARISONS = { gt: '>', gte: '>=', lt: '<', lte: '<=' } as const

/** The SQL condition for a range, and the values of its placeholders. */
function conditionOf(range: Range): { readonly text: string; readonly keys: Buffer[] } {
  const limits = (['gt', 'gte', 'lt', 'lte'] as const).filter(name => range[name] !== undefined)
  return {
    text: ['TRUE', ...limits.map(name => `key ${COMPARISONS[name]} ?`)].join(' AND '),
    keys: limits.map(name => range[name]!)
  }
}

class SqliteIterator extends AbstractIterator<SqliteLevel, Buffer, Buffer> {
  readonly #reader: Connection
  #rest: Range

  constructor(database: SqliteLevel, range: Range) {
    // This may throw, so it precedes `super`, after which the database would try to close this iterator.
    const reader = database.takeReader()
    super(database, range)
    this.#rest = range
    this.#reader = reader
  }

  async _nextv(size: number): Promise<Entry[]> {
    const { text, keys } = conditionOf(this.#rest)
    const order = this.#rest.reverse === true ? 'DESC' : 'ASC'
    const entries = this.#reader
      .prepare(`SELECT key, value FROM entries WHERE ${text} ORDER BY key ${order} LIMIT ${size}`)
      .raw()
      .all(keys) as Entry[]
    const last = entries.at(-1)
    if (last !== undefined) this.#rest = { ...this.#rest, [this.#rest.reverse === true ? 'lt' : 'gt']: last[0] }
    return entries
  }

  async _next(): Promise<Entry | undefined> {
    return (await this._nextv(1))[0]
  }
  async _close(): Promise<void> {
    this.db.returnReader(this.#reader)
  }
}

class SqliteLevel extends AbstractLevel<Buffer, Uint8Array, Uint8Array> {
  readonly #Sqlite: typeof Sqlite
  readonly #file: string
  readonly #readers: Connection[] = []
  #writer!: Connection
  /** Stays valid if the working directory or a symbolic link changes. */
  #realFile!: string
  #inode!: bigint
  /** False while SQLite's log may have transactions whose sync has failed, in this process or an earlier one. */
  #isLogTrusted = false

  constructor(library: typeof Sqlite, file: string) {
    super(MANIFEST, { keyEncoding: 'view', valueEncoding: 'view' })
    this.#Sqlite = library
    this.#file = file
  }

  async _open(): Promise<void> {
    // SQLite gives its other files the mode of this one.
    createFile(this.#file)
    this.#writer = new this.#Sqlite(this.#file)
    this.#realFile = realpathSync(this.#file)
    this.#inode = statSync(this.#realFile, { bigint: true }).ino
    this.#isLogTrusted = false
    // On macOS, only F_FULLFSYNC flushes the drive's cache.
    this.#writer.exec('PRAGMA fullfsync = ON')
    this.#writer.exec(`PRAGMA journal_size_limit = ${IDLE_LOG_BYTES_MAX}`)
    this.#writer.exec(
      'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS entries (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID'
    )
  }

  async _close(): Promise<void> {
    try {
      // libsql closes a connection only when its statements are garbage-collected. Without this checkpoint it would
      // write to the database file then, while another engine may be inspecting the directory.
      this.#writer.exec('PRAGMA wal_checkpoint(TRUNCATE)')
    } finally {
      for (const connection of [this.#writer, ...this.#readers.splice(0)]) connection.close()
    }
  }

  /** Returns a connection in a read transaction. */
  takeReader(): Connection {
    const reader = this.#readers.pop() ?? this.#connect()
    // A transaction takes its snapshot at the first read.
    reader.exec('BEGIN; SELECT key FROM entries LIMIT 1')
    return reader
  }

  /** SQLite would create a missing file, or read the file that has taken its place. */
  #connect(): Connection {
    if (statSync(this.#realFile, { bigint: true }).ino !== this.#inode)
      throw new StoreError('STORE_FAILED', `${this.#realFile} was replaced by another file`)
    return new this.#Sqlite(this.#realFile)
  }

  returnReader(reader: Connection): void {
    reader.exec('COMMIT')
    this.#readers.push(reader)
  }

  _getSync(key: Buffer): Buffer | undefined {
    const row = this.#writer.prepare('SELECT value FROM entries WHERE key = ?').raw().get([key])
    return (row as [Buffer] | undefined)?.[0]
  }

  async _get(key: Buffer): Promise<Buffer | undefined> {
    return this._getSync(key)
  }
  async _getMany(keys: Buffer[]): Promise<(Buffer | undefined)[]> {
    return keys.map(key => this._getSync(key))
  }
  async _put(key: Buffer, value: Buffer, options: object): Promise<void> {
    await this._batch([{ type: 'put', key, value }], options)
  }
  async _del(key: Buffer, options: object): Promise<void> {
    await this._batch([{ type: 'del', key }], options)
  }

  async _batch(operations: readonly Operation[], { sync = false }: { readonly sync?: boolean }): Promise<void> {
    const put = this.#writer.prepare('INSERT OR REPLACE INTO entries VALUES (?, ?)')
    const del = this.#writer.prepare('DELETE FROM entries WHERE key = ?')
    this.#transact(sync, () => {
      for (const operation of operations) {
        if (operation.type === 'put') put.run([operation.key, operation.value])
        else del.run([operation.key])
      }
    })
  }

  #transact(sync: boolean, change: () => void): void {
    const writer = this.#writer
    // FULL fsyncs at commit, which also makes all earlier transactions durable.
    writer.exec(`PRAGMA synchronous = ${sync ? 'FULL' : 'NORMAL'}; BEGIN IMMEDIATE`)
    try {
      // SQLite would append to a log that has a gap on the disk, and drop all that follows the gap after a reboot. The
      // transaction keeps other processes from changing the log meanwhile.
      if (!this.#isLogTrusted) rewriteFile(`${this.#realFile}-wal`)
      change()
      writer.exec('COMMIT')
      this.#isLogTrusted = true
    } catch (error) {
      this.#isLogTrusted = false
      // After most disk errors, SQLite has rolled back by itself.
      if (writer.inTransaction) writer.exec('ROLLBACK')
      throw error
    }
  }

  async _clear(range: Range): Promise<void> {
    const { text, keys } = conditionOf(range)
    const limit = `ORDER BY key ${range.reverse === true ? 'DESC' : 'ASC'} LIMIT ${range.limit ?? -1}`
    const del = this.#writer.prepare(
      `DELETE FROM entries WHERE key IN (SELECT key FROM entries WHERE ${text} ${limit})`
    )
    this.#transact(false, () => del.run(keys))
  }

  _iterator(range: Range): SqliteIterator {
    return new SqliteIterator(this, range)
  }
}

/**
 * A `storage` plugin that keeps a node's data in `data.sqlite` in its directory. It needs the package `libsql`.
 * @throws {StoreError} STORE_ENGINE_MISSING when the node starts, if `libsql` is not installed
 */
export const sqliteStorage: StorageFactory = usingDirectory(
  directory =>
    new SqliteLevel(loadPeer('SQLite', 'libsql') as typeof Sqlite, `${directory}/data.sqlite`) as unknown as Database
)
