/**
 * Lets LevelDB look at a directory without changing it.
 *
 * LevelDB has no read-only mode: even an open that fails replaces the info log. So it opens a temporary directory of
 * symbolic links instead. It reads through the links, creates its new files beside them, and deletes only links.
 *
 * Owns: the temporary directory.
 */
import { mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Database } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { LevelManifest } from './level-manifest.ts'

export type Preview = (database: Database) => Promise<void>

/** A database whose records can be read before it changes any file. */
export interface Previews {
  /** Call it before the database opens. If `check` throws a `StoreError`, the open fails. Some systems skip it. */
  previewWith(check: Preview | undefined): void
}

/** Lists the tables and logs. Leftovers are omitted, because LevelDB may reuse their names for writing. */
export async function liveFiles(
  directory: string,
  { tables }: LevelManifest,
  foreign: readonly string[]
): Promise<string[]> {
  const isLive = (name: string): boolean =>
    /^\d+\.log$/.test(name) || (/^\d+\.(?:ldb|sst)$/.test(name) && tables.has(Number.parseInt(name)))
  return (await readdir(directory)).filter(name => isLive(name) && !foreign.includes(name))
}

/** Completes a directory of links with a manifest that has no history to replay. */
export async function addManifest(links: string, { name, snapshot }: LevelManifest): Promise<void> {
  await writeFile(join(links, name), snapshot)
  await writeFile(join(links, 'CURRENT'), `${name}\n`)
}

/**
 * Calls `look` with a directory of links to some files. Returns undefined if that fails, as it does without a writable
 * temporary directory or the right to create links. So the caller must check again when it opens the real directory.
 * @throws {StoreError} from `look`
 */
export async function throughLinks<Result>(
  directory: string,
  names: () => Promise<readonly string[]>,
  look: (links: string) => Promise<Result>
): Promise<Result | undefined> {
  let links: string | undefined
  try {
    const files = await names()
    links = await mkdtemp(join(tmpdir(), 'coterie-links-'))
    for (const name of files) await symlink(join(directory, name), join(links, name))
    return await look(links)
  } catch (error) {
    if (error instanceof StoreError) throw error
    return undefined
  } finally {
    if (links !== undefined) await rm(links, { recursive: true, force: true })
  }
}
