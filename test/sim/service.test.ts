/**
 * Services in simulated clusters: one live owner for each partition whatever happens, states that are handed over, and calls that say what became of
 * them.
 */
import { describe, expect, test, vi } from 'vitest'
import type { Client } from '../../store/client/client.ts'
import { StoreError } from '../../store/errors.ts'
import type { ServiceOptions } from '../../store/service/options.ts'
import { createService } from '../../store/service/service.ts'
import { seedsToRun } from '../effort.ts'
import { keysOf, runServiceScenario, SERVICE_PARTITIONS, ServiceCluster } from './service-scenario.ts'

test.each(seedsToRun(1, 40))('processes hang, crash, join and are cut off: seed %i', async seed => {
  const result = await runServiceScenario(seed)
  expect(result.acts).toBeGreaterThan(1000)
  expect(result.acknowledged).toBeGreaterThan(50)
}, 600_000)

describe('without faults', () => {
  test('a planned change leaves no partition without an owner for 50 ms, and loses no state', async () => {
    const world = new ServiceCluster(3, 3)
    const { simulation } = world.cluster
    await world.form()
    const keys = keysOf(world.runs.get(0)!.service!)
    for (const key of keys) expect(await simulation.settle(world.runs.get(0)!.service!.call(key, 'add'))).toBe(1)
    world.cluster.start(3)
    await simulation.settle(world.cluster.starts.get(3)!)
    await simulation.settle(world.serve(3))
    await simulation.runFor(3000)
    const owned = [...world.runs.values()].map(({ service }) => service!.owned.size)
    expect(owned).toEqual([2, 2, 2, 2])
    await simulation.settle(world.runs.get(1)!.service!.close())
    world.runs.delete(1)
    await simulation.runFor(1000)
    expect([...world.runs.values()].reduce((sum, { service }) => sum + service!.owned.size, 0)).toBe(SERVICE_PARTITIONS)
    for (const key of keys) expect(await simulation.settle(world.runs.get(3)!.service!.call(key, 'read'))).toBe(1)
    expect(world.states, 'states were handed over').toBeGreaterThanOrEqual(4)
    expect(Math.max(...world.watch.gaps)).toBeLessThan(50)
  })

  test('calls say what became of them', async () => {
    const world = new ServiceCluster(4, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const services = await simulation.settle(Promise.all([...nodes].map(([index, node]) => createService<object, { kind: string }>(node, {
      name: 'answers',
      partitions: 4,
      client: world.runs.get(index)!.client,
      acquire: () => ({}),
      call: async ({ kind }) => {
        if (kind === 'definite') throw Object.assign(new Error('no'), { definite: true })
        if (kind === 'indefinite') throw new Error('perhaps')
        if (kind === 'never') await new Promise(() => {})
        if (kind === 'long') throw new Error('x'.repeat(100_000))
        if (kind === 'odd') throw Object.create(null)
        return kind === 'nothing' ? undefined : { kind, bytes: new Uint8Array([1]) }
      }
    }))))
    const [service] = services as [typeof services[number]]
    for (const key of ['a', 'b', 'c', 'd', 'e', 'long'.repeat(20_000)]) {
      const ask = async (kind: string, deadlineMs = 5000): Promise<unknown> => await simulation.settle(service.call(key, { kind }, { deadlineMs }))
      const { bytes } = await ask('something') as { readonly bytes: Uint8Array }
      expect([...bytes]).toEqual([1])
      expect(await ask('nothing')).toBeNull()
      await expect(ask('definite')).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED', definite: true, message: 'no' })
      await expect(ask('indefinite')).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED', definite: false, message: 'perhaps' })
      await expect(ask('long')).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED', definite: false, message: 'x'.repeat(100_000) })
      await expect(ask('odd')).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED', definite: false, message: 'an object' })
      await expect(ask('never', 100)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED', definite: false })
      expect(services.filter(one => one.owns(key))).toHaveLength(1)
    }
    await expect(service.call('a', { kind: 'x' }, { signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'STORE_ABORTED', definite: true })
    expect(() => nodes.get(0)!.openService('answers', { receive: () => {}, closed: () => {} })).toThrow('give each a name of its own')
    const node = nodes.get(0)!
    await expect(createService(node, { name: 'x', acquire: () => {}, partitions: 3 })).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    await expect(createService(node, { name: 'a b', acquire: () => {} })).rejects.toThrow('name must be')
    await expect(createService(node, { name: 'x', acquire: () => {} })).rejects.toThrow('client is required')
    const other = createService(nodes.get(1)!, { name: 'counters', partitions: 16, client: world.runs.get(1)!.client, acquire: () => {} })
    await expect(other).rejects.toThrow('give each a name of its own')
  })

  test('a call or an answer that is too long is refused, also within a process', async () => {
    const world = new ServiceCluster(16, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const options = { name: 'long', partitions: 1, client: world.runs.get(0)!.client, acquire: () => {}, call: (length: number) => new Uint8Array(length) }
    const service = await simulation.settle(createService<void, number | Uint8Array, Uint8Array>(nodes.get(0)!, options as never))
    const length = 32 * 1024 * 1024
    await expect(simulation.settle(service.call('a', new Uint8Array(length)))).rejects.toMatchObject({
      code: 'STORE_INVALID_VALUE', definite: true, message: expect.stringContaining('does not fit into a frame of 33554432 bytes') as string
    })
    await expect(simulation.settle(service.call('a', length))).rejects.toMatchObject({
      code: 'SERVICE_CALL_FAILED', definite: false, message: expect.stringMatching(/^the answer cannot be sent: .* does not fit/) as string
    })
  })

  test('the options may be an object of a class', async () => {
    class Rooms {
      readonly name = 'rooms'
      readonly client: Client
      #count = 0

      constructor (client: Client) { this.client = client }

      acquire (): void { this.#count++ }
      call (): boolean { return this.#count > 0 }
    }
    const world = new ServiceCluster(12, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const service = await simulation.settle(createService(nodes.get(0)!, new Rooms(world.runs.get(0)!.client)))
    expect(await simulation.settle(service.call('a', undefined))).toBe(true)
  })

  test('a node that closes while a service starts there does not run it', async () => {
    const world = new ServiceCluster(13, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const acquired: number[] = []
    const options = { name: 'late', client: world.runs.get(0)!.client, acquire: (partition: number) => { acquired.push(partition) } }
    const late = createService(nodes.get(1)!, options)
    const closed = nodes.get(1)!.close()
    await expect(simulation.settle(late)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
    await simulation.settle(closed)
    await expect(createService(nodes.get(1)!, options)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
    await simulation.runFor(5000)
    expect(acquired).toEqual([])
    const connecting = Object.assign(nodes.get(2)!, {
      connect: ({ signal }: { readonly signal: AbortSignal }) => new Promise<Client>((_resolve, reject) => {
        signal.addEventListener('abort', () => { reject(signal.reason as Error) })
      })
    })
    const unconnected = createService(connecting, { name: 'late', acquire: () => {} })
    void connecting.close()
    await expect(simulation.settle(unconnected)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  })

  test('a start that fails although the cluster heard of it leaves no partitions without an owner', async () => {
    const world = new ServiceCluster(14, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const options = { name: 'late', partitions: 8, acquire: () => {} }
    const service = await simulation.settle(createService(nodes.get(0)!, { ...options, client: world.runs.get(0)!.client }))
    const { client } = world.runs.get(1)!
    const withoutAnswers = new Proxy(client, {
      get (target, name) {
        if (name === 'putEntry') {
          return async (...given: Parameters<Client['putEntry']>) => {
            await target.putEntry(...given)
            throw new StoreError('STORE_DEADLINE_EXCEEDED', 'no answer', { definite: false })
          }
        }
        const value: unknown = Reflect.get(target, name, target)
        return typeof value === 'function' ? value.bind(target) as unknown : value
      }
    })
    const late = createService(nodes.get(1)!, { ...options, client: withoutAnswers })
    await expect(simulation.settle(late)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
    await simulation.runFor(8000)
    expect(service.owned.size).toBe(8)
  })

  test('a service that closes while the store is away leaves no partitions without an owner once it is back', async () => {
    const world = new ServiceCluster(17, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const options = { name: 'away', partitions: 8, acquire: () => {} }
    const service = await simulation.settle(createService(nodes.get(0)!, { ...options, client: world.runs.get(0)!.client }))
    const { client } = world.runs.get(1)!
    let isAway = false
    const interrupted = new Proxy(client, {
      get (target, name) {
        const value: unknown = Reflect.get(target, name, target)
        if (typeof value !== 'function') return value
        return async (...given: unknown[]) => {
          if (isAway) throw new StoreError('PARTITION_UNAVAILABLE', 'the store is away')
          return await (value.bind(target) as (...given: unknown[]) => Promise<unknown>)(...given)
        }
      }
    })
    const closing = await simulation.settle(createService(nodes.get(1)!, { ...options, client: interrupted }))
    await simulation.runFor(3000)
    expect(closing.owned.size).toBe(4)
    isAway = true
    await simulation.settle(closing.close())
    await simulation.runFor(10_000)
    isAway = false
    await simulation.runFor(10_000)
    expect(service.owned.size).toBe(8)
  })

  test('code that never ends does not keep its partition from others for ever', async () => {
    const world = new ServiceCluster(15, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const options = (index: number): ServiceOptions<{ count: number }, string> => ({
      name: 'endless',
      partitions: 2,
      client: world.runs.get(index)!.client,
      acquire: (_partition, { state }) => state as { count: number } | undefined ?? { count: 0 },
      release: (_partition, { held }) => held,
      call: async (message, { held, signal }) => {
        if (message === 'never') await new Promise(() => {})
        if (message === 'next message') await new Promise(resolve => { signal.addEventListener('abort', resolve) })
        return ++held.count
      }
    })
    const first = await simulation.settle(createService(nodes.get(0)!, options(0)))
    const keyIn = (partition: number): string => ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'].find(key => first.partitionOf(key) === partition)!
    for (const [message, count] of [['next message', 3], ['never', 1]] as const) {
      for (const partition of [0, 1]) {
        await simulation.settle(first.call(keyIn(partition), 'count'))
        await expect(simulation.settle(first.call(keyIn(partition), message, { deadlineMs: 100 }))).rejects.toMatchObject({ definite: false })
      }
      const second = await simulation.settle(createService(nodes.get(1)!, options(1)))
      await simulation.runFor(message === 'never' ? 75_000 : 12_000)
      expect(second.owned.size).toBe(1)
      const [partition] = [...second.owned] as [number]
      expect(await simulation.settle(first.call(keyIn(partition), 'count')), message).toBe(count)
      await simulation.settle(second.close())
    }
  })

  test('a record that no service wrote is warned of once, and the service goes on when it is deleted', async () => {
    const world = new ServiceCluster(5, 3)
    const { simulation } = world.cluster
    await world.form()
    const { client, service } = world.runs.get(0)!
    const { log } = simulation.host(world.cluster.addressOf(0)).environment
    const warn = vi.spyOn(log, 'warn')
    const key = '{coterie.service.counters}owner/0'
    for (const value of ['{"kind":"other"}', 'no JSON']) {
      warn.mockClear()
      await simulation.settle(client.put(key, value))
      await simulation.runFor(15_000)
      expect(warn.mock.calls.filter(([, message]) => message.includes('could not read')), value).toHaveLength(1)
      await simulation.settle(client.del(key))
      await simulation.runFor(15_000)
      for (const own of keysOf(service!)) expect(await simulation.settle(service!.call(own, 'read'))).toBe(0)
    }
  })

  test('a process with another number of partitions is refused', async () => {
    const world = new ServiceCluster(5, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const options = { name: 'sized', client: world.runs.get(0)!.client, acquire: () => {} }
    await simulation.settle(createService(nodes.get(0)!, { ...options, partitions: 4 }))
    await expect(simulation.settle(createService(nodes.get(1)!, { ...options, partitions: 8 }))).rejects.toThrow('\'sized\' has 4 partitions, not 8')
    await simulation.settle(createService(nodes.get(1)!, { ...options, partitions: 4 }))
  })

  test('the partitions of a process that crashes have owners again about as soon as the cluster has removed it', async () => {
    for (const seed of [7, 8, 9]) {
      const world = new ServiceCluster(seed, 4)
      const { simulation, nodes } = world.cluster
      await world.form()
      await simulation.runFor(3000)
      world.watch.resetGaps()
      const crashedMs = simulation.nowMs
      world.crash(3)
      const isCut = (): boolean => nodes.get(0)!.membership.configuration.members.length === 3
      await simulation.run({ untilMs: crashedMs + 10_000, until: isCut, everyMs: 5 })
      const cutMs = simulation.nowMs - crashedMs
      await simulation.runFor(8000)
      expect(Math.max(...world.watch.gaps)).toBeLessThan(cutMs + 400)
    }
  })

  test('the partitions of a process that crashes, and whose node comes back without the service, have other owners soon', async () => {
    const world = new ServiceCluster(10, 3)
    const { simulation, starts } = world.cluster
    await world.form()
    await simulation.runFor(3000)
    world.crash(2)
    world.cluster.start(2)
    await simulation.settle(starts.get(2)!)
    await simulation.runFor(5000)
    const owned = [0, 1].map(index => world.runs.get(index)!.service!.owned.size)
    expect(owned).toEqual([SERVICE_PARTITIONS / 2, SERVICE_PARTITIONS / 2])
  })

  test('a process that was removed while it hung owns its share again when it has joined again', async () => {
    const world = new ServiceCluster(11, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    await simulation.runFor(3000)
    const { incarnation } = nodes.get(2)!.membership.self
    world.pause(2, false, 15_000)
    await simulation.runFor(30_000)
    expect(nodes.get(2)!.membership.self.incarnation, 'it was removed').toBeGreaterThan(incarnation)
    const owned = [0, 1, 2].map(index => world.runs.get(index)!.service!.owned.size)
    expect(owned.reduce((sum, count) => sum + count, 0)).toBe(SERVICE_PARTITIONS)
    expect(Math.min(...owned)).toBeGreaterThan(1)
  })

  test('a partition is handed over only after its last call has ended', async () => {
    const world = new ServiceCluster(6, 3)
    const { simulation, nodes } = world.cluster
    await world.form()
    const running = new Set<number>()
    const options = (index: number): ServiceOptions<object, number> => ({
      name: 'slow',
      partitions: 1,
      client: world.runs.get(index)!.client,
      acquire: () => {
        expect(running.size, 'calls of the last owner').toBe(0)
        return {}
      },
      call: async ms => {
        running.add(ms)
        await new Promise<void>(resolve => { simulation.clock.setTimer(ms, resolve) })
        running.delete(ms)
        return 'done'
      }
    })
    const services = await simulation.settle(Promise.all([0, 1].map(index => createService(nodes.get(index)!, options(index)))))
    await simulation.settle(services[0]!.call('a', 1))
    const [owner, other] = services[0]!.owns('a') ? services : services.reverse()
    const slow = other!.call('a', 700)
    await simulation.runFor(50)
    const closed = owner!.close()
    const next = other!.call('a', 1)
    expect(await simulation.settle(slow)).toBe('done')
    expect(await simulation.settle(next)).toBe('done')
    await simulation.settle(closed)
    expect(other!.owns('a')).toBe(true)
  })
})
