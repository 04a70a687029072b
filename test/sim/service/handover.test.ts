/** Planned changes lose no state, even if they overlap or the network is slow. Any lost state is logged. */
import { expect, test } from 'vitest'
import type { ServiceOptions } from '../../../store/service/options.ts'
import { extendedTest } from '../../extended.ts'
import { addressOf } from '../membership/harness.ts'
import { addToAll, type Count, counting, keysOf, lossesIn, ServiceHosts } from './hosts.ts'

test.each([50, 120, 0, 10, 200, 400])('two processes that close %i ms apart lose no state', async gapMs => {
  const hosts = await ServiceHosts.form(gapMs + 1, 4)
  const { simulation } = hosts
  const services = await hosts.openAll(4, {
    ...counting(16),
    release: async (_partition, { held }) => {
      await hosts.sleep(150)
      return held
    }
  })
  await addToAll(simulation, services[0]!, 16, 1)
  await simulation.settle(Promise.all([services[2]!.close(), hosts.sleep(gapMs).then(() => services[3]!.close())]))
  expect(await addToAll(simulation, services[0]!, 16, 0)).toEqual([1])
  expect(hosts.log).toEqual([])
})

test('delivers states that take many leases to send, without resending them meanwhile', async () => {
  const hosts = await ServiceHosts.form(2, 2)
  const { simulation } = hosts
  const padding = new Uint8Array(2 * 1024 * 1024)
  const options: ServiceOptions<Count, number, number> = {
    ...counting(8),
    leaseMs: 500,
    release: (_partition, { held }) => ({ ...held, padding })
  }
  const [first, second] = await hosts.openAll(2, options)
  await addToAll(simulation, first!, 8, 1)
  simulation.network.faults.setEverywhere({ bandwidthBytesPerMs: 2048 })
  const beganMs = simulation.nowMs
  await simulation.settle(first!.close())
  expect(simulation.nowMs - beganMs, 'four states take 4.1 s').toBeLessThan(6000)
  expect(await addToAll(simulation, second!, 8, 0)).toEqual([1])
  expect(lossesIn(hosts.log)).toEqual([])
})

test('the next owner waits for the state when the previous owner pauses for longer than its lease', async () => {
  const hosts = await ServiceHosts.form(3, 3)
  const { simulation } = hosts
  const host = simulation.host(addressOf(0))
  const options = { ...counting(4), leaseMs: 500 }
  const slow = await simulation.settle(
    hosts.open(0, {
      ...options,
      release: async (_partition, { held }) => {
        if (!host.paused) host.pause()
        await hosts.sleep(1500)
        if (host.paused) host.resume()
        return held
      }
    })
  )
  await addToAll(simulation, slow, 4, 1)
  expect(await addToAll(simulation, await simulation.settle(hosts.open(1, options)), 4, 0)).toEqual([1])
})

test('the last process finishes its calls when it closes, and hands over to a process that starts meanwhile', async () => {
  const hosts = await ServiceHosts.form(4, 2)
  const { simulation } = hosts
  const options: ServiceOptions<Count, number, number> = {
    ...counting(1),
    call: async (ms, { held }) => {
      await hosts.sleep(ms)
      return ++held.count
    }
  }
  const first = await simulation.settle(hosts.open(0, options))
  await simulation.settle(first.call('a', 0))
  const next = async (): Promise<number> => {
    await hosts.sleep(3000)
    return await (await hosts.open(1, options)).call('a', 0)
  }
  expect(await simulation.settle(Promise.all([first.call('a', 7000), next(), first.close()]))).toEqual([
    2,
    3,
    undefined
  ])
})

test('a long call is not interrupted when its partition is reassigned twice', async () => {
  const hosts = await ServiceHosts.form(7, 4)
  const { simulation } = hosts
  const call: ServiceOptions<Count, number, number>['call'] = async (ms, { held }) => {
    await hosts.sleep(ms)
    return ++held.count
  }
  const services = await hosts.openAll(4, { ...counting(1), call })
  const [first, second, , last] = services
  await simulation.settle(last!.call('a', 0))
  const slow = last!.call('a', 5000)
  await simulation.runFor(50)
  // The instance with the lowest store ID owns the only partition.
  expect(first!.owns('a')).toBe(true)
  await simulation.settle(Promise.all([first!.close(), hosts.sleep(1000).then(() => second!.close())]))
  expect(await simulation.settle(Promise.all([slow, last!.call('a', 0)]))).toEqual([2, 3])
  expect(hosts.log).toEqual([])
})

test('logs lost states after a crash, and when the last process closes without a store', async () => {
  const hosts = await ServiceHosts.form(5, 3)
  const { cluster, simulation, log } = hosts
  const [first] = await hosts.openAll(2, counting(4))
  await addToAll(simulation, first!, 4, 1)
  cluster.crash(addressOf(1))
  await cluster.converge()
  expect(await addToAll(simulation, first!, 4, 0)).toEqual([0, 1])
  expect(lossesIn(log.splice(0))).toEqual([expect.stringContaining('their last owner crashed')])
  await simulation.settle(first!.close())
  expect(lossesIn(log)).toEqual([expect.stringContaining('could not be saved in a store')])
})

extendedTest(
  'with 100 processes, 30 close at once without loss, and a crash loses only its own states',
  async () => {
    const partitions = 256
    const hosts = await ServiceHosts.form(6, 100)
    const { cluster, simulation } = hosts
    const services = await hosts.openAll(100, counting(partitions))
    const first = services[0]!
    expect(await addToAll(simulation, first, partitions, 1)).toEqual([1])
    expect(new Set(services.map(({ owned }) => owned.size))).toEqual(new Set([2, 3]))
    await simulation.settle(
      Promise.all(
        services.slice(70).map(async (service, index) => {
          await hosts.sleep(index * 10)
          await service.close()
        })
      )
    )
    expect(await addToAll(simulation, first, partitions, 0)).toEqual([1])
    expect(hosts.log).toEqual([])
    await simulation.runFor(2200)
    const { size } = services[1]!.owned
    cluster.crash(addressOf(1))
    await cluster.converge()
    const counts = await simulation.settle(
      Promise.all(keysOf(first, partitions).map(key => first.call(key, 0, { deadlineMs: 500 })))
    )
    expect(counts.filter(count => count === 0)).toHaveLength(size)
  },
  600_000
)
