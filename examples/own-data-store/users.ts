/**
 * A table of users, sharded over one SQLite file per node. Copy this file to start your own.
 *
 * Every write gives its row a new, higher `change`, so a move can ask for what has changed since a mark. A deleted user
 * stays as a row whose profile is null, so that the deletion is such a change too.
 */
import type { DataServiceOptions } from 'coterie'
import Database from 'libsql'

/** Without `profile`, a call reads the user. With null, it deletes the user. */
export type UserCall = { readonly profile?: string | null }
type Row = { readonly change: number; readonly name: string; readonly profile: string | null }

/** Returns the options for `createService`. */
export function usersIn(file: string): DataServiceOptions<undefined, UserCall, string | null> {
  const db = new Database(file)
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON;
    CREATE TABLE IF NOT EXISTS users (change INTEGER PRIMARY KEY AUTOINCREMENT, part INT, name TEXT UNIQUE, profile TEXT);
    CREATE INDEX IF NOT EXISTS changes ON users (part, change)`)
  const read = db.prepare('SELECT * FROM users WHERE name = ?')
  const write = db.prepare('REPLACE INTO users (part, name, profile) VALUES (?, ?, ?)')
  const page = db.prepare('SELECT * FROM users WHERE part = ? AND change > ? AND change <= ? ORDER BY change LIMIT 50')
  const latest = db.prepare('SELECT ifnull(max(change), 0) AS change FROM users')
  const mark = (): number => (latest.get() as Row).change
  return {
    name: 'users',
    call({ profile }, { key, partition }) {
      if (profile !== undefined) write.run(partition, key, profile)
      return (read.get(key) as Row | undefined)?.profile ?? null
    },
    data: {
      mark,
      *export(partition, { since = 0 }) {
        for (const until = mark(); ; ) {
          const rows = page.all(partition, since, until) as Row[]
          if (rows.length === 0) return
          yield rows
          since = rows.at(-1)!.change
        }
      },
      async import(partition, chunks: AsyncIterable<Row[]>) {
        for await (const rows of chunks)
          db.transaction(() => rows.forEach(({ name, profile }) => write.run(partition, name, profile)))()
      },
      drop: partition => db.prepare('DELETE FROM users WHERE part = ?').run(partition)
    }
  }
}
