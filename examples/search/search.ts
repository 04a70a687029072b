/** A full-text index of the keys `docs/…`, in SQLite with FTS5. Each node runs it in a process of its own. */
import type { IndexStore, IndexUpdate } from 'coterie'
import Database from 'libsql'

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
  const db = new Database(`${directory}/search.db`)
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS positions (part INTEGER PRIMARY KEY, position);
    CREATE TABLE IF NOT EXISTS docs (id INTEGER PRIMARY KEY, part INTEGER, key, UNIQUE (part, key));
    CREATE VIRTUAL TABLE IF NOT EXISTS fts USING fts5(text);
    CREATE TRIGGER IF NOT EXISTS gone AFTER DELETE ON docs BEGIN DELETE FROM fts WHERE rowid = old.id; END`)
  const statements: Record<string, Database.Statement> = {}
  const sql = (text: string): Database.Statement => (statements[text] ??= db.prepare(text))
  return {
    positions: () => sql('SELECT part, position FROM positions').raw().all() as [number, string][],
    apply: db.transaction((updates: readonly IndexUpdate<string>[]) => {
      for (const { partition, changes, position } of updates) {
        for (const { key, value } of changes) {
          // A key may contain NUL, at which SQLite drivers cut text off. JSON escapes it.
          const row = [partition, JSON.stringify(key)]
          sql('DELETE FROM docs WHERE part = ? AND key = ?').run(row)
          if (value === undefined) continue
          const { lastInsertRowid } = sql('INSERT INTO docs (part, key) VALUES (?, ?)').run(row)
          sql('INSERT INTO fts (rowid, text) VALUES (?, ?)').run(lastInsertRowid, value)
        }
        sql('REPLACE INTO positions VALUES (?, ?)').run(partition, position)
      }
    }),
    drop: db.transaction((partition: number) => {
      for (const table of ['positions', 'docs']) sql(`DELETE FROM ${table} WHERE part = ?`).run(partition)
    }),
    query(words: string, partitions): Match[] {
      const matches = sql(`SELECT key, rank, count(*) OVER () AS total FROM fts CROSS JOIN docs ON id = fts.rowid
        WHERE fts MATCH ? AND +part IN (SELECT value FROM json_each(?)) ORDER BY rank LIMIT 10`)
      const rows = matches.all(words, JSON.stringify(partitions)) as Match[]
      return rows.map(row => ({ ...row, key: JSON.parse(row.key) as string }))
    },
    close: () => db.close()
  }
}
