/**
 * A node's copy of the catalog, in `indexes/catalog.json` of its data directory. With it, a node that restarts keeps the
 * files of its indexes and opens them before it has reached the cluster. The file exists only while there is an index.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { wire } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { createDirectory, syncDirectorySync } from '../../../base/files.ts'
import { liveVersions } from '../../../protocol/indexes/catalog.ts'
import { checkCatalog } from '../../../protocol/indexes/catalog-record.ts'
import type { CatalogReading } from './link.ts'

const FILE = 'catalog.json'

const copies = wire.codec(
  wire.object({
    store: wire.text(Infinity),
    reading: wire.object({
      catalog: wire.custom('catalog', checkCatalog),
      version: wire.natural(),
      seq: wire.natural()
    })
  }),
  problem => new StoreError('STORE_DIRECTORY_DAMAGED', problem)
)

/**
 * Ignores the copy of another store, which may be of another cluster. A storage plugin can leave one behind, because it
 * keeps its data elsewhere.
 * @throws if the file cannot be read, or is damaged
 */
export function loadCopy(directory: string, store: string): CatalogReading | undefined {
  const path = join(directory, FILE)
  const copy = existsSync(path) ? copies.decode(JSON.parse(readFileSync(path, 'utf8'))) : undefined
  return copy?.store === store ? copy.reading : undefined
}

/**
 * Replaces the copy atomically. It blocks, which is rare and short, so that it works in virtual time too.
 * @throws the errors of the file system
 */
export function saveCopy(directory: string, store: string, reading: CatalogReading): void {
  const path = join(directory, FILE)
  if (liveVersions(reading.catalog).length === 0) return rmSync(path, { force: true })
  createDirectory(directory)
  writeFileSync(`${path}.new`, JSON.stringify({ store, reading }), { mode: modesIn(directory).file, flush: true })
  renameSync(`${path}.new`, path)
  syncDirectorySync(directory)
}
