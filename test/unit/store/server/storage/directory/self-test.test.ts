/**
 * Tests the startup self-test: a node lists an unsuitable storage's missing features before it stores anything, and
 * never reports them as damage.
 *
 * The tests catch the following mutations: skipping any one probe; leaving probe keys behind; two nodes sharing a
 * database; an oversized key stopping a node; a node with a low key limit joining a cluster with longer keys; reporting
 * a full disk as damage; a busy database stopping all writes.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { MemoryLevel } from 'memory-level'
import { afterEach, describe, expect, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import type { Client } from '../../../../../../store/client/client.ts'
import { connect } from '../../../../../../store/client/connect.ts'
import { type CoterieNode, startNode } from '../../../../../../store/launch/start.ts'
import { BINARY } from '../../../../../../store/server/storage/base/layout.ts'
import { isCorruption } from '../../../../../../store/server/storage/base/checksum.ts'
import { diskErrorIn } from '../../../../../../store/server/storage/base/disk-errors.ts'
import { selfTestStorage } from '../../../../../../store/server/storage/directory/self-test.ts'
import { lockStore } from '../../../../../../store/server/storage/directory/store-lock.ts'

type Operation =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: Uint8Array }
interface Hooks {
  _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined>
  _batch(operations: readonly Operation[], options: object): Promise<void>
  _iterator(options: object): {
    _nextv(size: number): Promise<[Uint8Array, Uint8Array][]>
    _next(): Promise<[Uint8Array, Uint8Array] | undefined>
  }
}

const OPTIONS = Object.freeze({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' } as const)
const Memory = MemoryLevel as unknown as new (options: object) => Database & Hooks
const fresh = (): Database & Hooks => new Memory(OPTIONS)

let nodes: CoterieNode[] = []

afterEach(async () => {
  await Promise.all(nodes.map(node => node.close()))
  nodes = []
})

async function start(storage: () => unknown, directory = 'anywhere'): Promise<CoterieNode> {
  const node = await startNode(
    { directory, found: true, partitions: 4, replicas: 1 },
    { storage: storage as () => Database, log: silentLog }
  )
  nodes.push(node)
  return node
}

/** Writes the operations of a batch one by one. */
class Torn extends Memory {
  override async _batch(operations: readonly Operation[], options: object): Promise<void> {
    for (const operation of operations) {
      await super._batch([operation], options)
      await new Promise(resolve => {
        setImmediate(resolve)
      })
    }
  }
}

/** Behaves like abstract-level 1. */
class Throwing extends Memory {
  readonly code: string = 'LEVEL_NOT_FOUND'

  override async _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined> {
    const value = await super._get(key, options)
    if (value === undefined) throw Object.assign(new Error('Entry not found'), { code: this.code })
    return value
  }
}

/** Rejects keys above a size limit, in reads as well as writes. */
class ShortKeys extends Memory {
  readonly room: number = 511

  #check(...keys: readonly (Uint8Array | undefined)[]): void {
    if (keys.some(key => key !== undefined && key.length > this.room)) throw new Error('MDB_BAD_VALSIZE')
  }

  override async _batch(operations: readonly Operation[], options: object): Promise<void> {
    this.#check(...operations.map(({ key }) => key))
    await super._batch(operations, options)
  }

  override async _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined> {
    this.#check(key)
    return await super._get(key, options)
  }

  override _iterator(options: object): ReturnType<Hooks['_iterator']> {
    const { gt, gte, lt, lte } = options as Record<string, Uint8Array>
    this.#check(gt, gte, lt, lte)
    return super._iterator(options)
  }
}

const shortKeys = (): Database => new ShortKeys(OPTIONS) as object as Database

class TinyKeys extends ShortKeys {
  override readonly room = 76
}

/** Fails its next writes with an engine's error. */
class Failing extends Memory {
  failures: Error[] = []

  override async _batch(operations: readonly Operation[], options: object): Promise<void> {
    const failure = this.failures.shift()
    if (failure !== undefined) throw failure
    await super._batch(operations, options)
  }
}

const engineError = (message: string, fields: object): Error => Object.assign(new Error(message), fields)

/** Iterates over live data instead of a snapshot. */
class Live extends Memory {
  override _iterator(options: object): ReturnType<Hooks['_iterator']> {
    const iterator = super._iterator(options)
    let last: Uint8Array | undefined
    iterator._nextv = async size => {
      const { gte: _, ...others } = options as { gte?: unknown }
      const range = last === undefined ? options : { ...others, gt: last }
      const entries = await super._iterator(range)._nextv(size)
      last = entries.at(-1)?.[0] ?? last
      return entries
    }
    return iterator
  }
}

const wrong: readonly (readonly [string, () => unknown, RegExp])[] = [
  ['nothing', () => undefined, /does not support open\(\); close\(\)/],
  ['a promise', () => Promise.resolve(fresh()), /not a promise/],
  ['a rejected promise', () => Promise.reject(new Error('no such module')), /not a promise/],
  ['a map', () => new Map(), /does not support open\(\)/],
  ['abstract-leveldown', () => ({ open() {}, _setupIteratorOptions() {} }), /interface of abstract-leveldown or/],
  ['levelup', () => ({ open() {}, createReadStream() {} }), /interface of abstract-leveldown or levelup/],
  ['keys that are text', () => new Memory({ storeEncoding: 'utf8' }), /does not support binary keys and values[^;]*$/],
  [
    'an unknown error for a key that is absent',
    () => Object.assign(new Throwing(OPTIONS), { code: 'MISSING' }),
    /does not support returning undefined for a missing key.*LEVEL_NOT_FOUND/
  ],
  ['keys that are too short', () => new TinyKeys(OPTIONS), /does not support keys of 77 bytes \(MDB_BAD_VALSIZE\)/],
  ['no snapshots', () => new Live(OPTIONS), /does not support snapshot iterators/],
  ['no atomic batches', () => new Torn(OPTIONS), /does not support atomic batches/]
]

describe('an unsuitable storage is refused, with its missing features listed', () => {
  test.each(wrong)('%s', async (_name, storage, message) => {
    let database: unknown
    await expect(start(() => (database = storage()))).rejects.toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringMatching(message) as string
    })
    if (!(database instanceof Memory)) return
    expect(database.status).toBe('closed')
    await database.open()
    expect(await database.keys().all()).toEqual([])
  })
})

test('the self-test of a suitable storage leaves the database unchanged', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-storage-'))
  const classic = new ClassicLevel(join(directory, 'data'), {
    keyEncoding: 'view',
    valueEncoding: 'view'
  }) as unknown as Database
  for (const database of [fresh(), classic]) {
    await database.open()
    const kept = [Buffer.from('\0'), Buffer.from('b'), Buffer.from('m')]
    for (const key of kept) await database.put(key, key, BINARY)
    // A key left by a process that exited during the self-test.
    await database.put(Buffer.from('\0coterie probe\0\x07'), Buffer.from('left'), BINARY)
    await selfTestStorage(database, 'here')
    expect(await database.keys({ keyEncoding: 'buffer' }).all()).toEqual(kept)
    await database.close()
  }
  await rm(directory, { recursive: true })
})

test('a node starts and restarts on a database of abstract-level 1', async () => {
  const database = new Throwing(OPTIONS)
  for (const before of [undefined, 'value']) {
    const node = await start(() => database)
    const db = await node.connect()
    expect(await db.get('key')).toBe(before)
    await db.put('key', 'value')
    await db.close()
    await node.close()
  }
})

test('only one node at a time can use a database', async () => {
  const database = fresh()
  const first = await start(() => database)
  await expect(start(() => database)).rejects.toMatchObject({
    code: 'STORE_DIRECTORY_LOCKED',
    message: expect.stringMatching(/another node in this process/) as string
  })
  expect(first.status().state).not.toBe('closed')
  expect(database.status).toBe('open')
  await first.close()
  await start(() => database)
})

describe('a storage with short keys', () => {
  /** 511 bytes, minus the key prefix in the expiry index. */
  const ROOM = 498

  async function cluster(storages: readonly (() => Database)[]): Promise<Client> {
    const options = { partitions: 4, replicas: 3, membership: { preset: 'test' } } as const
    const [first, ...others] = storages
    const founder = await startNode(
      { ...options, directory: 'first', found: true, expect: storages.length },
      { storage: first!, log: silentLog }
    )
    nodes.push(founder)
    nodes.push(
      ...(await Promise.all(
        others.map(storage =>
          startNode({ ...options, directory: 'other', seeds: [founder.address] }, { storage, log: silentLog })
        )
      ))
    )
    return await connect([founder.address])
  }

  test('limits the keys of the whole cluster, so that a longer key cannot stop a node', async () => {
    const db = await cluster([fresh, shortKeys, fresh])
    const longest = 'k'.repeat(ROOM)
    await db.put(longest, 'fits', { ttlMs: 1_000_000 })
    const refused = {
      code: 'STORE_INVALID_KEY',
      definite: true,
      message: expect.stringMatching(/has 499 bytes.*at most 498/) as string
    }
    await expect(db.put(`${longest}k`, 'does not')).rejects.toMatchObject(refused)
    await expect(db.del(`${longest}k`)).rejects.toMatchObject(refused)
    await expect(db.get(`${longest}k`)).rejects.toMatchObject(refused)
    // The next page starts at a key that is one byte longer than the last key of this page.
    expect(await db.keys({ limit: 1 }).all()).toEqual([longest])
    for (const [range, found] of [
      [{ gt: longest }, 0],
      [{ gte: `${longest}a` }, 0],
      [{ lt: `${longest}a` }, 1],
      [{ lte: longest }, 1],
      [{ gt: 'k'.repeat(600), reverse: true }, 0]
    ] as const)
      expect((await db.keys(range).all()).length).toBe(found)
    await db.close()
    expect(nodes.map(node => node.status().state)).toEqual(['ready', 'ready', 'ready'])
  })

  test('cannot join a cluster that may have longer keys', async () => {
    const db = await cluster([fresh])
    await db.close()
    const joining = startNode(
      { directory: 'late', seeds: [nodes[0]!.address], membership: { preset: 'test' } },
      { storage: shortKeys, log: silentLog }
    )
    await expect(joining).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringMatching(/keys of up to 498 bytes.*4096/) as string
    })
  })
})

describe('errors of other engines', () => {
  const full = [
    engineError('database or disk is full', { code: 'SQLITE_FULL' }),
    engineError('database or disk is full', { code: 'ERR_SQLITE_ERROR', errcode: 13 }),
    engineError('No space left on device', { code: 28 }),
    engineError('IO error: No space left on device: While appending to file: /data/000009.log', {
      code: 'LEVEL_IO_ERROR'
    })
  ]

  test.each(full)('do not report a full disk as damage: %o', async error => {
    expect(diskErrorIn(error)?.code).toBe('ENOSPC')
    const database = new Failing(OPTIONS)
    database.failures = [error]
    await expect(start(() => database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_INVALID',
      message: expect.stringMatching(/the disk is full/) as string
    })
  })

  test('are classified correctly', () => {
    const codeOf = (fields: object): string | undefined => diskErrorIn(engineError('', fields))?.code
    expect(
      [
        { code: 'SQLITE_IOERR_WRITE' },
        { code: 'ERR_SQLITE_ERROR', errcode: 778 },
        { code: 'SQLITE_BUSY_SNAPSHOT' },
        { code: -30792 },
        { code: 'SQLITE_ERROR' }
      ].map(codeOf)
    ).toEqual(['EIO', 'EIO', 'EBUSY', 'MAP_FULL', undefined])
    for (const fields of [{ code: 'SQLITE_CORRUPT_INDEX' }, { code: 'SQLITE_NOTADB' }, { code: -30796 }]) {
      expect(isCorruption(engineError('', fields))).toBe(true)
    }
  })

  test('a write to a busy database is retried', async () => {
    const database = new Failing(OPTIONS)
    const node = await start(() => database)
    const db = await connect([node.address])
    await db.put('before', '1')
    database.failures = [
      engineError('database is locked', { code: 'SQLITE_BUSY' }),
      engineError('database is locked', { code: 'SQLITE_BUSY' })
    ]
    await db.put('key', 'value')
    expect([await db.get('key'), database.failures, node.status().state]).toEqual(['value', [], 'ready'])
    await db.close()
  })
})

test('two nodes cannot share a store ID, even if their engine takes no lock', async () => {
  const [one, copy] = [fresh(), fresh()]
  const first = await start(() => one)
  await copy.open()
  for await (const [key, value] of one.iterator<Uint8Array, Uint8Array>(BINARY)) await copy.put(key, value, BINARY)
  await expect(start(() => copy)).rejects.toMatchObject({
    code: 'STORE_DIRECTORY_LOCKED',
    message: expect.stringMatching(/another node on this machine/) as string
  })
  await first.close()
  await copy.open()
  const unlock = await lockStore(copy, 'here')
  await expect(lockStore(copy, 'here')).rejects.toMatchObject({ code: 'STORE_DIRECTORY_LOCKED' })
  await unlock!()
  await (await start(() => copy)).close()
})
