/** Reads one key from a database of any version of abstract-level. Use it instead of the database's `get`. */
import type { Database } from './environment.ts'

/** Returns undefined for an absent key, for which `get` rejects in abstract-level 1. */
export async function readRecord(database: Database, key: Uint8Array | string): Promise<Uint8Array | undefined> {
  try {
    return await database.get(key, { keyEncoding: typeof key === 'string' ? 'utf8' : 'view', valueEncoding: 'view' })
  } catch (error) {
    if ((error as { code?: unknown } | undefined)?.code === 'LEVEL_NOT_FOUND') return undefined
    throw error
  }
}
