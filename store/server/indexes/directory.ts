/**
 * The directory of an index on one node: `indexes/NAME/vVERSION` in the data directory.
 *
 * A version is renamed before it is deleted. An interrupted deletion could otherwise leave positions without their rows.
 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { modesIn } from '../../base/file-modes.ts'

const VERSION = /^v\d+$/
const DISCARDED = 'discarded-'

/** Marks the versions in the directory of an index for deletion, except for the one with the name `kept`. */
export function discardVersions(root: string, kept?: string): void {
  for (const name of existsSync(root) ? readdirSync(root) : [])
    if (VERSION.test(name) && name !== kept)
      renameSync(join(root, name), join(mkdtempSync(join(root, DISCARDED)), name))
}

/** Creates the directory of a version if necessary, deletes all other versions, and returns its path. */
export function prepareVersion(root: string, version: number): string {
  const own = `v${version}`
  mkdirSync(join(root, own), { recursive: true, mode: modesIn(root).directory })
  discardVersions(root, own)
  for (const name of readdirSync(root)) if (name.startsWith(DISCARDED)) rmSync(join(root, name), { recursive: true })
  return join(root, own)
}
