/** TTLs through a client and the CLI, on real nodes: keys expire on time, once, and watches report it. */
import { MemoryLevel } from 'memory-level'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Database } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { run } from '../../../../../store/cli/run.ts'
import { type Client, connect, type CoterieNode, startNode } from '../../../../../store/index.ts'
import { fakeTerminal } from '../../cli/terminal.ts'

const TTL_MS = 300
const nodes: CoterieNode[] = []
let db: Client

beforeAll(async () => {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  const parts = { storage, log: silentLog }
  const founder = await startNode({ directory: 'a', found: true, expect: 3, partitions: 8 }, parts)
  nodes.push(
    founder,
    ...(await Promise.all(['b', 'c'].map(directory => startNode({ directory, seeds: [founder.address] }, parts))))
  )
  db = await connect([founder.address], { deadlineMs: 30_000 })
})

afterAll(async () => {
  await db.close()
  await Promise.all(nodes.map(node => node.close()))
})

test('an expired value is absent from every kind of read, and a watch reports the reason', async () => {
  const watch = await db.watch('a').ready()
  const begun = performance.now()
  await db.batch([
    { type: 'put', key: 'a{1}', value: 'for a time', ttlMs: TTL_MS },
    { type: 'put', key: 'a{1}b', value: 'for ever' }
  ])
  await db.sublevel('sub').put('x', 'for a time', { ttlMs: TTL_MS } as object)
  const events = []
  for await (const { type, key, reason } of watch) {
    events.push({ type, key, reason })
    if (events.length === 3) break
  }
  expect(performance.now() - begun).toBeGreaterThanOrEqual(TTL_MS)
  expect(events).toEqual([
    { type: 'put', key: 'a{1}', reason: undefined },
    { type: 'put', key: 'a{1}b', reason: undefined },
    { type: 'del', key: 'a{1}', reason: 'expired' }
  ])
  expect(await db.get('a{1}')).toBeUndefined()
  expect(await db.get('a{1}', { consistency: 'session' })).toBeUndefined()
  expect(await db.keys({ gte: 'a', lt: 'b' }).all()).toEqual(['a{1}b'])
  await db.put('a{1}', 'again', { ifAbsent: true })
  while ((await db.sublevel('sub').get('x')) !== undefined) await delay(20)
})

// sim/store/data/expiry.test.ts checks that such a key outlives its former TTL.
test('a write without a TTL removes the TTL, and a TTL can be combined with a condition', async () => {
  const version = await db.putEntry('b', '1', { ttlMs: 3_600_000, ifAbsent: true })
  expect(await db.getEntry('b')).toHaveProperty('ttlMs')
  await db.put('b', '2', { ifVersion: version })
  expect(await db.getEntry('b')).toEqual({ value: '2', version: expect.any(Number) })
})

test('keepTtl keeps the TTL in every kind of write, and getEntry reports it', async () => {
  const hour = 3_600_000
  const keep = { ttlMs: 2 * hour, keepTtl: true }
  const keys = ['k1', 'k2', 'k3', 'k4', 'k5']
  await db.batch(
    keys.map(key => ({ type: 'put', key, value: '1' })),
    { ttlMs: hour, keepTtl: true }
  )
  await db.put('k1', '2', { keepTtl: true, ifVersion: (await db.getEntry('k1'))!.version })
  await db.batch([
    { type: 'put', key: 'k2', value: '2', ...keep },
    { type: 'put', key: 'k3', value: '2', ...keep }
  ])
  await db.batch().put('k4', '2').write(keep)
  expect([await db.increment('k5', 1, keep), await db.increment('k6', 2, { ttlMs: hour, keepTtl: true })]).toEqual([
    2, 2
  ])
  for (const entry of [await db.getEntry('k1'), ...(await db.getEntries([...keys, 'k6']))]) {
    expect(entry!.value).toBe('2')
    expect(entry!.ttlMs).toBeGreaterThan(hour / 2)
    expect(entry!.ttlMs).toBeLessThanOrEqual(hour)
  }
  await db.increment('k5')
  expect((await db.getEntry('k5'))!.ttlMs).toBeLessThanOrEqual(hour)
  await db.increment('k5', 1, { keepTtl: false })
  expect(await db.getEntry('k5')).not.toHaveProperty('ttlMs')
})

test('a counter that is incremented continuously restarts in each window', async () => {
  const next = (): Promise<number> => db.increment('window', 1, { ttlMs: 50, keepTtl: true })
  let last = await next()
  for (let count = await next(); count !== 1; count = await next()) expect(count).toBe(++last)
})

test.each(['client', 'sublevel'])('operations that a hook of a %s adds inherit no condition and no TTL', async kind => {
  const client = await connect([nodes[0]!.address])
  const hooked = kind === 'client' ? client : (client.sublevel('s') as unknown as Client)
  const [key, index] = [`{${kind}}order`, `{${kind}}index`]
  hooked.hooks.prewrite.add((operation, batch) => {
    batch.add({ type: 'put', key: index, value: operation.type })
    batch.add({ type: 'del', key: `${index} old` })
  })
  const ttl = { ttlMs: 3_600_000, keepTtl: true }
  const current = async (): Promise<{ ifVersion: number }> => ({ ifVersion: (await hooked.getEntry(key))!.version })
  const writes = [
    () => hooked.put(key, '1', { ifAbsent: true, ...ttl }),
    async () => {
      await hooked.put(key, '2', { ...(await current()), ...ttl })
    },
    async () => {
      await hooked.batch([{ type: 'put', key, value: '3' }], { ...(await current()), ...ttl })
    },
    async () => {
      await hooked
        .batch()
        .put(key, '4')
        .write({ ...(await current()), ...ttl })
    }
  ]
  for (const write of writes) {
    await write()
    expect((await hooked.getEntries([key, index])).map(entry => entry!.ttlMs !== undefined)).toEqual([true, false])
  }
  await expect(hooked.batch().put(key, '5').write({ ifAbsent: true })).rejects.toMatchObject({
    code: 'CONDITION_FAILED'
  })
  await hooked.del(key, await current())
  expect(await hooked.getMany([key, index])).toEqual([undefined, 'del'])
  await client.close()
})

test('rejects an invalid TTL', async () => {
  const refused = { code: 'STORE_INVALID_OPTIONS', definite: true }
  for (const ttlMs of [0, -1, 1.5, NaN, Infinity, '5', 10 ** 15])
    await expect(db.put('c', '1', { ttlMs: ttlMs as number })).rejects.toMatchObject(refused)
  await expect(db.put('c', '1', { ttl: 1000 } as object)).rejects.toMatchObject(refused)
  for (const options of [{ keepTTL: true }, { keepTtl: 'yes' }])
    await expect(db.put('c', '1', options as object)).rejects.toMatchObject(refused)
  await expect(db.del('c', { keepTtl: true } as object)).rejects.toMatchObject(refused)
  await expect(db.del('c', { ttlMs: 1000 } as object)).rejects.toMatchObject(refused)
  await expect(db.batch([{ type: 'del', key: 'c', ttlMs: 1000 }])).rejects.toMatchObject(refused)
  expect(await db.get('c')).toBeUndefined()
})

test('coterie put --ttl', async () => {
  const { terminal, errors } = fakeTerminal()
  const put = (ttl: string): Promise<number> =>
    run(['put', 'd', 'x', '--ttl', ttl, '--node', nodes[0]!.address], terminal)
  const watch = await db.watch('d').ready()
  expect(await put('1s')).toBe(0)
  expect(await watch.next()).toMatchObject({ value: { type: 'put', key: 'd', value: 'x' } })
  expect(await watch.next()).toMatchObject({ value: { type: 'del', key: 'd', reason: 'expired' } })
  for (const ttl of ['1 s', 's', '-1s']) expect(await put(ttl)).toBe(2)
  expect(await put('0s')).toBe(2)
  // The last line says what to do next.
  expect(errors.at(-2)).toContain('STORE_INVALID_OPTIONS: ttlMs must be an integer from 1 to')
})
