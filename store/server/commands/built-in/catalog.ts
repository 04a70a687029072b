/** The command that changes the catalog of declared indexes (../../../protocol/indexes/catalog.ts). */
import { StoreError } from '../../../base/errors.ts'
import { DECLARED_INDEX_LEVEL } from '../../../protocol/cluster/levels.ts'
import { type Catalog, catalogAfter, type CatalogChange, type VersionState } from '../../../protocol/indexes/catalog.ts'
import {
  CATALOG_KEY,
  type CatalogResult,
  decodeCatalog,
  decodeChange,
  encodeCatalog
} from '../../../protocol/indexes/catalog-record.ts'
import type { BuiltInStore } from '../command.ts'
import { medianNear } from '../clock-median.ts'

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export async function changeCatalog(store: BuiltInStore, input: unknown, isDev: boolean): Promise<CatalogResult> {
  const change = decodeChange(input)
  if (change === undefined) throw new StoreError('STORE_INVALID_MESSAGE', 'the input is not a change of the catalog')
  // The caller has seen the level, so this node will soon.
  if (store.level < DECLARED_INDEX_LEVEL)
    return { kind: 'refused', code: 'NOT_READY', message: `this node is not at level ${DECLARED_INDEX_LEVEL} yet` }
  const before = decodeCatalog(await store.get(CATALOG_KEY, { valueEncoding: 'view' }))
  const clocks = store.nodeClocks()
  const nowMs = clocks.length === 0 ? before.changedAt : Math.max(0, medianNear(clocks, before.changedAt))
  const after = catalogAfter(before, change, { nowMs, isDev, restore: store.restore })
  if (typeof after === 'string') return { kind: 'refused', code: 'STORE_CHANGE_REFUSED', message: after }
  if (before.entries.length > 0 || after.entries.length > 0)
    store.put(CATALOG_KEY, encodeCatalog(after), { valueEncoding: 'view' })
  return { kind: 'done', state: stateAfter(after, change) }
}

function stateAfter({ entries }: Catalog, change: CatalogChange): VersionState {
  if (change.kind === 'use' || change.kind === 'merge' || change.kind === 'drop') return 'absent'
  const { name, fingerprint } = 'version' in change ? change.version : change
  // The caller's permission covers only this name.
  return entries.find(entry => entry.name === name && entry.fingerprint === fingerprint)?.state ?? 'absent'
}
