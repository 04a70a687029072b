/** Concurrent increments of one key share commands, and each call behaves as if it had run alone. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { CounterEntry } from '../../../../store/client/writes/increments.ts'
import { seedsToRun } from '../../../effort.ts'
import { NEW, OLD, UpgradingCluster } from '../scenarios/upgrading.ts'

const HOUR_MS = 3_600_000
const MAX = Number.MAX_SAFE_INTEGER
const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

/** A call's result, or what a caller can see of its error, without the name of the key. */
const outcomeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.catch(({ code, definite, message, cause }: StoreError) => [
    code,
    definite,
    message.replace(/"(alone|shared)"/, 'KEY'),
    { ...(cause as Error) }
  ])

test('1,100 concurrent increments get their own sums in 3 entries', async () => {
  const [calls, entries] = [1100, 3]
  const cluster = await UpgradingCluster.of([OLD, OLD, OLD])
  const db = await cluster.connect()
  const { simulation } = cluster
  const version = await simulation.settle(db.putEntry('n', '0'))
  const sums = await simulation.settle(Promise.all(range(calls).map(() => db.increment('n'))))
  expect(sums).toEqual(range(calls).map(index => index + 1))
  expect(await simulation.settle(db.getEntry('n'))).toMatchObject({ value: String(calls), version: version + entries })
})

test('S19: concurrent calls end as if each had been awaited', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW])
  const db = await cluster.connect()
  const { simulation } = cluster
  const random = simulation.random.fork('calls')
  const draw = (): ((key: string) => Promise<unknown>) => {
    const by = random.pick([1, 1, -3, 0, MAX - 2, -MAX])
    const value = random.pick(['7', '', 'text', '1.5', String(MAX)])
    if (random.below(10) > 0) return key => db.increment(key, by)
    return random.pick([
      key => db.put(key, value),
      key => db.del(key),
      key => db.batch([key, 'other', 'another'].map(name => ({ type: 'put', key: name, value }))),
      key => db.clear({ prefix: key }),
      key => db.increment(key, by, { ttlMs: 3_600_000 }),
      key => db.increment(key, by, { keepTtl: false })
    ] satisfies ((key: string) => Promise<unknown>)[])
  }
  const stateOf = async (key: string): Promise<unknown> => {
    const entry = await db.getEntry(key)
    return [entry?.value, entry?.ttlMs === undefined]
  }
  const compare = async (): Promise<void> => {
    const calls = range(40).map(draw)
    const expected: unknown[] = []
    for (const call of calls) expected.push(await outcomeOf(call('alone')))
    expect(await Promise.all(calls.map(call => outcomeOf(call('shared'))))).toEqual(expected)
    expect(await stateOf('shared')).toEqual(await stateOf('alone'))
  }
  for (const _ of range(8)) await simulation.settle(compare())
})

test('S9: each increment counts once, although the leader crashes', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW])
  const clients: Client<string, string>[] = [await cluster.connect(), await cluster.connect()]
  const { simulation } = cluster
  const [leader] = [...cluster.nodes].find(([, node]) => node.replicas.get(partitionOf('n', 4))?.isLeading)!
  const sums: Promise<number>[] = []
  for (const round of range(40)) {
    for (const index of range(20)) sums.push(clients[index % 2]!.increment('n'))
    if (round === 20) cluster.crash(leader, false)
    await simulation.runFor(1)
  }
  expect((await simulation.settle(Promise.all(sums))).sort((a, b) => a - b)).toEqual(range(800).map(sum => sum + 1))
})

test('every increment fails if the client is closed before it is sent', async () => {
  const cluster = await UpgradingCluster.of([NEW])
  const db = await cluster.connect()
  const codes = Promise.all(range(5).map(() => db.increment('n').catch(({ code }: StoreError) => code)))
  await cluster.simulation.settle(db.close())
  expect(await cluster.simulation.settle(codes)).toEqual(range(5).map(() => 'STORE_CLOSED'))
})

test.each(seedsToRun(3))('floors and TTLs follow a model, awaited or not, seed %i', async seed => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW], { seed })
  const client = await cluster.connect()
  const { simulation } = cluster
  const random = simulation.random.fork('calls')
  const inHours = ({ value, ttlMs }: CounterEntry): unknown => [value, ttlMs && Math.round(ttlMs / HOUR_MS)]
  const compare = async (db: Pick<Client, 'del' | 'getEntry' | 'increment' | 'incrementEntry'>): Promise<void> => {
    const [calls, expected]: [Promise<unknown>[], unknown[]] = [[], []]
    let model: { value: number; hours: number | undefined } | undefined
    let [floor, hours, keepTtl]: [number?, number?, boolean?] = []
    for (const _ of range(300)) {
      // Calls share a command only while their options are the same.
      if (random.chance(0.2))
        [floor, hours, keepTtl] = [
          random.pick([undefined, 0, 0, -2, 3]),
          random.pick([undefined, 1, 5]),
          random.chance(0.7)
        ]
      if (random.chance(0.15)) {
        calls.push(db.del('n'))
        expected.push((model = undefined))
        continue
      }
      const by = random.pick([1, 2, 0, -1, -1, -5])
      const value = Math.max(floor ?? -Infinity, (model?.value ?? 0) + by)
      if (model !== undefined || by >= 0 || value !== 0)
        model = { value, hours: model && keepTtl ? model.hours : hours }
      const [options, withTtl] = [{ floor, keepTtl, ttlMs: hours && hours * HOUR_MS }, random.chance(0.7)]
      calls.push(withTtl ? db.incrementEntry('n', by, options).then(inHours) : db.increment('n', by, options))
      expected.push(withTtl ? [value, model?.hours] : value)
      if (!random.chance(0.1)) continue
      await calls.at(-1)
      expect((await db.getEntry('n'))?.value).toBe(model && String(model.value))
    }
    expect(await Promise.all(calls)).toEqual(expected)
  }
  const sublevel = client.sublevel('counters')
  await simulation.settle(sublevel.open())
  for (const db of [client, sublevel]) await simulation.settle(compare(db))
})

test('incrementEntry returns the time that is left, and only its own error', async () => {
  const cluster = await UpgradingCluster.of([NEW])
  const db = await cluster.connect()
  const add = (by: number): Promise<unknown> => outcomeOf(db.incrementEntry('n', by, { ttlMs: 60_000, keepTtl: true }))
  expect(await cluster.simulation.settle(add(1))).toEqual({ value: 1, ttlMs: 60_000 })
  await cluster.simulation.runFor(20_000)
  const ttlMs = expect.closeTo(40_000, -3) as number
  expect(await cluster.simulation.settle(Promise.all([1, MAX, 1].map(add)))).toEqual([
    { value: 2, ttlMs },
    expect.arrayContaining(['COMMAND_FAILED']),
    { value: 3, ttlMs }
  ])
})

test('U3: a floor and a TTL are refused until the level is raised, and work at once afterwards', async () => {
  const previous = { ...NEW, max: 6 }
  const cluster = await UpgradingCluster.of([previous, NEW, NEW])
  const db = await cluster.connect()
  const { simulation } = cluster
  const calls = (): Promise<unknown[]> =>
    Promise.all([db.increment('n', -1, { floor: 2 }), db.incrementEntry('m')].map(outcomeOf))
  const refusal = ['STORE_UPGRADE_REQUIRED', true, expect.stringContaining('needs level 7'), {}]
  expect([await simulation.settle(calls()), await simulation.settle(db.count())]).toEqual([[refusal, refusal], 0])
  await cluster.install(0, NEW)
  expect(await simulation.settle(cluster.nodes.get(2)!.upgrade().then(calls))).toEqual([2, { value: 1 }])
})
