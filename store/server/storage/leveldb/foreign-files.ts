/**
 * Protects users' files whose names look like LevelDB's own.
 *
 * LevelDB claims every `<number>.log`, `.ldb`, `.sst`, `.dbtmp` and `MANIFEST-<number>` in its directory, and deletes
 * any that it does not need. A user's log named by date, such as `20260301.log`, would be replayed and deleted at the
 * next start. A running LevelDB ignores logs with higher numbers than its own, so such a file only needs to be hidden
 * while LevelDB opens. Any other foreign file would be deleted sooner or later.
 *
 * Owns: the file names that end in `HIDDEN`.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs'
import { readdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { LevelManifest } from './level-manifest.ts'

const NUMBERED = /^(?:(\d+)\.(?:log|ldb|sst|dbtmp)|MANIFEST-(\d+))$/
const FIXED_NAMES: readonly string[] = Object.freeze(['CURRENT', 'LOCK', 'LOG', 'LOG.old'])
const HIDDEN = '.hidden-from-leveldb'
/**
 * LevelDB numbers its files consecutively and records the counter after each compaction. Its own files are never this
 * far ahead of the recorded counter.
 */
const AHEAD_MAX = 10_000
/** The size of a record header in a log or manifest. In the first record, the header's last byte is 1 or 2. */
const HEADER_BYTES = 7
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex')

export interface ForeignFile {
  readonly name: string
  /** True if the file is only at risk while LevelDB opens. */
  readonly canHide: boolean
}

export const hasLevelName = (name: string): boolean => NUMBERED.test(name) || FIXED_NAMES.includes(name)

/**
 * Reads the first and last bytes of a file. Both are empty on error, which is reported later by the code that needs the
 * contents.
 */
function endsOf(path: string): { readonly head: Buffer; readonly tail: Buffer } {
  let descriptor: number | undefined
  try {
    const file = (descriptor = openSync(path, 'r'))
    const read = (length: number, position: number): Buffer => {
      const bytes = Buffer.alloc(length)
      return bytes.subarray(0, readSync(file, bytes, 0, length, position))
    }
    return {
      head: read(HEADER_BYTES, 0),
      tail: read(TABLE_MAGIC.length, Math.max(0, fstatSync(file).size - TABLE_MAGIC.length))
    }
  } catch {
    return { head: Buffer.alloc(0), tail: Buffer.alloc(0) }
  } finally {
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

const isText = (head: Buffer): boolean =>
  head.length === HEADER_BYTES && head.every(byte => byte >= 0x20 || [0x09, 0x0a, 0x0d, 0x1b].includes(byte))

/** Returns whether a file starts with text. Coterie's binary files have a control character in their first bytes. */
export function beginsWithText(path: string): boolean {
  return isText(endsOf(path).head)
}

/**
 * Finds the files that LevelDB would claim but did not write. A doubtful file counts as LevelDB's, so that damage is
 * reported as damage.
 * @param current the manifest that CURRENT names, with its contents if they are readable
 */
export function findForeignFiles(
  directory: string,
  names: readonly string[],
  current: { readonly name: string; readonly manifest: LevelManifest | undefined } | undefined
): ForeignFile[] {
  const manifest = current?.manifest
  const wasOpened = names.includes('CURRENT') || names.includes('LOCK')
  return names.flatMap(name => {
    if (name === 'LOG' || name === 'LOG.old') {
      // LevelDB replaces both files at each start. Its own lines start with a date.
      return !wasOpened && !/^(?:\d{4}\/\d\d)?$/.test(endsOf(join(directory, name)).head.toString('latin1'))
        ? [{ name, canHide: false }]
        : []
    }
    const found = NUMBERED.exec(name)
    if (found === null || name === current?.name) return []
    const digits = found[1] ?? found[2]!
    const number = Number(digits)
    const isLog = name.endsWith('.log')
    const isAhead = number > (manifest?.nextFile ?? 0) + AHEAD_MAX
    const foreign = [{ name, canHide: isLog && isAhead }]
    if (digits !== String(number).padStart(6, '0')) return foreign
    if (isLog ? number === manifest?.log : manifest?.tables.has(number) === true) return []
    const { head, tail } = endsOf(join(directory, name))
    if (
      head[HEADER_BYTES - 1] === 1 ||
      head[HEADER_BYTES - 1] === 2 ||
      tail.equals(TABLE_MAGIC) ||
      head.toString('latin1') === 'MANIFES'
    )
      return []
    return isText(head) || (isAhead && (manifest !== undefined || !wasOpened)) ? foreign : []
  })
}

/**
 * Runs `open` while the given files are renamed so that LevelDB ignores them. If the process is killed meanwhile, the
 * next successful call restores the names.
 * @throws errors from `open` or from the file system
 */
export async function whileHidden(
  directory: string,
  names: readonly string[],
  open: () => Promise<void>
): Promise<void> {
  const hidden: string[] = []
  let isOpen = false
  try {
    const taken = new Set(await readdir(directory))
    for (const name of names) {
      let alias = name + HIDDEN
      while (taken.has(alias)) alias += HIDDEN
      await rename(join(directory, name), join(directory, alias))
      hidden.push(alias)
    }
    await open()
    isOpen = true
  } finally {
    const present = new Set(await readdir(directory))
    // If we do not hold the lock, other hidden files may belong to a process that is opening the directory.
    for (const alias of new Set([...hidden, ...(isOpen ? [...present].filter(name => name.endsWith(HIDDEN)) : [])])) {
      const name = alias.replaceAll(HIDDEN, '')
      // A logger may have created a new file with the original name.
      if (present.has(name) || !present.has(alias)) continue
      await rename(join(directory, alias), join(directory, name))
      present.add(name)
    }
  }
}
