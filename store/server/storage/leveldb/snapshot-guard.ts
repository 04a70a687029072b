/**
 * Enforces rule S39: no snapshot that is registered in LevelDB is older than a write that is in a table.
 *
 * Under such a snapshot, a compaction keeps several versions of a key, and may split them over two tables. LevelDB 1.20
 * can then move the newer table down without the older one, after which lookups return the old version
 * (google/leveldb issue 320). classic-level registers a snapshot for every read except `getSync`, so:
 *
 * - Explicit snapshots are refused.
 * - An iterator keeps its tables and memtables by itself, so its snapshot is released as soon as the iterator exists.
 * - A lookup needs its snapshot, so writes wait for it (lookup-gate.ts).
 * - `clear` becomes an iterator and batches.
 *
 * The handling of iterators relies on internals of classic-level 3.0.0: closing a snapshot releases it synchronously,
 * and an iterator never looks at its snapshot again. package.json pins that version, and snapshot-guard.test.ts fails
 * if they change.
 *
 * Owns: nothing.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { LookupGate } from './lookup-gate.ts'

const LOOKUPS = Object.freeze(['_get', '_getMany', '_has', '_hasMany'] as const)
/** Closing waits its turn too, because a waiting call that reached a closed LevelDB would crash the process. */
const WRITES = Object.freeze(['_put', '_del', '_batch', '_close'] as const)
const KEYS_PER_DELETION = 1000

type Hook = (...parameters: unknown[]) => Promise<unknown>

/** The methods of classic-level that the guard replaces. The types of abstract-level omit them. */
interface Hooks extends Record<(typeof LOOKUPS | typeof WRITES)[number] | 'compactRange', Hook> {
  _chainedBatch(): { _write: Hook }
  _iterator(options: object): unknown
  _snapshot(options: object): { close(): Promise<void> }
  _clear(options: object): Promise<void>
}

/** abstract-level counts the references to an iterator's snapshot at each step, which a closed snapshot refuses. */
const UNCOUNTED = Object.freeze({ ref: { value: () => {} }, unref: { value: () => {} } })

/** Marks a guarded database. A process may have several copies of this module, such as the ES and the CommonJS build. */
const GUARDED = Symbol.for('coterie.guardedLevelDb')

function wrap<Name extends string>(
  owner: Record<Name, Hook>,
  name: Name,
  around: (call: () => Promise<unknown>) => Promise<unknown>
): void {
  const original = owner[name]
  owner[name] = (...parameters) => around(() => original.apply(owner, parameters))
}

function gateLookups(hooks: Hooks): void {
  const gate = new LookupGate()
  for (const name of LOOKUPS) wrap(hooks, name, call => gate.lookUp(call))
  for (const name of WRITES) wrap(hooks, name, call => gate.write(call))
  wrap(hooks, 'compactRange', call => gate.compact(call))
  const chainedBatch = hooks._chainedBatch.bind(hooks)
  hooks._chainedBatch = () => {
    const batch = chainedBatch()
    wrap(batch, '_write', call => gate.write(call))
    return batch
  }
}

function releaseSnapshotsOfIterators(hooks: Hooks): void {
  const takeSnapshot = hooks._snapshot.bind(hooks)
  const iterator = hooks._iterator.bind(hooks)
  hooks._iterator = options => {
    const snapshot = takeSnapshot({ owner: hooks })
    try {
      return iterator({ ...options, snapshot: Object.create(snapshot, UNCOUNTED) as object })
    } finally {
      void snapshot.close()
    }
  }
}

function refuseSnapshots(database: Database, hooks: Hooks): void {
  Object.assign(database.supports, { explicitSnapshots: false })
  hooks._snapshot = () => {
    throw new StoreError(
      'STORE_NOT_SUPPORTED',
      "a snapshot of a node's LevelDB could undo later writes: use snapshot() of a client instead"
    )
  }
}

function clearInBatches(database: Database, hooks: Hooks): void {
  hooks._clear = async options => {
    const iterator = database.keys<Buffer>({ ...options, keyEncoding: 'buffer' })
    try {
      for (let keys; (keys = await iterator.nextv(KEYS_PER_DELETION)).length > 0;) {
        const deletions = keys.map(key => ({ type: 'del', key }))
        await hooks._batch(deletions, {})
      }
    } finally {
      await iterator.close()
    }
  }
}

/** Guards an instance of classic-level 3, whether it is open or not. */
export function guardSnapshots(database: Database): Database {
  const hooks = database as unknown as Hooks
  Object.assign(database, { [GUARDED]: true })
  gateLookups(hooks)
  releaseSnapshotsOfIterators(hooks)
  refuseSnapshots(database, hooks)
  clearInBatches(database, hooks)
  return database
}

function isLevelDb(database: Database & { getProperty?(name: string): unknown }): boolean {
  try {
    return String(database.getProperty?.('leveldb.sstables')).startsWith('--- level 0 ---')
  } catch {
    // Another engine may reject a property that it does not know.
    return false
  }
}

/**
 * Guards the open database of a storage plugin if it is LevelDB, or a sublevel of LevelDB.
 * @throws {StoreError} STORE_INVALID_OPTIONS if its version of classic-level cannot be guarded
 */
export function guardIfLevelDb(database: Database, directory: string): void {
  const root = ('prefix' in database && 'db' in database ? database.db : database) as Database
  if (GUARDED in root || !isLevelDb(root) || !('_iterator' in root)) return
  if (!root.supports.explicitSnapshots) {
    throw new StoreError(
      'STORE_INVALID_OPTIONS',
      `the storage given for ${directory} is unsuitable: with classic-level before version 3, a read can undo later writes. ` +
        'Install classic-level 3 or level 10, which open the same directory'
    )
  }
  guardSnapshots(root)
}
