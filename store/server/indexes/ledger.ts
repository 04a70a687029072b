/**
 * What the copy of a module remembers of its failures: the keys that `parse` has rejected, and whether its code has ever
 * caught up on this node (rule I6).
 *
 * Until then, the ledger also lists the accepted keys, because only a count of distinct keys can tell broken code from
 * a few bad records. Each change of the rejected keys is synced before the store gets the position that follows it.
 *
 * Owns the file `ledger.db` in the index's root.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import type { DatabaseSync, SQLTagStore } from 'node:sqlite'
import { systemCodeOf } from '../storage/base/engine-errors.ts'
import type { Tally } from './calls.ts'
import { createRoot } from './directory.ts'
import type { Proof } from './module-code.ts'

/** What has become of a key. A key that `parse` has returned undefined for is accepted. */
export type Verdict = 'accepted' | 'rejected' | 'deleted'

export interface PartitionVerdicts {
  readonly partition: number
  readonly verdicts: readonly (readonly [key: Uint8Array, verdict: Verdict])[]
}

const SCHEMA = `
  PRAGMA synchronous = OFF;
  PRAGMA auto_vacuum = FULL;
  PRAGMA journal_mode = WAL;
  CREATE TABLE IF NOT EXISTS copy (id INTEGER PRIMARY KEY, fingerprint TEXT, code TEXT, proof TEXT);
  CREATE TABLE IF NOT EXISTS rejected (part INTEGER, key BLOB, PRIMARY KEY (part, key)) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS accepted (part INTEGER, key BLOB, PRIMARY KEY (part, key)) WITHOUT ROWID`

const totalOf = (counts: ReadonlyMap<number, number>): number => counts.values().reduce((sum, one) => sum + one, 0)

export class Ledger {
  /** The fingerprint of the copy that the ledger describes. Undefined if the ledger is new. */
  fingerprint: string | undefined
  /** The hash of the code whose verdicts it lists. */
  code: string | undefined
  /** Identifies the code with which the copy was last proven. */
  proof: Proof | undefined
  readonly #db: DatabaseSync
  readonly #sql: SQLTagStore
  /** The number of rows of each table, by partition. */
  #counts = { rejected: new Map<number, number>(), accepted: new Map<number, number>() }

  /** Replaces a corrupt ledger with a new one. @param root undefined keeps the ledger in memory */
  static open(root: string | undefined): Ledger {
    if (root === undefined) return new Ledger(':memory:')
    createRoot(root)
    const file = join(root, 'ledger.db')
    try {
      return new Ledger(file)
    } catch (error) {
      if (systemCodeOf(error as Error) !== 'CORRUPT') throw error
      for (const path of [file, `${file}-wal`, `${file}-shm`]) rmSync(path, { force: true })
      return new Ledger(file)
    }
  }

  private constructor(file: string) {
    // A node without an index does not load SQLite.
    this.#db = new (process.getBuiltinModule('node:sqlite').DatabaseSync)(file)
    this.#sql = this.#db.createTagStore()
    try {
      this.#db.exec(SCHEMA)
      this.#read()
    } catch (error) {
      this.#db.close()
      throw error
    }
  }

  #read(): void {
    const countsOf = (table: string): Map<number, number> => {
      const rows = this.#db.prepare(`SELECT part, count(*) FROM ${table} GROUP BY part`, { returnArrays: true }).all()
      return new Map(rows as unknown as [number, number][])
    }
    const copy = this.#sql.get`SELECT fingerprint, code, proof FROM copy`
    this.fingerprint = copy?.['fingerprint'] as string | undefined
    this.code = (copy?.['code'] ?? undefined) as string | undefined
    this.proof = typeof copy?.['proof'] === 'string' ? (JSON.parse(copy['proof']) as Proof) : undefined
    this.#counts = { rejected: countsOf('rejected'), accepted: countsOf('accepted') }
  }

  /** @param partitions by default, all that have rejected keys */
  tally(partitions: Iterable<number> = this.#counts.rejected.keys()): Tally {
    const { rejected, accepted } = this.#counts
    return {
      rejected: Array.from(partitions, partition => [partition, rejected.get(partition) ?? 0] as const),
      isSuspect: this.proof === undefined && totalOf(rejected) > totalOf(accepted)
    }
  }

  /** Forgets everything, and describes a new copy from now on. */
  begin(fingerprint: string): void {
    this.#change('NORMAL', () => {
      this.#db.exec('DELETE FROM rejected; DELETE FROM accepted')
      this.#sql.run`REPLACE INTO copy VALUES (1, ${fingerprint}, NULL, NULL)`
    })
    this.#read()
  }

  setCode(code: string): void {
    this.#change('NORMAL', () => this.#sql.run`UPDATE copy SET code = ${code}`)
    this.code = code
  }

  prove(proof: Proof): void {
    this.#change('FULL', () => {
      this.#db.exec('DELETE FROM accepted')
      this.#sql.run`UPDATE copy SET proof = ${JSON.stringify(proof)}`
    })
    this.#read()
  }

  /** Repeating a verdict changes nothing. */
  record(updates: readonly PartitionVerdicts[]): void {
    const sql = this.#sql
    const isProven = this.proof !== undefined
    const hasRejected = ({ partition, verdicts }: PartitionVerdicts): boolean =>
      this.#counts.rejected.has(partition) || verdicts.some(([, verdict]) => verdict === 'rejected')
    const mayChangeRejected = updates.some(hasRejected)
    if (isProven && !mayChangeRejected) return
    this.#change(mayChangeRejected ? 'FULL' : 'NORMAL', () => {
      for (const { partition: part, verdicts } of updates) {
        let rejected = this.#counts.rejected.get(part) ?? 0
        let accepted = this.#counts.accepted.get(part) ?? 0
        for (const [key, verdict] of verdicts) {
          if (verdict === 'rejected') rejected += rows(sql.run`INSERT OR IGNORE INTO rejected VALUES (${part}, ${key})`)
          else if (rejected > 0) rejected -= rows(sql.run`DELETE FROM rejected WHERE part = ${part} AND key = ${key}`)
          if (isProven) continue
          if (verdict === 'accepted') accepted += rows(sql.run`INSERT OR IGNORE INTO accepted VALUES (${part}, ${key})`)
          else if (accepted > 0) accepted -= rows(sql.run`DELETE FROM accepted WHERE part = ${part} AND key = ${key}`)
        }
        if (rejected > 0) this.#counts.rejected.set(part, rejected)
        else this.#counts.rejected.delete(part)
        if (!isProven) this.#counts.accepted.set(part, accepted)
      }
    })
  }

  /** Forgets the keys of the partitions that `isGone` is true for. */
  forget(isGone: (partition: number) => boolean): void {
    const { rejected, accepted } = this.#counts
    const gone = [...rejected.keys(), ...accepted.keys()].filter(isGone)
    if (gone.length === 0) return
    this.#change('NORMAL', () => {
      for (const part of gone) {
        this.#sql.run`DELETE FROM rejected WHERE part = ${part}`
        this.#sql.run`DELETE FROM accepted WHERE part = ${part}`
        rejected.delete(part)
        accepted.delete(part)
      }
    })
  }

  close(): void {
    this.#db.close()
  }

  /** @param synchronous `FULL` syncs the change, and all before it */
  #change(synchronous: 'NORMAL' | 'FULL', work: () => void): void {
    this.#db.exec(`PRAGMA synchronous = ${synchronous}; BEGIN`)
    try {
      work()
      this.#db.exec('COMMIT')
    } catch (error) {
      if (this.#db.isTransaction) this.#db.exec('ROLLBACK')
      this.#read()
      throw error
    }
  }
}

const rows = ({ changes }: { readonly changes: number | bigint }): number => Number(changes)
