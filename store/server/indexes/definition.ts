/**
 * What a user writes to keep a store of their own as an index of a key prefix, and the checks of it.
 *
 * Pure.
 */
import { isAbsolute } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describeValue, misspelledNameProblem } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { INDEX_NAME_RULE, isIndexName } from '../../protocol/indexes/names.ts'
import { prefixProblem } from '../../protocol/indexes/prefix.ts'

/** The latest state of one key. */
export interface IndexChange<Value = unknown> {
  /** The whole key, with the prefix. */
  readonly key: string
  /** The text in the key's first braces, or else the whole key. Store it with each row, for queries with a `tag`. */
  readonly tag: string
  /** What `parse` has returned. Undefined if the key must not be in the index, which it may not be anyway. */
  readonly value: Value | undefined
}

/** Some changes of one partition. */
export interface IndexUpdate<Value = unknown> {
  /** Store it with each row, because `drop` and `query` select rows by it. */
  readonly partition: number
  /** Each replaces or deletes the rows of its key. Changes may repeat or skip values, and the list may be empty. */
  readonly changes: readonly IndexChange<Value>[]
  /** Store it for `positions`. It must not become durable before the changes, but needs no fsync. */
  readonly position: string
}

/** What a store's `query` is told about its caller. */
export interface IndexQueryContext {
  /** If it is defined, answer only from the rows with this tag. Its partition has the rows of other tags too. */
  readonly tag: string | undefined
  /** Aborted when the caller cancels or times out. If the query runs for another second, its process is restarted. */
  readonly signal: AbortSignal
}

/** The open store of an index on one node. Coterie makes one call at a time, and awaits it. */
export interface IndexStore<Value = unknown> {
  /** Overrides the definition's `concurrent`. */
  readonly concurrent?: boolean | undefined
  /**
   * Returns the position of each partition's last update. Without this method, as for a store in memory, every start
   * builds the index again.
   */
  positions?(): Iterable<readonly [number, string]> | Promise<Iterable<readonly [number, string]>>
  /** Applies updates of different partitions. If it throws, the changes are offered again, and are never skipped. */
  apply(updates: readonly IndexUpdate<Value>[]): unknown
  /** Deletes a partition's position, and then its rows. It precedes each build, so the partition may have neither. */
  drop(partition: number): unknown
  /** Answers from the rows of exactly these partitions. The store has others too, which other nodes answer for. */
  query(input: never, partitions: number[], context: IndexQueryContext): unknown
  /** Called when the node closes. */
  close?(): unknown
}

/** The exports of an index's module. */
export interface IndexDefinition<Value = unknown> {
  /**
   * The index has the keys that begin with this. For a sublevel, give its whole prefix, such as `!docs!`. `{*}` stands
   * for any tag, as in `docs/{*}/`, and every query then needs `tag` or `allTags`.
   */
  readonly prefix: string
  /**
   * Change it to build the index again although its code is the same, for example after an upgrade of a library.
   * @default 1
   */
  readonly version?: number | undefined
  /**
   * Stands for the code. The index is built again whenever it changes, and a query gets all its parts from one code.
   * Export your own to keep the rows through changes that affect neither them nor the results. A deploy
   * then does not try `parse` on the existing keys.
   * @default a hash of the module's file, and of those that it imports outside `node_modules`
   */
  readonly fingerprint?: string | undefined
  /**
   * The most changes in one call of `apply`, from 1 to 100,000. Queries wait for a call, and one that takes a minute is
   * ended, so lower it if each change is slow.
   * @default 1000
   */
  readonly batchSize?: number | undefined
  /**
   * Lets up to 64 calls of `query` run at once, also during `apply` and `drop`. Each must take its snapshot of the rows
   * before it first waits.
   * @default false
   */
  readonly concurrent?: boolean | undefined
  /**
   * Turns a stored value into what `apply` gets. It must be synchronous, and depend only on its arguments. If it throws,
   * the key is left out, counted and logged. If it returns undefined, the key is only left out.
   * @default decodes UTF-8
   */
  parse?(value: Buffer, key: string): Value | undefined
  /** Opens the store. The directory exists, and belongs to this code of the index on this node. */
  open(context: { readonly directory: string }): IndexStore<Value> | Promise<IndexStore<Value>>
}

/**
 * The plugin `indexes`. A URL or an absolute path names a module, which runs in a process of its own. A definition runs
 * in the node's thread, where a slow call stalls the node, so use that form only in tests.
 */
export type Indexes = Readonly<Record<string, URL | string | IndexDefinition>>

/** By name, a definition or the URL of its module. */
export type CheckedIndexes = ReadonlyMap<string, IndexDefinition | string>

export const BATCH_SIZE = 1000
const BATCH_SIZE_MAX = 100_000

/** Not `batchSize` and the like, because a module's own exports may well resemble those. */
const DEFINITION_NAMES: readonly string[] = Object.freeze(['prefix', 'version', 'parse', 'open'])

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkDefinition(given: unknown, what: string): IndexDefinition {
  const { callable, fail, integer, record } = optionChecks
  const members = record(given, what)
  const { prefix, version, fingerprint, batchSize, concurrent, parse, open } = members
  const misspelling = misspelledNameProblem(members, DEFINITION_NAMES, '')
  if (misspelling !== undefined) fail(`${what} has a misspelled name: ${misspelling}`)
  const problem = prefixProblem(prefix)
  if (problem !== undefined) fail(`the prefix of ${what} ${problem}, but is ${describeValue(prefix)}`)
  if (version !== undefined) integer(version, `the version of ${what}`, 0, Number.MAX_SAFE_INTEGER)
  if (fingerprint !== undefined && typeof fingerprint !== 'string')
    fail(`the fingerprint of ${what} must be a string, not ${describeValue(fingerprint)}`)
  if (batchSize !== undefined) integer(batchSize, `batchSize of ${what}`, 1, BATCH_SIZE_MAX)
  if (concurrent !== undefined && typeof concurrent !== 'boolean')
    fail(`concurrent of ${what} must be true or false, not ${describeValue(concurrent)}`)
  if (parse !== undefined) callable(parse, `parse of ${what}`, 'takes a value and its key')
  callable(open, `open of ${what}`, 'returns a store with apply, drop and query')
  return given as IndexDefinition
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkIndexes(indexes: Indexes): CheckedIndexes {
  const { fail } = optionChecks
  if (indexes instanceof URL || Array.isArray(indexes) || typeof indexes['open'] === 'function')
    fail('the plugin indexes must give each index a name, as in { search: new URL(…) }')
  const folded = new Set<string>()
  return new Map(
    Object.entries(indexes).map(([name, index]) => {
      if (!isIndexName(name)) fail(`the name of an index must be ${INDEX_NAME_RULE}, not ${describeValue(name)}`)
      // They would share a directory on Windows and macOS.
      if (folded.has(name.toLowerCase())) fail(`the name of the index '${name}' differs from another only in case`)
      folded.add(name.toLowerCase())
      return [name, sourceOf(index, `the index '${name}'`)]
    })
  )
}

function sourceOf(index: Indexes[string], what: string): IndexDefinition | string {
  if (index instanceof URL) return index.href
  if (typeof index !== 'string') return checkDefinition(index, what)
  if (isAbsolute(index)) return pathToFileURL(index).href
  if (URL.canParse(index)) return index
  return optionChecks.fail(
    `${what} must be a URL or an absolute path, not ${describeValue(index)}: resolve it against import.meta.url`
  )
}
