/** Batches across partitions on a real cluster: atomicity, conditions, checks, versions and size limits. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type Client, WIRE_LIMITS } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'

let cluster: TestCluster
let db: Client

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1, partitions: 8 })
  db = await cluster.connect({
    deadlineMs: 60_000
  })
})
afterAll(() => cluster.close())

const keysOf = (prefix: string, length = 12): string[] => Array.from({ length }, (_, index) => `${prefix}${index}`)
const puts = (keys: string[], value: string): { type: 'put'; key: string; value: string }[] =>
  keys.map(key => ({ type: 'put', key, value }))

test('writes nothing in any partition if one condition is false, and reports its index', async () => {
  const keys = keysOf('a')
  const version = await db.putEntry('guard', 'x')
  const failed = { code: 'CONDITION_FAILED', definite: true, version }
  await expect(
    db.batch([...puts(keys, '1'), { type: 'put', key: 'guard', value: 'y', ifAbsent: true }])
  ).rejects.toMatchObject({ ...failed, operation: 12 })
  await expect(
    db.batch([
      { type: 'check', key: 'none', ifAbsent: true },
      ...puts(keys.slice(0, 4), '1'),
      { type: 'check', key: 'guard', ifAbsent: true },
      ...puts(keys.slice(4), '1')
    ])
  ).rejects.toMatchObject({ ...failed, operation: 5 })
  expect(await db.hasMany(keys)).not.toContain(true)
})

test('returns the version of each write and check', async () => {
  const keys = keysOf('b')
  const ifVersion = await db.putEntry('guard', 'x')
  const versions = await db.batchEntries([{ type: 'check', key: 'guard', ifVersion }, ...puts(keys, '1')])
  expect(versions).toEqual((await db.getEntries(['guard', ...keys])).map(entry => entry!.version))
})

test('takes checks in chained batches, in sublevels, and without any write', async () => {
  const outer = db.sublevel('outer')
  const inner = outer.sublevel('inner')
  const ifVersion = await inner.putEntry('k', 'v')
  const batches = [
    (given: number) => inner.batch([{ type: 'check', key: 'k', ifVersion: given }]),
    (given: number) => inner.batch().check('k', { ifVersion: given }).write(),
    (given: number) => inner.batch().put('l', 'v').check('k', { ifVersion: given }).put('m', 'v').write(),
    (given: number) =>
      db
        .batch()
        .check('k', { sublevel: inner as never, ifVersion: given })
        .del('c')
        .write(),
    (given: number) => db.sublevel(['outer', 'inner']).batch([{ type: 'check', key: 'k', ifVersion: given }]),
    (given: number) =>
      outer.batch([{ type: 'check', key: 'k', sublevel: inner, ifVersion: given }, ...puts(['n'], 'v')])
  ]
  for (const batch of batches) {
    await expect(batch(ifVersion + 1)).rejects.toMatchObject({ code: 'CONDITION_FAILED', version: ifVersion })
    await batch(ifVersion)
  }
  expect(await outer.keys().all()).toEqual(['!inner!k', '!inner!l', '!inner!m', 'n'])
})

test('includes the operations of hooks, and hides checks from hooks and events', async () => {
  const [users, emails] = [db.sublevel('users'), db.sublevel('emails')]
  const seen: string[] = []
  users.hooks.prewrite.add((operation: { type: string; key: string; value: string }, batch) => {
    seen.push(operation.type)
    batch.add({ type: 'put', sublevel: emails, key: operation.value, value: operation.key, ifAbsent: true } as never)
  })
  users.on('write', (operations: { type: string }[]) => seen.push(...operations.map(({ type }) => type)))
  await users.batch([{ type: 'check', key: 'ada', ifAbsent: true }, ...puts(['ada'], 'ada@example.com')])
  expect(seen).toEqual(['put', 'put'])
  for (const name of keysOf('user'))
    await expect(users.put(name, 'ada@example.com')).rejects.toMatchObject({ code: 'CONDITION_FAILED' })
  expect(await users.keys().all()).toEqual(['ada'])
})

test('rejects invalid checks and options', async () => {
  const invalid = { code: 'STORE_INVALID_OPTIONS' }
  await expect(db.batch([{ type: 'check', key: 'k' } as never])).rejects.toMatchObject(invalid)
  await expect(db.batch(puts(['k'], 'v'), { atomic: 'yes' as never })).rejects.toMatchObject(invalid)
  await expect(db.batch(puts(keysOf('d'), 'v'), { atomic: false, ifAbsent: true })).rejects.toMatchObject(invalid)
  await expect(db.batch([{ type: 'check', key: null as never, ifAbsent: true }])).rejects.toMatchObject({
    code: 'LEVEL_INVALID_KEY'
  })
  const closed = db.batch()
  await closed.close()
  expect(() => closed.check('k', { ifAbsent: true })).toThrow('Batch is not open')
})

test('refuses an oversized batch, unless the call or the client has atomic: false', async () => {
  const keys = keysOf('large', 13)
  const large = puts(keys, 'x'.repeat(WIRE_LIMITS.transactionBytesMax / 12))
  const tooLarge = { code: 'TRANSACTION_TOO_LARGE', definite: true }
  const many = keysOf('large', WIRE_LIMITS.transactionStepsMax + 1).map(key => ({ type: 'del', key }) as const)
  await using loader = await cluster.connect({ atomic: false, deadlineMs: 60_000 })
  for (const write of [
    () => db.batch(large),
    () => db.batch(many),
    () => db.sublevel('s').batchEntries(large),
    () => large.reduce((batch, { key, value }) => batch.put(key, value), db.batch()).write(),
    () => loader.batch(large, { atomic: true }),
    () => loader.batch(large, { ifAbsent: true })
  ])
    await expect(write()).rejects.toMatchObject(tooLarge)
  expect(await db.count({ prefix: 'large' })).toBe(0)
  await db.batch(large, { atomic: false })
  expect(await db.count({ prefix: 'large' })).toBe(keys.length)
  await loader.batch(many)
  // A small batch of such a client stays atomic, so it can have conditions.
  await loader.batch(puts(keys, 'small'), { ifAbsent: true })
})

test('applies overlapping batches of one client in order', async () => {
  const keys = keysOf('hot', 4)
  await Promise.all(keysOf('', 30).map(value => db.batch(puts(keys, value))))
  expect(await db.getMany(keys)).toEqual(['29', '29', '29', '29'])
})
