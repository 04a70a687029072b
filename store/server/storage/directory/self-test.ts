/**
 * The self-test that a node runs on its database before it stores anything. An unsuitable database would later lose or
 * mix up data, which would look like damage.
 *
 * The test cannot verify that a synced write reaches the disk, so the database must guarantee that. The database need
 * not take a lock, because the node takes its own (store-lock.ts). A database with a lower key size limit than
 * Coterie's is accepted, and the cluster then enforces the lower limit.
 *
 * Owns: the keys that start with `PROBE`, which it removes afterwards.
 */
import { inspect } from 'node:util'
import { abandonIfPromise } from '../../../../membership/base/index.ts'
import { type Database, nextTurn, readRecord } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { isCorruption } from '../base/checksum.ts'
import { diskErrorIn } from '../base/disk-errors.ts'
import { WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { BINARY } from '../base/layout.ts'

/** Cannot collide with real records, whose keys start with a letter or with membership's `!`. */
const PROBE = '\0coterie probe'
const PROBES = Object.freeze({ gte: Buffer.from(`${PROBE}\0`), lt: Buffer.from(`${PROBE}\xff`, 'latin1') })
/** The longest prefix that the layout adds to a user's key, which is in the expiry index. */
const PREFIX_BYTES = 13
/** The user key size that every storage must support. All other records have shorter keys. */
const KEY_BYTES_MIN = 64
const BATCH_KEYS = 100
/** How often the atomicity test reads a batch while it is being written. */
const READS_MAX = 100

const METHODS = Object.freeze(['open', 'close', 'get', 'getMany', 'put', 'batch', 'iterator', 'keys', 'clear'] as const)
/** Methods that identify `abstract-leveldown` and `levelup`. */
const PREDECESSOR_METHODS = Object.freeze(['_setupIteratorOptions', 'createReadStream'])

/** Returns a key for tests, which no record has. */
export const probeKey = (...bytes: readonly number[]): Buffer => Buffer.concat([PROBES.gte, Buffer.from(bytes)])
const isSame = (a: Uint8Array | undefined, b: Uint8Array): boolean =>
  a instanceof Uint8Array && Buffer.compare(a, b) === 0

async function write(database: Database, keys: readonly Uint8Array[], value = Buffer.from('value')): Promise<void> {
  const batch = database.batch()
  for (const key of keys) batch.put(key, value, BINARY)
  await batch.write({ sync: true } as object)
}

const keysOf = (database: Database): Promise<Uint8Array[]> =>
  database.keys<Uint8Array>({ ...PROBES, keyEncoding: 'view' }).all()

/**
 * Tests whether a database stores a user key of this size, and distinguishes it from a key that differs only in the
 * last byte.
 */
async function keeps(database: Database, keyBytes: number): Promise<boolean> {
  const key = Buffer.concat([probeKey(), Buffer.alloc(PREFIX_BYTES + keyBytes - probeKey().length, 0x61)])
  const other = Buffer.from(key)
  other[key.length - 1] = 0x62
  await write(database, [key])
  return (
    isSame(await readRecord(database, key), Buffer.from('value')) && (await readRecord(database, other)) === undefined
  )
}

/** Finds the longest user key that a database supports, up to Coterie's own limit. */
async function longestKey(database: Database): Promise<number> {
  const fits = async (keyBytes: number): Promise<boolean> => {
    try {
      return await keeps(database, keyBytes)
    } catch (error) {
      if (diskErrorIn(error) !== undefined || isCorruption(error)) throw error
      return false
    }
  }
  if (await fits(WIRE_LIMITS.keyBytesMax)) return WIRE_LIMITS.keyBytesMax
  let longest = KEY_BYTES_MIN
  let tooLong: number = WIRE_LIMITS.keyBytesMax
  while (tooLong - longest > 1) {
    const middle = (longest + tooLong) >> 1
    if (await fits(middle)) longest = middle
    else tooLong = middle
  }
  return longest
}

/** Every other test needs this feature. */
const BINARY_DATA = "binary keys and values (the encoding 'view')"

/** The required features, worded to follow "it does not support", each with a test that resolves to true on success. */
const REQUIREMENTS: readonly (readonly [need: string, probe: (database: Database) => Promise<boolean>])[] = [
  [
    BINARY_DATA,
    async database => {
      const value = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))
      // Invalid UTF-8, which a database that stores keys as text would mix up.
      const keys = [probeKey(0x80), probeKey(0x81), probeKey(0), probeKey(0xff, 0xfe)]
      for (const [index, key] of keys.entries())
        await write(database, [key], Buffer.concat([value, Buffer.from([index])]))
      const found = (await database.getMany(keys, BINARY)) as (Uint8Array | undefined)[]
      return found.every((bytes, index) => isSame(bytes, Buffer.concat([value, Buffer.from([index])])))
    }
  ],
  [
    'returning undefined for a missing key (get may reject with LEVEL_NOT_FOUND instead)',
    async database => {
      const absent = probeKey(1)
      return (
        (await readRecord(database, absent)) === undefined &&
        (await database.getMany([absent], BINARY))[0] === undefined
      )
    }
  ],
  [`keys of ${KEY_BYTES_MIN + PREFIX_BYTES} bytes`, database => keeps(database, KEY_BYTES_MIN)],
  [
    'iterating in byte order, in both directions and with limits',
    async database => {
      const keys = [probeKey(0xff), probeKey(2), probeKey(0x7f, 1), probeKey(0x80), probeKey(0x7f)]
      await write(database, keys)
      const sorted = [...keys].sort(Buffer.compare)
      const last = await database.keys<Uint8Array>({ ...PROBES, reverse: true, limit: 2, keyEncoding: 'view' }).all()
      const all = await keysOf(database)
      return (
        all.length === sorted.length &&
        all.every((key, index) => isSame(key, sorted[index]!)) &&
        last.length === 2 &&
        isSame(last[0], sorted[4]!) &&
        isSame(last[1], sorted[3]!)
      )
    }
  ],
  [
    'snapshot iterators',
    async database => {
      await write(database, [probeKey(1), probeKey(2), probeKey(3)])
      const iterator = database.iterator<Uint8Array, Uint8Array>({ ...PROBES, ...BINARY })
      try {
        const first = await iterator.nextv(1)
        await write(database, [probeKey(2)], Buffer.from('later'))
        await write(database, [probeKey(4)])
        const rest: [Uint8Array, Uint8Array][] = []
        // Bound the loop, since an unknown database may return anything.
        for (let more = await iterator.nextv(10); more.length > 0 && rest.length < 10; more = await iterator.nextv(10))
          rest.push(...more)
        return first.length === 1 && rest.length === 2 && isSame(rest[0]![1], Buffer.from('value'))
      } finally {
        await iterator.close()
      }
    }
  ],
  [
    'atomic batches',
    async database => {
      const keys = Array.from({ length: BATCH_KEYS }, (_, index) => probeKey(index))
      let writing = true
      const written = write(database, keys).finally(() => {
        writing = false
      })
      const counts: number[] = []
      const read = async (): Promise<void> => {
        while (writing && counts.length < READS_MAX) {
          counts.push((await keysOf(database)).length)
          await nextTurn()
        }
      }
      // Neither may outlive the test, even if the other fails.
      for (const outcome of await Promise.allSettled([written, read()]))
        if (outcome.status === 'rejected') throw outcome.reason
      const after = await keysOf(database)
      return counts.every(count => count === 0 || count === BATCH_KEYS) && after.length === BATCH_KEYS
    }
  ],
  [
    'deleting ranges',
    async database => {
      await write(database, [probeKey(1), probeKey(2), probeKey(3)])
      await database.clear({ gte: probeKey(1), lt: probeKey(3), keyEncoding: 'view' })
      const left = await keysOf(database)
      return left.length === 1 && isSame(left[0], probeKey(3))
    }
  ]
]

const lacking = (missing: readonly string[]): string => `it does not support ${missing.join('; ')}`

function refuse(directory: string, reason: string, cause?: unknown): never {
  throw new StoreError(
    'STORE_INVALID_OPTIONS',
    `the storage given for ${directory} is unsuitable: ${reason}. ` +
      'Use an abstract-level database that stores bytes, such as classic-level or memory-level, or omit storage',
    { cause }
  )
}

/**
 * Checks that a storage factory returned an object with the methods of a database.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function checkDatabase(database: Database, directory: string): void {
  if (abandonIfPromise(database)) {
    throw new StoreError(
      'STORE_INVALID_OPTIONS',
      'storage must return the database itself, not a promise: the node opens it'
    )
  }
  const missing = METHODS.filter(name => typeof (database as Partial<Database> | undefined)?.[name] !== 'function')
  if (missing.length === 0) return
  if (PREDECESSOR_METHODS.some(name => name in Object(database)))
    refuse(directory, 'it has the interface of abstract-leveldown or levelup, which abstract-level has replaced')
  refuse(directory, lacking(missing.map(name => `${name}()`)))
}

/** The limits that the self-test discovers. */
export interface StorageTraits {
  /** The largest supported user key, capped at Coterie's own limit. */
  readonly keyBytesMax: number
}

/**
 * Runs the self-test on an open database. It takes a few milliseconds.
 * @throws {StoreError} STORE_INVALID_OPTIONS, listing the missing features. Disk and corruption errors are rethrown
 * unchanged.
 */
export async function selfTestStorage(database: Database, directory: string): Promise<StorageTraits> {
  const missing: string[] = []
  let cause: unknown
  for (const [need, probe] of REQUIREMENTS) {
    try {
      // Remove the previous test's keys, or keys left by a process that exited during the self-test.
      await database.clear({ ...PROBES, keyEncoding: 'view' })
      if (!(await probe(database))) missing.push(need)
    } catch (error) {
      if (diskErrorIn(error) !== undefined || isCorruption(error)) throw error
      cause ??= error
      missing.push(`${need} (${error instanceof Error ? error.message : inspect(error)})`)
    }
    if (need === BINARY_DATA && missing.length > 0) break
  }
  if (missing.length > 0) {
    // Best effort: this fails if the database mangled the test keys.
    await database.clear({ ...PROBES, keyEncoding: 'view' }).catch(() => {})
    refuse(directory, lacking(missing), cause)
  }
  const keyBytesMax = await longestKey(database)
  await database.clear({ ...PROBES, keyEncoding: 'view' })
  return { keyBytesMax }
}

/** The databases that nodes of this process have open. */
const claimed = new WeakSet<Database>()

/**
 * Registers that a node is using a database, so that two nodes cannot share it.
 * @throws {StoreError} STORE_DIRECTORY_LOCKED
 */
export function claimDatabase(database: Database, directory: string): void {
  if (claimed.has(database))
    throw new StoreError(
      'STORE_DIRECTORY_LOCKED',
      `another node in this process has the database of ${directory} open: storage must return a separate database for each directory`
    )
  claimed.add(database)
}

export function releaseDatabase(database: Database): void {
  claimed.delete(database)
}
