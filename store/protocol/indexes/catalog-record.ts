/**
 * The record that holds the catalog (catalog.ts), and the input and result of the built-in command that changes it.
 * Both are JSON, because a declaration may have a field with any name.
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { indexName } from './names.ts'
import { BUILT_IN } from '../records/built-in-inputs.ts'
import { listedPrefix } from '../records/internal-keys.ts'
import {
  type Catalog,
  type CatalogChange,
  type CatalogEntry,
  EMPTY_CATALOG,
  LIVE_STATES,
  liveVersions,
  REMOVED_STATES,
  type VersionState
} from './catalog.ts'
import { checkDeclaration, type Declaration, type DeclaredVersion, fingerprintOf } from './declaration.ts'

export const CATALOG_KEY: Uint8Array = Buffer.from(listedPrefix('indexes', 'catalog'))

export const isCatalogKey = (key: Uint8Array): boolean =>
  key.length === CATALOG_KEY.length && Buffer.compare(key, CATALOG_KEY) === 0

/** Its input is the result of `encodeChange`, and its tag is {@link CATALOG_KEY}. */
export const CATALOG_COMMAND = `${BUILT_IN}catalog`

export type CatalogResult =
  /** `state` is that of the version which the change names, if it names one. */
  | { readonly kind: 'done'; readonly state: VersionState }
  | { readonly kind: 'refused'; readonly code: 'STORE_CHANGE_REFUSED' | 'NOT_READY'; readonly message: string }

/** A fingerprint is also the name of a directory. */
export const isFingerprint = (text: unknown): text is string => typeof text === 'string' && /^[\da-f]{16}$/.test(text)

const { custom, list, natural, object, oneOf, optional, refine, union } = wire

const fingerprint = refine(wire.text(16), isFingerprint, 'a fingerprint is invalid')
const declaration = custom<Declaration>('declaration', checkDeclaration)
const named = { name: indexName, fingerprint }

const version = refine(
  object({ ...named, declaration }),
  (given: DeclaredVersion) => given.fingerprint === fingerprintOf(given.name, given.declaration),
  'a fingerprint does not match its declaration'
)

const invalid = (problem: string): StoreError =>
  new StoreError('STORE_INVALID_MESSAGE', `the catalog of indexes, or a change of it, is invalid: ${problem}`)

const live = wire.codec(object({ ...named, declaration, state: oneOf(LIVE_STATES), idleMs: natural() }), invalid)
const removed = wire.codec(
  object({ ...named, prefix: wire.text(Infinity), state: oneOf(REMOVED_STATES), idleMs: natural() }),
  invalid
)
const entry = custom<CatalogEntry>('entry', given =>
  Object.hasOwn(Object(given) as object, 'declaration') ? live.decode(given) : removed.decode(given)
)

const catalog: wire.Schema<Catalog> = object({ changedAt: natural(), entries: list(entry, Infinity) })

/** Validates parsed JSON. @throws {StoreError} STORE_INVALID_MESSAGE; STORE_INVALID_OPTIONS for a declaration */
export const checkCatalog: (data: unknown) => Catalog = wire.codec(catalog, invalid).decode

const changes = wire.codec(
  union({
    declare: object({ version }),
    revive: object({ version }),
    finish: object(named),
    reject: object(named),
    drop: object({ name: indexName, fingerprint: optional(fingerprint) }),
    use: object({ fingerprints: list(fingerprint, Infinity) }),
    merge: object({ copy: catalog, seq: natural() })
  }),
  invalid
)

/** Returns undefined if the text is not JSON, or `decode` refuses it with a `StoreError`. */
function parseJson<Value>(text: string, decode: (data: unknown) => Value): Value | undefined {
  try {
    return decode(JSON.parse(text))
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof StoreError) return undefined
    throw error
  }
}

export const encodeCatalog = (value: Catalog): Buffer => Buffer.from(JSON.stringify(value))

/** A malformed record counts as no record, so that the next change replaces it. */
export function decodeCatalog(value: Uint8Array | null | undefined): Catalog {
  if (value == null) return EMPTY_CATALOG
  return parseJson(Buffer.from(value).toString(), checkCatalog) ?? EMPTY_CATALOG
}

export const encodeChange = (change: CatalogChange): string => JSON.stringify(change)

/** Returns undefined if the input of the command is invalid. */
export const decodeChange = (input: unknown): CatalogChange | undefined =>
  typeof input === 'string' ? parseJson(input, changes.decode) : undefined

/**
 * The record that a restore writes. It has no removed versions, because they would prevent the merge of the same
 * versions if the new cluster has declared them.
 */
export function restoredCatalog(value: Uint8Array): Uint8Array {
  const stored = decodeCatalog(value)
  return encodeCatalog({ ...stored, entries: liveVersions(stored) })
}
