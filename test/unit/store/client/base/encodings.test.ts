/** A key or a value is stored as it was at the call, or refused. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import type { Client, CommandStore } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- the tests pass what the types refuse
type AnyClient = Client<any, any>

/** Calls `use` within a command. */
let inCommand: (store: CommandStore) => unknown
let cluster: TestCluster
let db: AnyClient
beforeAll(async () => {
  const commands = { use: (store: CommandStore) => inCommand(store) }
  cluster = await startTestCluster({ nodes: 1, partitions: 4, client: { deadlineMs: 60_000 }, plugins: { commands } })
  db = await cluster.connect()
})
beforeEach(() => db.clear())
afterAll(() => cluster.close())

function run(use: typeof inCommand): Promise<unknown> {
  inCommand = use
  return db.run('use', null, { tag: 't' })
}

const failure = (call: () => unknown): Promise<unknown> =>
  (async () => await call())().then(
    () => 'accepted',
    (error: unknown) => error
  )

const PUTS: Record<string, (level: AnyClient, key: unknown, value: unknown) => Promise<unknown>> = {
  put: (level, key, value) => level.put(key, value),
  putEntry: (level, key, value) => level.putEntry(key, value),
  batch: (level, key, value) => level.batch([{ type: 'put', key, value }]),
  'a batch of the parent': (level, key, value) => db.batch([{ type: 'put', key, value, sublevel: level }] as never[]),
  'a chained batch': (level, key, value) => level.batch().put(key, value).write(),
  'a transaction': (level, key, value) => level.transaction(tx => tx.put(key, value))
}

const LOSSY: readonly unknown[] = [
  { id: 1 },
  [1, [{ id: 1 }]],
  new Map(),
  new ArrayBuffer(1),
  Object.create(null),
  Promise.resolve('v'),
  () => 'v',
  Symbol('v'),
  'half of \ud83d'
]

describe.each(['utf8', 'buffer', 'view'])('with the encoding %s', encoding => {
  const levels = async (): Promise<AnyClient[]> => {
    const options = { keyEncoding: encoding, valueEncoding: encoding }
    const sublevel = db.sublevel('s', options)
    await sublevel.open()
    return [sublevel as unknown as AnyClient, ...(encoding === 'utf8' ? [db] : [])]
  }

  test.each(Object.entries(PUTS))('%s refuses what has no text form', async (_, put) => {
    for (const level of await levels())
      for (const data of LOSSY) {
        expect(await failure(() => put(level, 'k', data))).toMatchObject({
          code: 'STORE_INVALID_VALUE',
          definite: true
        })
        expect(await failure(() => put(level, data, 'v'))).toMatchObject({ code: 'STORE_INVALID_KEY', definite: true })
      }
    expect(await db.count()).toBe(0)
  })

  test('reads, deletions and ranges refuse such a key, and name json', async () => {
    const key = { id: 1 }
    for (const level of await levels())
      for (const call of [
        () => level.get(key),
        () => level.getMany([key]),
        () => level.has(key),
        () => level.del(key),
        () => level.increment(key),
        () => level.clear({ gte: key }),
        () => level.count({ prefix: key }),
        () => level.keys().seek(key)
      ])
        expect(await failure(call)).toMatchObject({ code: 'STORE_INVALID_KEY', message: /keyEncoding to 'json'/ })
  })

  test('whatever has a text form is stored', async () => {
    const [level] = await levels()
    for (const value of ['[object Object]', ['[object Object]'], 7, 7n, false, [1, 2], new URL('http://a/'), '😀']) {
      await level!.put(value, value)
      expect(await level!.get(value, { valueEncoding: 'utf8' })).toBe(String(value))
    }
  })

  test.each(Object.entries(PUTS).filter(([name]) => name !== 'a transaction'))(
    '%s takes bytes as they are at the call',
    async (name, put) => {
      const opening = db.sublevel('opening', { keyEncoding: encoding, valueEncoding: encoding }) as unknown as AnyClient
      const [key, value] = [Buffer.alloc(1), new Uint8Array(1)]
      const fill = (level: AnyClient): Promise<unknown>[] =>
        [1, 2, 3].map(byte => put(level, key.fill(byte), value.fill(byte)))
      const early = name === 'a chained batch' ? [] : fill(opening)
      const open = await levels()
      await Promise.all([...early, ...open.flatMap(fill)])
      for (const level of early.length > 0 ? [opening, ...open] : open) {
        const reads = [1, 2, 3].map(byte => level.get(key.fill(byte), { valueEncoding: 'hex' }))
        expect(await Promise.all(reads)).toEqual(['01', '02', '03'])
      }
    }
  )
})

test('a call that waits for its database to open keeps its value, its operations and its options', async () => {
  const level = db.sublevel('s', { valueEncoding: 'json' })
  const [value, options] = [{ list: [1] }, { ttlMs: 3_600_000 } as { ttlMs?: number }]
  const operations = [{ type: 'put', key: 'b', value } as const]
  const writes = [level.put('a', value, options), level.batch(operations)]
  value.list.push(2)
  operations.length = 0
  delete options.ttlMs
  await Promise.all(writes)
  expect(await level.values().all()).toEqual([{ list: [1] }, { list: [1] }])
  expect(await level.getEntry('a')).toHaveProperty('ttlMs')
})

test('a custom encoding gets any value, and may use its buffer again', async () => {
  const buffer = Buffer.alloc(1)
  const encode = ({ id }: { id: number }): Buffer => buffer.fill(id)
  const valueEncoding = { name: 'id', format: 'buffer', encode, decode: ([id]: Buffer) => ({ id: id! }) } as const
  await Promise.all([1, 2].map(id => db.put(`k${id}`, { id }, { valueEncoding })))
  expect(await db.values({ valueEncoding }).all()).toEqual([{ id: 1 }, { id: 2 }])
})

test('hex and base64 refuse other text, and json refuses a promise', async () => {
  for (const [valueEncoding, value] of [
    ['hex', 'abc'],
    ['hex', '0x12'],
    ['base64', 'a,b'],
    ['base64', 'YQ==YQ=='],
    ['json', Promise.resolve(1)]
  ] as const)
    expect(await failure(() => db.put('k', value, { valueEncoding }))).toMatchObject({ code: 'STORE_INVALID_VALUE' })
  expect(await failure(() => db.clear({ prefix: 'a', keyEncoding: 'hex' }))).toMatchObject({
    code: 'STORE_INVALID_KEY'
  })
  await db.put('AB', '-_8\n', { keyEncoding: 'hex', valueEncoding: 'base64' })
  expect(await db.iterator({ keyEncoding: 'hex', valueEncoding: 'hex' }).all()).toEqual([['ab', 'fbff']])
})

describe('in a command', () => {
  const refusal = (code: string): object => ({ code: 'COMMAND_FAILED', cause: { code } })

  test('a value without a text form is refused', async () => {
    for (const value of LOSSY)
      await expect(run(store => store.put('{t}k', value))).rejects.toMatchObject(refusal('STORE_INVALID_VALUE'))
    await run(store => store.put('{t}k', new Uint16Array([0x6161])))
    expect(await db.get('{t}k')).toBe('aa')
  })

  test('an option that would be dropped is refused', async () => {
    for (const use of [
      store => store.put('{t}k', 'v', { ifVersion: undefined } as object),
      store => (store.del as (key: string, options: object) => void)('{t}k', { ifVersion: 1 }),
      store => store.get('{t}k', { ttlMs: 5 } as object),
      store => store.getRange({ prefix: '{t}', lt: undefined } as object)
    ] satisfies (typeof inCommand)[])
      await expect(run(use)).rejects.toMatchObject(refusal('STORE_INVALID_OPTIONS'))
  })

  test('keepTtl alone needs a key that the command has found', async () => {
    const update = (read: typeof inCommand): Promise<unknown> =>
      run(async store => {
        await read(store)
        store.put('{t}k', 'new', { keepTtl: true })
      })
    const reads = [
      store => store.get('{t}k'),
      store => store.getRange({ prefix: '{t}' })
    ] satisfies (typeof inCommand)[]
    for (const read of [...reads, () => {}])
      await expect(update(read)).rejects.toMatchObject(refusal('STORE_INVALID_OPTIONS'))
    await db.put('{t}k', 'old', { ttlMs: 3_600_000 })
    for (const read of reads) await update(read)
    expect(await db.getEntry('{t}k')).toMatchObject({ value: 'new', ttlMs: expect.any(Number) })
  })
})
