/** `tx.increment`, and the increments of batches (rule X17). */
import { inspect } from 'node:util'
import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../../ring/index.ts'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import type { Client, StoreError } from '../../../../../store/index.ts'
import { Conditions } from '../../../../../store/server/replication/leader/guards/conditions.ts'
import { NEW, UpgradingCluster } from '../../../../sim/store/scenarios/upgrading.ts'
import { inWorld, range } from '../queue/world.ts'

const MAX = Number.MAX_SAFE_INTEGER
const HOUR_MS = 3_600_000
const NODES = { nodes: ['a', 'b', 'c'] }

const codeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    ({ code, definite }: StoreError) => (definite ? code : `${code} in doubt`)
  )

type Step =
  | { type: 'increment'; key: string; by: number }
  | { type: 'put'; key: string; value: string; ttlMs?: number }
  | { type: 'del'; key: string }
type Model = Map<string, { value: string; hasTtl: boolean }>

/** Returns false if the step cannot be applied. */
function apply(model: Model, step: Step): boolean {
  const before = model.get(step.key)
  if (step.type === 'del') model.delete(step.key)
  else if (step.type === 'put') model.set(step.key, { value: step.value, hasTtl: step.ttlMs !== undefined })
  else {
    if (before?.value === 'text') return false
    model.set(step.key, { value: String(Number(before?.value ?? 0) + step.by), hasTtl: before?.hasTtl ?? false })
  }
  return true
}

test.each([1, 2])('transactions and batches follow a model: seed %i', seed =>
  inWorld(async ({ db: client, world }) => {
    const random = new SeededRandom(seed)
    const db = (seed === 1 ? client : client.sublevel('counters')) as Client
    const keys = ['{t}a', '{t}b', 'c', 'd', 'e']
    const draw = (): Step => {
      const key = random.pick(keys)
      if (random.chance(0.6)) return { type: 'increment', key, by: random.pick([1, 0, -7, 2 ** 40]) }
      if (random.chance(0.3)) return { type: 'del', key }
      const value = random.pick(['5', '-3', '12', 'text'])
      return { type: 'put', key, value, ...(random.chance(0.4) && { ttlMs: HOUR_MS }) }
    }
    let model: Model = new Map()
    for (const _ of range(150)) {
      const steps = range(1 + random.below(5)).map(draw)
      const next = new Map(model)
      const form = random.pick(['array', 'chained', 'transaction'])
      let call: Promise<unknown>
      if (form === 'transaction')
        call = db.transaction(async tx => {
          const seen = new Map(model)
          for (const step of steps) {
            if (step.type === 'increment') await tx.increment(step.key, step.by)
            else await (step.type === 'put' ? tx.put(step.key, step.value, { ttlMs: step.ttlMs }) : tx.del(step.key))
            // A read of the key reports an increment that fails, even if a later put would replace it.
            if (!apply(seen, step) || random.chance(0.3)) expect(await tx.get(step.key)).toBe(seen.get(step.key)?.value)
          }
          const tagged = [...seen].filter(([key]) => key.startsWith('{t}')).map(([key, { value }]) => [key, value])
          if (random.chance(0.3)) expect(await tx.iterator({ prefix: '{t}' }).all()).toEqual(tagged.sort())
        })
      else if (form === 'array') call = db.batch(steps)
      else {
        const batch = db.batch()
        for (const step of steps) {
          if (step.type === 'increment') batch.increment(step.key, step.by)
          else if (step.type === 'put') batch.put(step.key, step.value, { ttlMs: step.ttlMs })
          else batch.del(step.key)
        }
        call = batch.write()
      }
      const isValid = steps.every(step => apply(next, step))
      expect(await codeOf(call), JSON.stringify(steps)).toBe(isValid ? 'ok' : 'STORE_INVALID_VALUE')
      if (isValid) model = next
      const entries = await db.getEntries(keys)
      expect(entries.map(entry => entry && { value: entry.value, hasTtl: entry.ttlMs !== undefined })).toEqual(
        keys.map(key => model.get(key))
      )
      // Lets the leaders apply their logs, so that they must read the counters from disk.
      if (random.chance(0.3)) await world.sleep(2000)
    }
  }, NODES)
)

test('a transaction that only increments runs once, and one that reads the sum sees each number once', () =>
  inWorld(async ({ db }) => {
    let runs = 0
    const count = (): Promise<unknown> =>
      db.transaction(tx => {
        runs++
        return Promise.all([tx.increment('a'), tx.increment('b')])
      })
    await Promise.all(range(30).map(count))
    expect([runs, await db.getMany(['a', 'b'])]).toEqual([30, ['30', '30']])

    const next = (): Promise<unknown> =>
      db.transaction(async tx => {
        const before = tx.get('a')
        await tx.increment('a')
        return `${await before} ${await tx.get('a')}`
      })
    expect((await Promise.all(range(8).map(next))).sort()).toEqual(range(8).map(n => `${30 + n} ${31 + n}`))
  }, NODES))

test('a value that is no integer fails the whole commit, in any partition', () =>
  inWorld(async ({ db }) => {
    await db.put('text', '1.5')
    for (const keys of [['text'], ['other', 'text']]) {
      const call = db.transaction(async tx => {
        await tx.put('issue', 'x')
        for (const key of keys) await tx.increment(key)
      })
      await expect(call).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE', definite: true })
      await expect(call).rejects.toThrow('1 cannot be added to the key "text"')
    }
    expect(await db.iterator().all()).toEqual([['text', '1.5']])
  }, NODES))

test('the error of an increment names the key, and never the value', () =>
  inWorld(async ({ db }) => {
    await db.put('text', 'private')
    const calls = [
      db.increment('text'),
      db.increment('text'),
      db.batch().increment('text').write(),
      db.transaction(tx => Promise.all([tx.increment('text'), tx.get('text')])),
      db.transaction(tx => Promise.all([tx.put('text', 'private'), tx.increment('text')]))
    ]
    for (const result of await Promise.allSettled(calls)) {
      expect(inspect(result)).toContain('1 cannot be added to the key "text"')
      expect(inspect(result)).not.toContain('private')
    }
  }, NODES))

test('prepared increments cannot add up to an unsafe integer, and all that fit succeed', () =>
  inWorld(async ({ db }) => {
    expect(partitionOf('home', 16)).not.toBe(partitionOf('full', 16))
    await db.put('full', String(MAX - 5))
    const codes = await Promise.all(range(12).map(() => codeOf(db.batch().increment('home').increment('full').write())))
    expect(codes.sort()).toEqual([...Array<string>(7).fill('STORE_INVALID_VALUE'), ...Array<string>(5).fill('ok')])
    expect(await db.getMany(['home', 'full'])).toEqual(['5', String(MAX)])
  }, NODES))

test('a read waits for a prepared increment, which may be visible elsewhere already', () =>
  inWorld(
    async ({ db, connect }) => {
      const other = await connect()
      for (const count of range(5).map(index => String(index + 1))) {
        const adding = db.batch().increment('home').increment('full').write()
        while ((await other.get('home')) !== count);
        expect(await other.get('full')).toBe(count)
        await adding
      }
    },
    { ...NODES, disk: { syncMs: 20 } }
  ))

test('a put of the counter waits for the prepared increments, which then cannot fail', () =>
  inWorld(async ({ db, world, connect }) => {
    const other = await connect()
    for (const index of range(30)) {
      await other.put('full', '0')
      const adding = codeOf(db.batch().increment('home').increment('full').write())
      await world.sleep(index / 3)
      await other.put('full', 'text')
      expect(['ok', 'STORE_INVALID_VALUE']).toContain(await adding)
      expect(await other.get('full')).toBe('text')
    }
  }, NODES))

test.each([
  ['db.increment', 5, (db: Client) => db.increment('full')],
  ['a get', 200, (db: Client) => db.get('full')],
  ['a put', 200, (db: Client) => db.put('full', '0')]
])('%s finishes beside a steady stream of increments, with syncs of %i ms', (_, syncMs, call) =>
  inWorld(
    async ({ db, world, connect }) => {
      const other = await connect()
      const batches: Promise<string>[] = []
      let isDone = false
      const stream = async (): Promise<void> => {
        for (; !isDone; await world.sleep(syncMs))
          batches.push(codeOf(db.batch().increment('home').increment('full').write()))
      }
      const streaming = stream()
      await world.sleep(15 * syncMs)
      const code = await codeOf(call(other))
      isDone = true
      await streaming
      expect(new Set([code, ...(await Promise.all(batches))])).toEqual(new Set(['ok']))
    },
    { ...NODES, disk: { syncMs } }
  )
)

test('an increment does not make the leader load the values that its batch only checks', () =>
  inWorld(async ({ db, world }) => {
    const ifVersion = await db.putEntry('{t}large', 'x'.repeat(2 ** 20))
    await db.put('{t}n', '1')
    await world.sleep(15_000)
    using keysRead = vi.spyOn(Conditions.prototype, 'keysRead')
    await db.batch().check('{t}large', { ifVersion }).increment('{t}n').write()
    expect(Math.max(...keysRead.mock.calls.flatMap(([, found]) => found.map(item => item!.value.length)))).toBe(1)
  }))

test('a counter that has expired starts again from 0, and an ephemeral one stays ephemeral', () =>
  inWorld(async ({ db, world, connect }) => {
    const owner = await connect()
    await owner.put('ephemeral', '1', { ephemeral: true })
    await db.batch(['a', 'b'].map(key => ({ type: 'put', key, value: '100', ttlMs: 50 })))
    await world.sleep(50)
    await db.transaction(tx => Promise.all(['a', 'b', 'ephemeral'].map(key => tx.increment(key))))
    expect(await db.getMany(['a', 'b', 'ephemeral'])).toEqual(['1', '1', '2'])
    await owner.close()
    await world.sleep(15_000)
    expect(await db.getMany(['a', 'b', 'ephemeral'])).toEqual(['1', '1', undefined])
  }))

test('S19: batches with increments keep their order among the other writes of their client', () =>
  inWorld(async ({ db }) => {
    const random = new SeededRandom(1)
    for (const _ of range(20)) {
      await db.del('n')
      let expected: number | undefined
      const calls = range(12).map(index => {
        const kind = random.pick(['add', 'add', 'add', 'add', 'put', 'both', 'clear', 'increment'])
        expected =
          kind === 'clear' ? undefined : kind === 'put' ? 100 * index : kind === 'both' ? 8 : (expected ?? 0) + 1
        if (kind === 'add') return db.batch().increment(`other ${index}`).increment('n').write()
        if (kind === 'both') return db.batch().put('n', '7').increment('n').write()
        if (kind === 'increment') return db.increment('n')
        return kind === 'put' ? db.put('n', String(100 * index)) : db.clear({ prefix: 'n' })
      })
      await Promise.all(calls)
      expect(await db.get('n')).toBe(expected?.toString())
    }
    expect(db[INTERNALS]().runner.order.isEmpty).toBe(true)
  }, NODES))

test('an increment has a version, a sublevel and a lock, and refuses what it cannot do', () =>
  inWorld(async ({ db }) => {
    const sublevel = db.sublevel<number, number>('n', { keyEncoding: 'json', valueEncoding: 'json' })
    const [version] = await db.batchEntries([{ type: 'increment', key: '7', sublevel, keyEncoding: 'utf8' }])
    expect(await sublevel.getEntry(7)).toEqual({ value: 1, version })
    await db.transaction(tx => tx.increment(7, 2, { sublevel }))
    const lock = await db.lock('fence')
    await db.batch([{ type: 'increment', key: 7, by: 4, sublevel, lock }])
    await lock.release()

    const increment = { type: 'increment', key: 'a' } as const
    const calls = [
      ...[1.5, '1', Number.NaN, null, 2 ** 53].flatMap(by => [
        db.batch([{ ...increment, by: by as number }]),
        db.transaction(tx => void tx.increment('a', by as number))
      ]),
      db.batch([{ ...increment, value: 1 } as never]),
      db.batch([{ ...increment, ttlMs: 1 } as never]),
      db.batch([increment], { ifAbsent: true }),
      db.batch().increment('a').write({ ttlMs: 1000 }),
      db.batch([increment, { ...increment, key: 'b' }], { atomic: false }),
      db.transaction(tx => tx.increment('a', 1, { floor: 0 } as never))
    ]
    expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => 'STORE_INVALID_OPTIONS'))
    expect(await codeOf(db.batch([{ ...increment, lock }]))).toBe('LOCK_LOST')
    expect([await db.count(), await sublevel.get(7)]).toEqual([1, 7])
  }))

test('U3: increments are refused until the level is raised, and work at once afterwards', async () => {
  const cluster = await UpgradingCluster.of([{ ...NEW, max: 6 }, NEW, NEW])
  const db = await cluster.connect()
  const { simulation } = cluster
  const calls = (): Promise<string[]> =>
    Promise.all([db.batch().increment('n').write(), db.transaction(tx => tx.increment('n'))].map(codeOf))
  expect(await simulation.settle(calls())).toEqual(['STORE_UPGRADE_REQUIRED', 'STORE_UPGRADE_REQUIRED'])
  await cluster.install(0, NEW)
  expect(await simulation.settle(cluster.nodes.get(2)!.upgrade().then(calls))).toEqual(['ok', 'ok'])
  expect(await simulation.settle(db.get('n'))).toBe('2')
})
