/** `callAll`, `ownerOf`, and the partition in a call's context. */
import { expect, expectTypeOf, test } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import type { ServiceOptions } from '../../../store/service/options.ts'
import { seedsToRun } from '../../effort.ts'
import { addressOf } from '../membership/harness.ts'
import { type Count, counting, keysOf, ServiceHosts } from './hosts.ts'

const range = (length: number): number[] => Array.from({ length }, (_, index) => index)

interface Order {
  readonly fails?: readonly number[] | 'all'
  readonly takesMs?: number
}

/** A service whose calls take different times, and that records them. */
async function recording(seed: number, partitions: number) {
  const hosts = await ServiceHosts.form(seed, 3)
  const seen = { started: [] as number[], running: 0, runningMax: 0 }
  const services = await hosts.openAll<number, Order, number[]>(3, {
    name: 'all',
    partitions,
    acquire: partition => partition,
    call: async ({ fails = [], takesMs = 50 }, { key, partition, held }) => {
      seen.started.push(partition)
      seen.runningMax = Math.max(seen.runningMax, ++seen.running)
      await hosts.sleep(takesMs + ((partition * 37 * seed) % 50))
      seen.running--
      if (fails === 'all' || fails.includes(partition))
        throw Object.assign(new Error('refused'), { code: 'NO', definite: true })
      return [partition, held, partitionOf(key, partitions)]
    }
  })
  await hosts.simulation.runFor(5000)
  const callAll = (order: Order, options?: object): Promise<number[][]> =>
    hosts.simulation.settle(services[0]!.callAll(order, options))
  return { seen, callAll }
}

test.each(seedsToRun(2).flatMap(seed => [1, 256].map(partitions => [partitions, seed])))(
  'callAll calls each of %i partitions once, 32 at a time, and returns the results in order: seed %i',
  async (partitions, seed) => {
    const { seen, callAll } = await recording(seed, partitions)
    expect(await callAll({})).toEqual(range(partitions).map(partition => [partition, partition, partition]))
    expect(seen.started.toSorted((a, b) => a - b)).toEqual(range(partitions))
    expect(seen.runningMax).toBe(Math.min(32, partitions))
  }
)

test('callAll stops after a failure, awaits the calls in flight, and names the lowest partition that failed', async () => {
  const { seen, callAll } = await recording(1, 256)
  // Partition 3 fails before partition 1.
  await expect(callAll({ fails: [1, 3] })).rejects.toMatchObject({
    code: 'SERVICE_CALL_FAILED',
    message: 'the call to partition 1 failed: refused',
    cause: { code: 'NO' },
    definite: false
  })
  expect(seen.running).toBe(0)
  expect(seen.started.length).toBeLessThan(64)
  await expect(callAll({ fails: 'all' })).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED', definite: true })
})

test('the options of callAll cover all of its calls', async () => {
  const { seen, callAll } = await recording(1, 256)
  await expect(callAll({}, { signal: AbortSignal.abort() })).rejects.toMatchObject({
    code: 'STORE_ABORTED',
    definite: true
  })
  await expect(callAll({}, { deadline: 1 })).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  expect(seen.started).toEqual([])
  await expect(callAll({ takesMs: 400 }, { deadlineMs: 1000 })).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED',
    definite: false
  })
})

test('every process names the owner of a key, until it is closed', async () => {
  const hosts = await ServiceHosts.form(1, 3)
  const services = await hosts.openAll(3, counting(8))
  const expectOwners = async (open: typeof services): Promise<void> => {
    await hosts.simulation.runFor(5000)
    for (const key of keysOf(services[0]!, 8)) {
      const address = addressOf(services.findIndex(service => service.owns(key)))
      const { storeId } = hosts.cluster.processes.get(address)!.membership.self
      for (const service of open) expect(service.ownerOf(key)).toEqual({ storeId, address })
    }
  }
  await expectOwners(services)
  await hosts.simulation.settle(services[2]!.close())
  await expectOwners(services.slice(0, 2))
  expect(services[2]!.ownerOf('key')).toBeUndefined()
})

test('the state has the type that is given for it', () => {
  type StateOf<Options extends ServiceOptions<Count>> = Parameters<Options['acquire']>[1]['state']
  expectTypeOf<StateOf<ServiceOptions<Count, number, number, Count>>>().toEqualTypeOf<Count | undefined>()
  expectTypeOf<StateOf<ServiceOptions<Count>>>().toBeAny()
})
