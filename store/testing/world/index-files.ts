/**
 * Where the indexes of a test world or a test cluster keep their files. A store such as SQLite can use neither a
 * simulated disk nor a database in memory, so each data directory gets a real, temporary one. The faults of a world do
 * not reach it. Only an index creates it, so a test without one writes no files.
 *
 * Owns that directory, until `remove` or the exit of the process.
 */
import { rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createSystemRandom } from '../../../membership/environment/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { checkIndexes, type Indexes } from '../../server/indexes/definition.ts'

/** The directories that may exist, so that one listener deletes those of all worlds and clusters of a process. */
const roots = new Set<string>()

function removeRoot(root: string): void {
  rmSync(root, { recursive: true, force: true, maxRetries: 5 })
  roots.delete(root)
  if (roots.size === 0) process.off('exit', removeAll)
}

function removeAll(): void {
  for (const root of roots) removeRoot(root)
}

export class IndexFiles {
  /** Its name cannot be guessed, so another user of the machine cannot create it first. */
  readonly #root = join(tmpdir(), `coterie-indexes-${createSystemRandom().id()}`)
  readonly #paths = new Map<string, string>()

  /** Returns the same path for each start of a node with this data directory, on this machine of a world. */
  pathOf(directory: string, machine = ''): string {
    if (roots.size === 0) process.on('exit', removeAll)
    roots.add(this.#root)
    const next = join(this.#root, String(this.#paths.size + 1), 'indexes')
    return this.#paths.getOrInsert(`${machine}/${directory}`, next)
  }

  /** Call it once the nodes have closed. */
  remove(): void {
    removeRoot(this.#root)
  }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS, because virtual time does not wait for another process */
export function refuseIndexModules(indexes: Indexes = {}): void {
  for (const [name, index] of checkIndexes(indexes))
    if (typeof index === 'string')
      optionChecks.fail(
        `a test world cannot run the index '${name}' in a process: pass the exports of its module, as with import * as ${name}`
      )
}
