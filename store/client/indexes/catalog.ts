/** A client's requests to the catalog of declared indexes (../../protocol/indexes/catalog.ts). */
import { StoreError } from '../../base/errors.ts'
import { DECLARED_INDEX_LEVEL } from '../../protocol/cluster/levels.ts'
import type { Catalog, CatalogChange, VersionState } from '../../protocol/indexes/catalog.ts'
import {
  CATALOG_COMMAND,
  CATALOG_KEY,
  type CatalogResult,
  decodeCatalog,
  encodeChange
} from '../../protocol/indexes/catalog-record.ts'
import type { CallOptions } from '../base/options.ts'
import { RECORDS } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { runCommand } from '../requests/commands.ts'
import { readRecord } from '../requests/records.ts'
import { refusalBelow } from '../requests/feature-level.ts'

/** A node that needs longer to read the catalog hears of the change with the next view change. */
const NOTICE_MS = 2000

/**
 * Returns the error for a cluster whose level has no declared indexes. The client's view may just be behind.
 * @throws {StoreError} as `Client.refresh`
 */
export const levelRefusal = (runner: Runner, options: CallOptions): Promise<StoreError | undefined> =>
  refusalBelow(runner, DECLARED_INDEX_LEVEL, 'a declared index', options)

/** @throws {StoreError} STORE_UPGRADE_REQUIRED; NOT_READY while the level is being raised; as `levelRefusal` */
export async function checkLevel(runner: Runner, options: CallOptions): Promise<void> {
  const refusal = await levelRefusal(runner, options)
  if (refusal !== undefined) throw refusal
}

/**
 * Returns the part of the catalog that this client could query.
 * @throws {StoreError} as `Client.get`
 */
export async function readCatalog(runner: Runner, options: CallOptions): Promise<Catalog> {
  return decodeCatalog((await readRecord(runner, CATALOG_KEY, options)).value)
}

/**
 * @returns the state of the version that the change names
 * @throws {StoreError} STORE_CHANGE_REFUSED; NOT_READY; the errors of `Client.run`
 */
export async function changeCatalog(
  runner: Runner,
  change: CatalogChange,
  options: CallOptions
): Promise<VersionState> {
  const call = { ...options, ...RECORDS, tag: CATALOG_KEY }
  const result = (await runCommand(runner, CATALOG_COMMAND, encodeChange(change), call)).value as CatalogResult
  if (result.kind === 'refused') throw new StoreError(result.code, result.message, { definite: true })
  return result.state
}

/**
 * Has the nodes read the catalog now, so that a change has taken effect when its call returns. This only hurries them,
 * so a node that fails to respond is no error.
 */
export async function noticeCatalog(runner: Runner, { signal }: CallOptions): Promise<void> {
  const options = { signal, deadlineMs: NOTICE_MS }
  await Promise.allSettled(runner.router.members.map(address => runner.ask(address, { kind: 'readCatalog' }, options)))
}
