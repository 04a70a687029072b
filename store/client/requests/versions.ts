/**
 * Reads and writes that also return the versions of keys, such as `getEntry` and `putEntry`, for clients and sublevels.
 *
 * Each calls the plain abstract-level method, so that encodings, options and hooks work as usual. abstract-level does
 * not know about versions, so the options carry an empty array, which the client fills (requests.ts).
 */
import { optionChecks } from '../../base/validation.ts'

/** A value with its version, as returned by `getEntry`. */
export interface VersionedEntry<V> {
  readonly value: V
  /** A positive integer that increases with every write of the key. Versions are not consecutive. */
  readonly version: number
  /** The remaining TTL in milliseconds, at least 1. Absent if the key does not expire. */
  readonly ttlMs?: number
}

/** The option that collects versions: one for each key read (0 if it does not exist), or for each operation written. */
export const VERSIONS = Symbol('versions')

/** The option that collects the remaining TTL of each key read, or 0 if the key does not expire. */
export const TTLS = Symbol('ttls')

export interface Versioned {
  readonly [VERSIONS]?: number[]
  readonly [TTLS]?: number[]
}

const entryOf = <V>(value: V, version: number, ttlMs: number): VersionedEntry<V> =>
  ttlMs > 0 ? { value, version, ttlMs } : { value, version }

const withCollectors = <Options extends object>(
  versions: number[],
  options: Options | undefined,
  ttlsMs?: number[]
): Options =>
  ({ ...options, [VERSIONS]: versions, ...(ttlsMs === undefined ? {} : { [TTLS]: ttlsMs }) }) as Options & Versioned

/** @param get calls abstract-level's `get` with the given options */
export async function readEntry<V, Options extends object>(
  get: (options: Options) => Promise<V | undefined>,
  options: Options | undefined
): Promise<VersionedEntry<V> | undefined> {
  const versions: number[] = []
  const ttlsMs: number[] = []
  const value = await get(withCollectors(versions, options, ttlsMs))
  return value === undefined ? undefined : entryOf(value, versions[0]!, ttlsMs[0]!)
}

/** @param getMany calls abstract-level's `getMany` with the given options */
export async function readEntries<V, Options extends object>(
  getMany: (options: Options) => Promise<(V | undefined)[]>,
  options: Options | undefined
): Promise<(VersionedEntry<V> | undefined)[]> {
  const versions: number[] = []
  const ttlsMs: number[] = []
  const values = await getMany(withCollectors(versions, options, ttlsMs))
  return values.map((value, index) =>
    value === undefined ? undefined : entryOf(value, versions[index]!, ttlsMs[index]!)
  )
}

/**
 * @param write calls abstract-level's `put`, `del` or `batch` with the given options
 * @param count the number of the caller's operations. Hooks may have appended more.
 * @returns the new version of each operation's key
 */
export async function writeEntries<Options extends object>(
  write: (options: Options) => Promise<void>,
  count: number,
  options: Options | undefined
): Promise<number[]> {
  const versions: number[] = []
  await write(withCollectors(versions, options))
  return versions.slice(0, count)
}

/**
 * Returns the number of operations in a batch.
 * @throws {StoreError} STORE_INVALID_OPTIONS if it is not an array
 */
export function lengthOf(operations: readonly unknown[]): number {
  if (!Array.isArray(operations)) return optionChecks.fail('the operations of a batch must be a list')
  return operations.length
}
