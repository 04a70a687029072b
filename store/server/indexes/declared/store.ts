/**
 * One version of a declared index on one node: one SQLite file (../../../docs/internals/declared-indexes.md). Writes must
 * not overlap each other. Queries may overlap anything, and each reads the last commit before its first step.
 *
 * Owns the file's connections, until `close`.
 */
import { optionChecks } from '../../../base/validation.ts'
import type { Declaration } from '../../../protocol/indexes/declaration.ts'
import { checkTag, decodeQuery } from '../../../protocol/indexes/query.ts'
import type { IndexDescription, StoredUpdate, Tally } from '../calls.ts'
import { Connection, ForeignFile } from './connection.ts'
import { FORMAT, Layout } from './layout.ts'
import { answer } from './reader.ts'
import { Snapshots } from './snapshots.ts'
import { Pace, type Steps } from './steps.ts'
import { Writer } from './writer.ts'

export type StoredState = Pick<IndexDescription, 'positions' | 'tally'>

export interface StoreOptions {
  /** The size of the write-ahead log, in pages of 4 KiB, at which a commit copies it into the file. */
  readonly checkpointPages: number
  /** Queries keep the log from being reused. At this size, writes wait for them. */
  readonly logPagesMax: number
}

const STORE_DEFAULTS: StoreOptions = Object.freeze({ checkpointPages: 4096, logPagesMax: 65_536 })

const PAGE_BYTES = 4096

export class DeclaredStore {
  readonly #declaration: Declaration
  readonly #options: StoreOptions
  readonly #layout: Layout
  readonly #connection: Connection
  readonly #writer: Writer
  readonly #snapshots: Snapshots

  constructor(declaration: Declaration, file: string, options: StoreOptions = STORE_DEFAULTS) {
    this.#declaration = declaration
    this.#options = options
    this.#layout = new Layout(declaration)
    this.#connection = new Connection(file, 'write')
    this.#writer = new Writer(this.#layout, this.#connection)
    this.#snapshots = new Snapshots(file)
  }

  /** Creates the tables if the file is new. A crash may lose the latest commits, but never a part of one. */
  open(): StoredState {
    const connection = this.#connection
    const { checkpointPages } = this.#options
    connection.exec(`
      PRAGMA synchronous = NORMAL;
      PRAGMA page_size = ${PAGE_BYTES};
      PRAGMA journal_mode = WAL;
      PRAGMA wal_autocheckpoint = ${checkpointPages};
      PRAGMA journal_size_limit = ${2 * checkpointPages * PAGE_BYTES};
      PRAGMA temp_store = MEMORY`)
    const [format] = connection.get<[number]>('PRAGMA user_version')!
    if (format === 0) connection.exec(`BEGIN; ${this.#layout.schema}; PRAGMA user_version = ${FORMAT}; COMMIT`)
    else if (format !== FORMAT) throw new ForeignFile(`its file has the format ${format}, and not ${FORMAT}`)
    return {
      positions: connection.all<[number, string]>('SELECT partition, position FROM partitions'),
      tally: {
        rejected: connection.all<[number, number]>('SELECT partition, invalid FROM partitions WHERE invalid > 0')
      }
    }
  }

  /** Sets the memory for cached pages, which writes and queries share. */
  setCache(kib: number): void {
    this.#connection.exec(`PRAGMA cache_size = -${Math.ceil(kib / 2)}`)
    this.#snapshots.cacheKib = Math.ceil(kib / 2)
    this.#snapshots.outdate()
  }

  /** It is atomic. */
  apply(updates: readonly StoredUpdate[]): Steps<Tally> {
    return this.#transaction(this.#writer.apply(updates, new Pace()))
  }

  *drop(partition: number): Steps<void> {
    const pace = new Pace()
    while (this.#writer.has(partition)) yield* this.#transaction(this.#writer.dropSome(partition, pace))
  }

  /**
   * @param tag is that of the request, which has been authorized. Without one, the query reads all tags.
   * @throws {StoreError} STORE_INVALID_OPTIONS, QUERY_FAILED
   */
  *query(input: string, partitions: readonly number[], tag: string | undefined): Steps<string> {
    const layout = this.#layout
    const query = decodeQuery(this.#declaration, input)
    if (tag !== undefined) {
      checkTag(tag)
      if (!layout.prefix.isPerTag) optionChecks.fail('the prefix of the index has no {*}, so a query takes no tag')
      if (query.kind === 'status') optionChecks.fail('a status is that of all tags')
    }
    const snapshot = this.#snapshots.take()
    try {
      const { connection } = snapshot
      return yield* answer({ layout, connection, partitions: new Set(partitions), tag, pace: new Pace() }, query)
    } finally {
      this.#snapshots.release(snapshot)
    }
  }

  /** No call may be running. */
  close(): void {
    try {
      this.#snapshots.close()
    } finally {
      this.#connection.close()
    }
  }

  *#transaction<Result>(work: Steps<Result>): Steps<Result> {
    const connection = this.#connection
    yield* this.#boundLog()
    connection.run('BEGIN')
    try {
      const result = yield* work
      this.#snapshots.outdate()
      connection.run('COMMIT')
      return result
    } finally {
      if (connection.isInTransaction) connection.run('ROLLBACK')
    }
  }

  /**
   * SQLite reuses its log only when all of it is in the file, and no snapshot from before then is left. Overlapping queries
   * could prevent that indefinitely.
   */
  *#boundLog(): Steps<void> {
    const [, pages, copied] = this.#connection.get<[number, number, number]>('PRAGMA wal_checkpoint(NOOP)')!
    if (pages < this.#options.logPagesMax) {
      // An idle snapshot would be in the way.
      if (pages === copied) this.#snapshots.outdate()
      return
    }
    yield* this.#snapshots.drain()
    this.#connection.get('PRAGMA wal_checkpoint(PASSIVE)')
    yield* this.#snapshots.drain()
  }
}
