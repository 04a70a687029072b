/** Runs the storage suite on the built-in engines, and tests that it rejects deliberately broken storages. */
import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { RootDatabase } from 'lmdb'
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { ENGINES } from '../../../../../examples/engines/index.ts'
import type { Database, StorageFactory } from '../../../../../membership/environment/environment.ts'
import { lmdbStorage } from '../../../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../../../store/engines/sqlite.ts'
import { levelStorage } from '../../../../../store/launch/start.ts'
import { scaled } from '../../../../effort.ts'
import { problemsOf } from '../../../../../store/testing/plugins/check.ts'
import { checkStorage, STORAGE_CHECKS, storageSetting } from '../../../../../store/testing/plugins/storage.ts'
import { ifExtended } from '../../../../extended.ts'
import { POSIX } from '../../../../platform.ts'

let directory: string

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-storage-'))
})
afterAll(async () => {
  await rm(directory, { recursive: true })
})

test.each(Object.entries({ level: levelStorage, ...ENGINES }))('%s passes', async (_name, storage) => {
  await checkStorage(storage, { directory, seeds: scaled(ifExtended(5, 1)) })
})

test.runIf(POSIX)('the SQLite engine writes to a file behind a symbolic link', async () => {
  const [linked, target] = [await mkdtemp(join(directory, 'linked-')), join(directory, 'elsewhere.sqlite')]
  await writeFile(target, '')
  await symlink(target, join(linked, 'data.sqlite'))
  const database = sqliteStorage(linked) as Database
  await database.put(Buffer.of(1), Buffer.of(2))
  expect(await database.get(Buffer.of(1))).toEqual(Buffer.of(2))
  await database.close()
})

test('the LMDB engine gives every range a lower bound, without which older releases of lmdb skip keys', async () => {
  const database = lmdbStorage(join(directory, 'bounds')) as Database & { lmdb: RootDatabase }
  await database.open()
  const spies = [vi.spyOn(database.lmdb, 'getRange'), vi.spyOn(database.lmdb, 'getKeys')]
  for (const reverse of [false, true]) {
    await database.put(Buffer.of(0), Buffer.of(1))
    expect(await database.keys({ reverse }).all()).toEqual([Buffer.of(0)])
    await database.clear({ reverse })
  }
  const bounds = spies.flatMap(spy => spy.mock.calls.map(([range]) => (range!.reverse ? range!.end : range!.start)))
  await database.close()
  expect(bounds.length).toBeGreaterThanOrEqual(4)
  for (const bound of bounds) expect(bound).toEqual(Buffer.of(0))
})

// 19 tiny entries and 16 long ones fill a page. With large values, each has its own leaf, and their keys fill a branch.
test.each([
  { page: 'leaf', longKeyBytes: 4, longValueBytes: 480, tinyValueBytes: 0 },
  { page: 'branch', longKeyBytes: 480, longValueBytes: 3000, tinyValueBytes: 3500 }
])('the LMDB engine writes into a $page page that LMDB cannot split', async ({ page, ...sizes }) => {
  const database = lmdbStorage(join(directory, page)) as Database & { lmdb: RootDatabase }
  await database.open()
  onTestFinished(() => database.close())
  const tiny = (index: number) => ({ key: Buffer.of(1, index), value: Buffer.alloc(sizes.tinyValueBytes, index) })
  const long = (index: number) => ({
    key: Buffer.concat([Buffer.of(2, index)], sizes.longKeyBytes),
    value: Buffer.alloc(sizes.longValueBytes, index)
  })
  const old = [...Array(19).keys().map(tiny), ...Array.from({ length: 16 }, (_, index) => long(10 * index))]
  const added = [31, 32, 33, 34, 35, 36].map(long)
  await database.batch(old.map(entry => ({ type: 'put', ...entry })))
  const attempts = vi.spyOn(database.lmdb, 'transactionSync')
  await database.batch(added.map(entry => ({ type: 'put', ...entry })))
  expect(attempts.mock.calls.length).toBeGreaterThan(1)
  const expected = [...old, ...added].sort((a, b) => a.key.compare(b.key)).map(({ key, value }) => [key, value])
  expect(await database.iterator().all()).toEqual(expected)
})

interface Range {
  readonly gt?: Uint8Array
  readonly gte?: Uint8Array
  readonly reverse: boolean
  readonly limit: number
}
interface Hooks {
  _put(key: Uint8Array, value: Uint8Array, options: object): Promise<void>
  _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined>
  _getMany(keys: Uint8Array[], options: object): Promise<(Uint8Array | undefined)[]>
  _batch(
    operations: readonly { readonly type: string; readonly key: Uint8Array; readonly value?: Uint8Array }[],
    options: object
  ): Promise<void>
  _clear(range: Range): Promise<void>
  _iterator(range: Range): object
  _close(): Promise<void>
}
const Memory = MemoryLevel as unknown as new (options: object) => Database & Hooks

/** Returns the same database for the same directory. */
function remembering(make: new (options: object) => object): StorageFactory {
  const known = new Map<string, Database>()
  return name => {
    const database =
      known.get(name) ?? (new make({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as Database)
    known.set(name, database)
    return database
  }
}

/** Like `remembering`, with some members replaced. */
const altered = (members: (database: Database) => object): StorageFactory =>
  remembering(
    class extends Memory {
      constructor(options: object) {
        super(options)
        Object.assign(this, members(this as unknown as Database))
      }
    }
  )

const one = new Memory({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' })

const FLAWS: readonly (readonly [what: string, rejectedBy: RegExp, storage: StorageFactory])[] = [
  [
    'has half of the methods',
    /self-test/,
    () => ({ open: () => Promise.resolve(), close: () => Promise.resolve() }) as unknown as Database
  ],
  [
    'writes batches one by one',
    /self-test/,
    remembering(
      class extends Memory {
        override async _batch(...[operations, options]: Parameters<Hooks['_batch']>): Promise<void> {
          for (const operation of operations) {
            await super._batch([operation], options)
            await new Promise(resolve => {
              setImmediate(resolve)
            })
          }
        }
      }
    )
  ],
  [
    'keeps the operations before the one that fails',
    /batch that fails/,
    remembering(
      class extends Memory {
        override async _batch(...[operations, options]: Parameters<Hooks['_batch']>): Promise<void> {
          const failing = operations.findIndex(({ key }) => key.length > 5000)
          await super._batch(failing < 0 ? operations : operations.slice(0, failing), options)
          if (failing >= 0) throw new Error('key too long')
        }
      }
    )
  ],
  [
    'forgets every tenth deletion',
    /reference model/,
    remembering(
      class extends Memory {
        #deletions = 0
        override _batch(...[operations, options]: Parameters<Hooks['_batch']>): Promise<void> {
          return super._batch(
            operations.filter(({ type }) => type !== 'del' || ++this.#deletions % 10 !== 0),
            options
          )
        }
      }
    )
  ],
  [
    'treats gt as gte',
    /reference model/,
    remembering(
      class extends Memory {
        override _iterator({ gt, ...range }: Range): object {
          return super._iterator(gt === undefined ? range : { ...range, gte: gt })
        }
      }
    )
  ],
  [
    'clears more than the limit',
    /reference model/,
    remembering(
      class extends Memory {
        override _clear(range: Range): Promise<void> {
          return super._clear({ ...range, limit: -1 })
        }
      }
    )
  ],
  [
    'is empty at each start',
    /reopened/,
    () => new Memory({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' })
  ],
  ['has one database for all', /directories separate/, () => one],
  [
    'truncates large values',
    /4 MiB/,
    remembering(
      class extends Memory {
        override _put(...[key, value, options]: Parameters<Hooks['_put']>): Promise<void> {
          return super._put(key, value.subarray(0, 65_535), options)
        }
      }
    )
  ],
  [
    'reads into the same memory each time',
    /do not change/,
    remembering(
      class extends Memory {
        readonly #memory = Buffer.alloc(1000)
        override async _get(...parameters: Parameters<Hooks['_get']>): Promise<Uint8Array | undefined> {
          const value = await super._get(...parameters)
          if (value === undefined) return undefined
          this.#memory.set(value)
          return this.#memory.subarray(0, value.length)
        }
      }
    )
  ],
  [
    'fails to close with an open iterator',
    /while an iterator is open/,
    remembering(
      class extends Memory {
        #iterators = 0
        override _iterator(range: Range): object {
          this.#iterators++
          return super._iterator(range)
        }

        override _close(): Promise<void> {
          return this.#iterators === 1 ? Promise.reject(new Error('busy')) : super._close()
        }
      }
    )
  ],
  [
    'drops the deletions of a chained batch',
    /reference model/,
    altered(database => {
      const batch = database.batch.bind(database) as (...given: unknown[]) => object
      const keep = function (this: object): object {
        return this
      }
      return {
        batch: (...given: unknown[]) => (given.length > 0 ? batch(...given) : Object.assign(batch(), { del: keep }))
      }
    })
  ],
  [
    'ends an iterator at highWaterMarkBytes',
    /reference model/,
    remembering(
      class extends Memory {
        override _iterator(range: Range): object {
          const iterator = super._iterator(range)
          return 'highWaterMarkBytes' in range ? Object.assign(iterator, { _nextv: async () => [] }) : iterator
        }
      }
    )
  ],
  [
    'refuses a write while another is in progress',
    /concurrent writes/,
    remembering(
      class extends Memory {
        #isWriting = false
        override async _batch(...parameters: Parameters<Hooks['_batch']>): Promise<void> {
          if (this.#isWriting) throw new Error('cannot start a transaction within a transaction')
          this.#isWriting = true
          await super._batch(...parameters)
          this.#isWriting = false
        }
      }
    )
  ],
  ['declares a getSync that finds nothing', /if it offers them/, altered(() => ({ getSync: () => undefined }))],
  [
    'has a compactRange that wants a callback',
    /if it offers them/,
    altered(() => ({
      approximateSize: async () => 0,
      compactRange: (_start: unknown, _end: unknown, _options: unknown, done: () => void) => done()
    }))
  ],
  ['is a wrapper without supports', /runs a node/, altered(() => ({ supports: undefined }))],
  [
    'reads only a few keys at once',
    /runs a node/,
    altered(database => {
      const getMany = database.getMany.bind(database)
      return {
        getMany: (keys: Uint8Array[], options: object) =>
          keys.length > 20 ? Promise.reject(new Error('too many variables')) : getMany(keys, options)
      }
    })
  ]
]

describe('the suite rejects', () => {
  test.each(FLAWS)('a storage that %s', async (_what, rejectedBy, storage) => {
    const checks = STORAGE_CHECKS.filter(({ name }) => rejectedBy.test(name))
    expect(checks).toHaveLength(1)
    expect(await problemsOf(checks, storageSetting(storage))).toHaveLength(1)
  })

  test('at least one broken storage with each rule', () => {
    expect(STORAGE_CHECKS.filter(({ name }) => !FLAWS.some(([, rejectedBy]) => rejectedBy.test(name)))).toEqual([])
  })

  test('nothing in the unmodified storage', async () => {
    await checkStorage(remembering(Memory))
  })

  test.each([undefined, () => ({ get: () => new Promise(() => {}) })])(
    'nothing for a sublevel() of %o',
    async sublevel => {
      await checkStorage(altered(() => ({ sublevel })))
    }
  )

  test.each([
    ['stores only text', /binary keys and values/, () => new Memory({ storeEncoding: 'utf8' })],
    ['predates abstract-level', /abstract-leveldown/, () => ({ _setupIteratorOptions() {} }) as unknown as Database]
  ])('a storage that %s only once', async (_what, reason, storage) => {
    const problems = await problemsOf(STORAGE_CHECKS, storageSetting(storage))
    expect(problems).toHaveLength(1)
    expect(problems[0]!.found).toMatch(reason)
    expect(problems[0]!.found).toMatch(/^the storage given for check-storage is [^;]* remaining rules were not run$/)
  })

  test('nothing in a database that also has the streams of levelup', async () => {
    await checkStorage(altered(() => ({ createReadStream() {} })))
  })

  test('a broken storage with an error that lists the violations', async () => {
    await expect(checkStorage(() => one)).rejects.toThrow(
      /^the storage plugin violates \d of 11 rules:\n(.*\n)*- keeps directories separate\n {2}the entries of the other directory: expected \[\], got \[.*\]/
    )
  })
})
