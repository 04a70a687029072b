/** The database records that the nodes of a simulated cluster read for scans and counts. */
import { afterEach, expect, test, vi } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { SimulatedLevel } from '../../../../store/testing/world/database.ts'
import { extendedCases } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const keyOf = (number: number): string => `key ${String(number).padStart(5, '0')}`

interface Store {
  readonly cluster: StoreCluster
  readonly client: Client
  readonly keys: string[]
  /** Runs a call. Returns its result, and the number of records that iterators and lookups returned meanwhile. */
  readonly measure: <Result>(call: () => Promise<Result>) => Promise<{ result: Result; records: number }>
}

/** Three nodes whose databases have `count` keys. Each key is its own value. */
async function filled(count: number, partitions = 32): Promise<Store> {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions })
  const { simulation } = cluster
  await cluster.rest()
  const client = await cluster.connect(60_000)
  const keys = Array.from({ length: count }, (_, number) => keyOf(number))
  const puts = keys.map(key => ({ type: 'put', key, value: key }) as const)
  await simulation.settle(client.batch(puts, { atomic: false }))
  await simulation.runFor(10_000)
  const read = vi.spyOn(SimulatedLevel.prototype, 'read')
  const getSync = vi.spyOn(SimulatedLevel.prototype, '_getSync')
  const measure: Store['measure'] = async call => {
    vi.clearAllMocks()
    const result = await simulation.settle(call())
    const lengths = read.mock.settledResults.map(({ value }) => (Array.isArray(value) ? value.length : 1))
    return { result, records: lengths.reduce((sum, length) => sum + length, getSync.mock.calls.length) }
  }
  return { cluster, client, keys, measure }
}

afterEach(() => vi.restoreAllMocks())

test('a count reads at most 1.4 records per key, and a long scan at most 2', async () => {
  const { cluster, client, keys, measure } = await filled(12_000)
  const count = await measure(() => client.count())
  expect(count.result).toBe(keys.length)
  expect(count.records).toBeGreaterThanOrEqual(keys.length)
  expect(count.records).toBeLessThanOrEqual(1.4 * keys.length)

  const snapshot = client.snapshot()
  await cluster.simulation.settle(snapshot.ready())
  const first = keys.slice(0, 5000)
  for (const options of [{}, { reverse: true }, { snapshot }]) {
    const { result, records } = await measure(() => client.values({ lt: keyOf(5000), ...options }).all())
    expect(result).toEqual('reverse' in options ? first.toReversed() : first)
    expect(records).toBeLessThanOrEqual(2 * first.length)
  }
  const limited = await measure(() => client.values({ limit: 6000 }).all())
  expect(limited.result).toEqual(keys.slice(0, 6000))
  expect(limited.records, 'a scan with a limit reads little beyond it').toBeLessThanOrEqual(2.5 * 6000)

  const changes = keys.flatMap((key, number) =>
    number % 10 === 0 ? [{ type: 'del', key } as const, { type: 'put', key: `${key}+`, value: 'new' } as const] : []
  )
  await cluster.simulation.settle(client.batch(changes, { atomic: false }))
  await cluster.simulation.runFor(10_000)
  expect((await measure(() => client.values({ snapshot }).all())).result).toEqual(keys)
  await cluster.simulation.settle(snapshot.close())
})

test.each([false, true])('a scan skips the keys that were just cleared, with reverse %s', async reverse => {
  const { cluster, client, keys, measure } = await filled(3001)
  const [kept, deleted] = reverse ? [keys[0]!, { gt: keys[0]! }] : [keys[3000]!, { lt: keys[3000]! }]
  await cluster.simulation.settle(client.clear(deleted))
  const first = (): Promise<string[]> => client.keys({ reverse, limit: 1 }).all()
  const { result, records } = await measure(first)
  expect(result).toEqual([kept])
  expect(records).toBeLessThanOrEqual(100)

  await cluster.simulation.settle(client.put(keys[1500]!, 'again'))
  expect((await measure(first)).result).toEqual([keys[1500]])
  await cluster.simulation.runFor(10_000)
  expect((await measure(first)).result).toEqual([keys[1500]])
})

test.each([0, ...extendedCases(1500)])(
  'scans from %i ms after a clear skip its keys while checkpoints remove them',
  async ms => {
    const { cluster, client, keys, measure } = await filled(3001, 256)
    await cluster.simulation.settle(client.clear({ lt: keys[3000]! }))
    await cluster.simulation.runFor(ms)
    for (let scans = 0; scans < 20; scans++) {
      const { result, records } = await measure(() => client.keys({ limit: 1 }).all())
      expect(result).toEqual([keys[3000]])
      expect(records).toBeLessThanOrEqual(1000)
      await cluster.simulation.runFor(260)
    }
  }
)

test('an outbox that deletes its first 50 keys again and again reads a few records per key', async () => {
  const { client, keys, measure } = await filled(3000)
  const { result, records } = await measure(async () => {
    const drained: string[] = []
    for (let page; (page = await client.keys({ limit: 50 }).all()).length > 0; drained.push(...page))
      await client.batch(
        page.map(key => ({ type: 'del', key })),
        { atomic: false }
      )
    return drained
  })
  expect(result).toEqual(keys)
  expect(records).toBeLessThanOrEqual(10 * keys.length)
})
