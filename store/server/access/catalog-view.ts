/**
 * What a client sees of the catalog of declared indexes (rule A6). Any client may read the record, and the node that
 * has its connection removes from the response what the client could not query.
 *
 * Pure.
 */
import { type Catalog, prefixOf } from '../../protocol/indexes/catalog.ts'
import { decodeCatalog, encodeCatalog, isCatalogKey } from '../../protocol/indexes/catalog-record.ts'
import type { ClientRequest } from '../../protocol/client-messages.ts'
import type { Grants } from './grants.ts'

type ReadRequest = Extract<ClientRequest, { readonly kind: 'read' }>

/** True for the one form of read that `visibleCatalog` applies to. The others would reveal the record's size. */
export const isCatalogRead = ({ keys, keysOnly, lengthsOnly, bytesMax }: ReadRequest): boolean =>
  keys.length === 1 && isCatalogKey(keys[0]!) && (keysOnly ?? lengthsOnly ?? bytesMax) === undefined

/** Returns the record for a caller that is not a node. */
export function visibleCatalog(grants: Grants, record: Uint8Array | null): Uint8Array {
  // The times of use tell when others were active.
  const entries = decodeCatalog(record)
    .entries.filter(entry => grants.seesIndex(prefixOf(entry)))
    .map(entry => (grants.queryDeclared(prefixOf(entry)) === undefined ? entry : { ...entry, idleMs: 0 }))
  return encodeCatalog({ changedAt: 0, entries } satisfies Catalog)
}
