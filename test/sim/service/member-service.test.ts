/**
 * Services on memberships without a store, in simulated clusters: each partition has at most one owner under any fault,
 * and states are handed over.
 */
import { describe, expect, test } from 'vitest'
import { CHANNELS } from '../../../membership/environment/environment.ts'
import { createService } from '../../../store/service/create-service.ts'
import type { Service } from '../../../store/service/service.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { addressOf } from '../membership/harness.ts'
import { MEMBER_PARTITIONS, MemberServiceCluster, runMemberServiceScenario } from './member-service-scenario.ts'

test.each(seedsToRun(ifExtended(16, 3)))(
  'processes hang, crash, join, leave and are cut off: seed %i',
  async seed => {
    const result = await runMemberServiceScenario(seed)
    expect(result.acts).toBeGreaterThan(1000)
    expect(result.calls).toBeGreaterThan(50)
  },
  600_000
)

test('an owner whose wall clock was set back shortly before a suspend does not act on resuming', async () => {
  for (const seed of seedsToRun(5)) {
    const world = new MemberServiceCluster(seed, 3)
    const { simulation } = world.cluster
    await world.form()
    await simulation.runFor(5000)
    const host = simulation.host(addressOf(1))
    const service = world.runs.get(addressOf(1))!.service!
    host.setWallClock(-600_000)
    expect(service.owned.size).toBeGreaterThan(0)
    host.suspend()
    await simulation.runFor(20_000)
    host.resume()
    expect([...service.owned]).toEqual([])
    await world.allOwned()
    world.cluster.finish()
  }
})

describe('without faults', () => {
  test('a planned change leaves no partition without an owner for 50 ms, and loses no state', async () => {
    for (const seed of seedsToRun(5)) {
      const world = new MemberServiceCluster(seed, 3)
      const { cluster, runs, watch } = world
      const { simulation } = cluster
      await world.form()
      const serviceAt = (index: number): Service => runs.get(addressOf(index))!.service as unknown as Service
      const keys = Array.from({ length: 40 }, (_, number) => `key ${number}`)
      const add = async (index: number): Promise<unknown[]> =>
        await simulation.settle(Promise.all(keys.map(key => serviceAt(index).call(key, 'add'))))
      await add(0)
      await simulation.runFor(5000)
      watch.resetGaps()
      const { lost } = world
      const joiner = cluster.start(addressOf(3))
      await simulation.settle(joiner.started)
      await simulation.settle(world.serve(addressOf(3)))
      await simulation.runFor(1000)
      expect([...runs.values()].map(({ service }) => service!.owned.size)).toEqual([2, 2, 2, 2])
      await simulation.settle(serviceAt(1).close())
      await simulation.runFor(1000)
      expect(world.ownedCount).toBe(MEMBER_PARTITIONS)
      const counts = await add(3)
      expect(
        counts.reduce((sum: number, count) => Math.max(sum, count as number), 0),
        'what was counted before'
      ).toBeGreaterThan(keys.length / MEMBER_PARTITIONS)
      expect(world.lost, 'states that were lost').toBe(lost)
      expect(Math.max(...watch.gaps)).toBeLessThan(50)
      cluster.finish()
    }
  })

  test('processes that open and close their services, and leave at once, lose no state', async () => {
    for (const seed of seedsToRun(ifExtended(30, 6))) {
      const world = new MemberServiceCluster(seed, 3)
      const { cluster, runs } = world
      const { simulation } = cluster
      const { random } = simulation
      await world.form()
      const { lost, states } = world
      const visit = async (address: string): Promise<void> => {
        await cluster.start(address).started
        await world.serve(address)
        await new Promise<void>(resolve => {
          simulation.clock.setTimer(random.below(150), resolve)
        })
        await runs.get(address)!.service!.close()
        await cluster.processes.get(address)!.membership.leave()
        runs.delete(address)
      }
      await simulation.settle(
        Promise.all(
          [3, 4].map(async index => {
            await visit(addressOf(index))
          })
        )
      )
      await world.allOwned()
      expect(world.states, 'states that were handed over').toBeGreaterThan(states)
      expect(world.lost, `states that were lost by seed ${seed}`).toBe(lost)
      cluster.finish()
    }
  })

  test('failover after a crash takes little longer than removing the member', async () => {
    for (const seed of seedsToRun(6)) {
      const world = new MemberServiceCluster(seed, 4 + (seed % 3))
      const {
        cluster: { simulation, processes },
        watch
      } = world
      await world.form()
      await simulation.runFor(5000)
      watch.resetGaps()
      const crashedMs = simulation.nowMs
      world.crash(addressOf(2))
      const isCut = (): boolean =>
        [...processes.values()].every(({ membership }) => membership.configuration.members.length === world.size - 1)
      await simulation.run({ untilMs: crashedMs + 10_000, until: isCut, everyMs: 5 })
      const cutMs = simulation.nowMs - crashedMs
      await simulation.runFor(5000)
      expect(Math.max(...watch.gaps)).toBeGreaterThan(0)
      expect(Math.max(...watch.gaps)).toBeLessThan(cutMs + 100)
    }
  })

  test('a partition is handed over only after its last call has ended, however long that takes', async () => {
    const world = new MemberServiceCluster(6, 3)
    const {
      cluster: { simulation, processes }
    } = world
    await world.form()
    const running = new Set<number>()
    const memberships = [0, 1].map(index => processes.get(addressOf(index))!.membership)
    const services = await simulation.settle(
      Promise.all(
        memberships.map(membership =>
          createService<{ calls: number }, number>(membership, {
            name: 'slow',
            partitions: 1,
            acquire: (_partition, { state }) => {
              expect(running.size, 'calls of the last owner').toBe(0)
              return (state as { calls: number } | undefined) ?? { calls: 0 }
            },
            release: (_partition, { held }) => held,
            call: async (ms, { held }) => {
              running.add(ms)
              await new Promise<void>(resolve => {
                simulation.clock.setTimer(ms, resolve)
              })
              running.delete(ms)
              return ++held.calls
            }
          })
        )
      )
    )
    expect(await simulation.settle(services[0]!.call('a', 1))).toBe(1)
    const [owner, other] = services[0]!.owns('a') ? services : services.reverse()
    const slow = other!.call('a', 7000)
    await simulation.runFor(50)
    const closed = owner!.close()
    // The owner continues until the cluster has agreed that it is closing.
    await simulation.runFor(500)
    const next = other!.call('a', 1)
    expect(await simulation.settle(slow)).toBe(2)
    expect(await simulation.settle(next)).toBe(3)
    await simulation.settle(closed)
    expect(other!.owns('a')).toBe(true)
  })
})

describe('a service on a membership', () => {
  test('rejects invalid setups, and gives the reason', async () => {
    const world = new MemberServiceCluster(7, 3)
    const {
      cluster: { simulation, processes }
    } = world
    await world.form()
    const one = processes.get(addressOf(0))!.membership
    const two = processes.get(addressOf(1))!.membership
    const acquire = (): void => {}
    const refused = async (options: object, membership = one): Promise<unknown> =>
      await simulation.settle(
        createService(membership, { name: 'x', acquire, ...options }).then(
          () => 'nothing',
          (error: unknown) => error
        )
      )
    expect(await refused({ name: 'counters', partitions: MEMBER_PARTITIONS })).toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringContaining('each service needs its own name') as string
    })
    expect(await refused({ client: {} })).toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringContaining('has no store') as string
    })
    await simulation.settle(createService(two, { name: 'x', partitions: 4, acquire }))
    expect(await refused({ partitions: 8 })).toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringContaining('runs with 4 partitions') as string
    })
    // The rejected services have left nothing behind.
    const service = await simulation.settle(createService(one, { name: 'x', partitions: 4, acquire }))
    await simulation.settle(service.close())
  })

  test('needs exclusive use of the client channel', async () => {
    const world = new MemberServiceCluster(8, 3)
    const { cluster } = world
    const process = cluster.start(addressOf(0), { found: true })
    await cluster.simulation.settle(process.started)
    cluster.simulation.host(addressOf(0)).environment.transport.receive(CHANNELS.client, () => {})
    await expect(createService(process.membership, { name: 'x', acquire: () => {} })).rejects.toThrow(
      'already has a receiver'
    )
  })

  test('preserves the other tags of its member, and announces itself again when they are replaced', async () => {
    const world = new MemberServiceCluster(9, 3)
    const {
      cluster: { simulation, processes }
    } = world
    await world.form()
    const { membership } = processes.get(addressOf(0))!
    await simulation.settle(membership.update({ tags: { rack: '7' } }))
    await simulation.runFor(2000)
    expect(Object.keys(membership.self.metadata.tags).sort()).toEqual(['rack', 'service.counters'])
    await world.allOwned()
    const { service } = world.runs.get(addressOf(0))!
    expect(service!.owned.size).toBeGreaterThan(1)
    await simulation.settle(service!.close())
    expect(membership.self.metadata.tags).toEqual({ rack: '7' })
  })

  test('leaves no tag behind after a start that timed out, or when several services stop at once', async () => {
    const world = new MemberServiceCluster(11, 3)
    const {
      cluster: { simulation, processes }
    } = world
    await world.form()
    const { membership } = processes.get(addressOf(0))!
    const late = createService(membership, { name: 'late', deadlineMs: 1, acquire: () => {} })
    await expect(simulation.settle(late)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
    await simulation.runFor(2000)
    expect(Object.keys(membership.self.metadata.tags)).toEqual(['service.counters'])
    const open = async (name: string): Promise<Service> =>
      (await createService(membership, { name, acquire: () => {} })) as Service
    const services = await simulation.settle(Promise.all(['a', 'b', 'c'].map(open)))
    expect(Object.keys(membership.self.metadata.tags).sort()).toEqual([
      'service.a',
      'service.b',
      'service.c',
      'service.counters'
    ])
    await simulation.settle(Promise.all([...services.map(service => service.close()), open('d')]))
    await simulation.runFor(2000)
    expect(Object.keys(membership.self.metadata.tags).sort()).toEqual(['service.counters', 'service.d'])
  })

  test('stops with its membership, and can be closed while a majority is unreachable', async () => {
    const world = new MemberServiceCluster(10, 3)
    const {
      cluster: { simulation, processes },
      runs
    } = world
    await world.form()
    for (const index of [1, 2]) world.crash(addressOf(index), true)
    await simulation.runFor(5000)
    const { service } = runs.get(addressOf(0))!
    expect(service!.owned.size, 'no partition has an owner without a majority').toBe(0)
    await simulation.settle(service!.close(), 2500)
    const other = processes.get(addressOf(0))!.membership
    const late = createService(other, { name: 'late', deadlineMs: 500, acquire: () => {} })
    await expect(simulation.settle(late)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
    await simulation.settle(other.close())
    await expect(createService(other, { name: 'after', acquire: () => {} })).rejects.toMatchObject({
      code: 'MEMBERSHIP_CLOSED'
    })
  })
})
