/**
 * The files of an index on one node. Its *root* is `indexes/NAME` in the data directory, and the store keeps its copy in
 * the subdirectory that is named after the fingerprint.
 *
 * A copy is renamed before it is deleted. An interrupted deletion could otherwise leave positions without their rows.
 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { modesIn } from '../../base/file-modes.ts'

/** Release 0.8.0 named a copy after its version. */
const COPY = /^(?:[\da-f]{16}|v\d+)$/
/** Whatever has this prefix is deleted when the index is next opened. */
const DISCARDED = 'discarded-'

export const namesIn = (root: string): string[] => (existsSync(root) ? readdirSync(root) : [])

export function createRoot(root: string): void {
  mkdirSync(root, { recursive: true, mode: modesIn(root).directory })
}

/** Returns another root for the same index, which is empty, and lasts until the index is next opened. */
export function emptyTrialRoot(root: string): string {
  const trial = join(root, `${DISCARDED}trial`)
  rmSync(trial, { recursive: true, force: true })
  return trial
}

/** Marks the copies of an index for deletion, except for the one with the fingerprint `kept`. */
export function discardCopies(root: string, kept?: string): void {
  for (const name of namesIn(root))
    if (COPY.test(name) && name !== kept) renameSync(join(root, name), join(mkdtempSync(join(root, DISCARDED)), name))
}

/** False for a store that keeps its rows in memory, or in a service. */
export const hasFiles = (root: string): boolean =>
  namesIn(root).some(name => COPY.test(name) && namesIn(join(root, name)).length > 0)

/** Deletes a root with all that is in it. */
export function removeRoot(root: string): void {
  discardCopies(root)
  rmSync(root, { recursive: true, force: true })
}

/** Creates the directory of a copy if necessary, deletes all other copies, and returns its path. */
export function prepareCopy(root: string, fingerprint: string): string {
  mkdirSync(join(root, fingerprint), { recursive: true, mode: modesIn(root).directory })
  discardCopies(root, fingerprint)
  for (const name of namesIn(root)) if (name.startsWith(DISCARDED)) rmSync(join(root, name), { recursive: true })
  return join(root, fingerprint)
}
