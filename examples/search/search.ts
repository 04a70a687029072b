/**
 * An index module for the keys `docs/…`, in SQLite. Unlike the search of a declared index, it has the query syntax of
 * FTS5, such as OR and phrases. Each node runs it in a process of its own.
 */
import { DatabaseSync } from 'node:sqlite'
import type { IndexStore } from 'coterie'

export const prefix = 'docs/'
export const parse = (value: Buffer): string => (JSON.parse(value.toString()) as { text: string }).text.trim()

export interface Match {
  readonly key: string
  /** Lower is better. */
  readonly rank: number
  /** The number of matches on this node, including those beyond the best ten. */
  readonly total: number
}

export function open({ directory }: { readonly directory: string }): IndexStore<string> {
  const db = new DatabaseSync(`${directory}/search.db`)
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS positions (part INTEGER PRIMARY KEY, position);
    CREATE TABLE IF NOT EXISTS docs (id INTEGER PRIMARY KEY, part INTEGER, tag, key, UNIQUE (part, key));
    CREATE VIRTUAL TABLE IF NOT EXISTS fts USING fts5(text);
    CREATE TRIGGER IF NOT EXISTS gone AFTER DELETE ON docs BEGIN DELETE FROM fts WHERE rowid = old.id; END`)
  const sql = db.createTagStore()
  const inTransaction = (change: () => void): void => {
    db.exec('BEGIN')
    try {
      change()
      db.exec('COMMIT')
    } finally {
      if (db.isTransaction) db.exec('ROLLBACK')
    }
  }
  return {
    positions: () =>
      sql.all`SELECT part, position FROM positions`.map(row => [row.part, row.position] as [number, string]),
    apply: updates =>
      inTransaction(() => {
        for (const { partition, changes, position } of updates) {
          for (const { key, tag, value } of changes) {
            sql.run`DELETE FROM docs WHERE part = ${partition} AND key = ${key}`
            if (value === undefined) continue
            sql.run`INSERT INTO docs (part, tag, key) VALUES (${partition}, ${tag}, ${key})`
            sql.run`INSERT INTO fts (rowid, text) VALUES (last_insert_rowid(), ${value})`
          }
          sql.run`REPLACE INTO positions VALUES (${partition}, ${position})`
        }
      }),
    drop: partition =>
      inTransaction(() => {
        sql.run`DELETE FROM positions WHERE part = ${partition}`
        sql.run`DELETE FROM docs WHERE part = ${partition}`
      }),
    query(words: unknown, partitions, { tag = null }) {
      if (typeof words !== 'string') throw new TypeError('the input must be a string')
      return sql.all`SELECT key, rank, count(*) OVER () AS total FROM fts CROSS JOIN docs ON id = fts.rowid
        WHERE fts MATCH ${words} AND +part IN (SELECT value FROM json_each(${JSON.stringify(partitions)}))
          AND tag = coalesce(${tag}, tag)
        ORDER BY rank LIMIT 10`
    },
    close: () => db.close()
  }
}
