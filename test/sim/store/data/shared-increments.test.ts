/** Concurrent increments of one key share commands, and each call behaves as if it had run alone. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import type { Client } from '../../../../store/client/client.ts'
import { NEW, OLD, UpgradingCluster } from '../scenarios/upgrading.ts'

const MAX = Number.MAX_SAFE_INTEGER
const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

/** A call's result, or what a caller can see of its error. */
const outcomeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.catch(({ code, definite, message, cause }: StoreError) => [code, definite, message, { ...(cause as Error) }])

test.each([
  [5, 20, 20, OLD],
  [6, 1100, 3, NEW]
])('at level %d, %d concurrent increments get their own sums in %d entries', async (_, calls, entries, release) => {
  const cluster = await UpgradingCluster.of([release, release, release])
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
