/**
 * The snapshots that the queries of one index read. Each is a read transaction on a connection of its own. The queries
 * that begin between two commits share one.
 *
 * Owns the read connections, until `close`.
 */
import { Connection } from './connection.ts'
import type { Steps } from './steps.ts'

export interface Snapshot {
  readonly connection: Connection
  /** The number of queries that read it. */
  readers: number
}

/** Up to 64 outdated snapshots can be in use, so they keep little more than the paths to their current rows. */
const OUTDATED_CACHE_KIB = 48

export class Snapshots {
  /** The size of the current snapshot's cache. */
  cacheKib = OUTDATED_CACHE_KIB
  readonly #file: string
  /** It has the latest commit. It stays open without readers, so that the next query only needs to join it. */
  #current: Snapshot | undefined
  /** Each has readers. */
  readonly #outdated = new Set<Snapshot>()
  /** A connection without a transaction, for the next snapshot. */
  #spare: Connection | undefined

  constructor(file: string) {
    this.#file = file
  }

  take(): Snapshot {
    this.#current ??= this.#begin()
    this.#current.readers++
    return this.#current
  }

  release(snapshot: Snapshot): void {
    if (--snapshot.readers === 0 && this.#outdated.delete(snapshot)) this.#end(snapshot)
  }

  /** Makes later queries take a new snapshot. Call it just before a commit. */
  outdate(): void {
    const snapshot = this.#current
    this.#current = undefined
    if (snapshot === undefined) return
    if (snapshot.readers === 0) return this.#end(snapshot)
    this.#outdated.add(snapshot)
    snapshot.connection.exec(`PRAGMA cache_size = -${OUTDATED_CACHE_KIB}`)
  }

  /** Waits for the end of the queries that are running now. */
  *drain(): Steps<void> {
    this.outdate()
    while (this.#outdated.size > 0) yield 'blocked'
  }

  /** No query may be running. */
  close(): void {
    this.#current?.connection.close()
    this.#spare?.close()
  }

  #begin(): Snapshot {
    const connection = this.#spare ?? new Connection(this.#file, 'read')
    this.#spare = undefined
    try {
      connection.exec(`PRAGMA cache_size = -${this.cacheKib}; BEGIN`)
      // A transaction takes its snapshot with its first read.
      connection.get('SELECT 1 FROM partitions')
    } catch (error) {
      connection.close()
      throw error
    }
    return { connection, readers: 0 }
  }

  #end({ connection }: Snapshot): void {
    // SQLite ends a transaction by itself after some errors.
    if (this.#spare !== undefined || !connection.isInTransaction) return connection.close()
    connection.run('ROLLBACK')
    this.#spare = connection
  }
}
