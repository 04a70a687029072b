/** Bootstrap by vote: fresh processes with the same options agree on the first configuration (rule M15). */
import { describe, expect, test } from 'vitest'
import type { ClusterId } from '../../../membership/model/configuration.ts'
import type { MembershipOptions } from '../../../membership/model/options.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { runBootstrapScenario } from './bootstrap-scenario.ts'
import { addressOf, MembershipCluster, type Process } from './harness.ts'

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

/** A cluster that records every cluster ID that any process has been a member of. */
class WatchedCluster extends MembershipCluster {
  readonly ids = new Set<ClusterId>()

  constructor(seed: number) {
    super({ seed, traceLines: 2000 })
    this.watchDisks()
  }

  begin(index: number, options: Partial<MembershipOptions>): Process {
    const process = this.start(addressOf(index), options, true)
    process.membership.on('view-change', ({ configuration }) => {
      this.ids.add(configuration.clusterId)
    })
    return process
  }
}

describe('identical processes', () => {
  for (const size of [1, 2, 3, 5, 10, 30]) {
    test(`bootstrap one cluster in one configuration when ${size} start within two seconds`, async () => {
      for (const seed of seedsToRun(3)) {
        const cluster = new WatchedCluster(seed)
        const { simulation } = cluster
        const seeds = range(Math.min(size, 3)).map(addressOf)
        let lastMs = 0
        for (const index of range(size)) {
          const atMs = simulation.random.below(2000)
          lastMs = Math.max(lastMs, atMs)
          simulation.schedule(atMs, undefined, () => {
            cluster.begin(index, { expect: size, seeds })
          })
        }
        await simulation.runFor(lastMs)
        const tookMs = await cluster.converge(size)
        expect(cluster.epoch).toBe(1)
        expect(tookMs).toBeLessThan(2000)
        cluster.finish()
      }
    })
  }

  test('bootstrap one cluster despite crashes, lost disks and partitions', async () => {
    const sums = { crashes: 0, lostDisks: 0, partitions: 0 }
    for (const seed of seedsToRun(ifExtended(100, 30))) {
      const { clusters, crashes, lostDisks, partitions } = await runBootstrapScenario(seed)
      expect(clusters).toBe(1)
      sums.crashes += crashes
      sums.lostDisks += lostDisks
      sums.partitions += partitions
    }
    if (seedsToRun(100).length > 1) for (const count of Object.values(sums)) expect(count).toBeGreaterThan(0)
  })

  test('do not bootstrap a second cluster with a majority that includes a lost disk', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = new WatchedCluster(seed)
      const options = { expect: 3, seeds: range(3).map(addressOf) }
      for (const index of [0, 1]) cluster.begin(index, options)
      await cluster.simulation.runFor(60_000)
      for (const index of [0, 1]) cluster.crash(addressOf(index))
      cluster.loseDisk(addressOf(1))
      for (const index of [1, 2]) cluster.begin(index, options)
      await cluster.simulation.runFor(60_000)
      cluster.begin(0, options)
      await cluster.converge(3)
      expect(cluster.ids.size).toBe(1)
      cluster.finish()
    }
  })

  test('choose the same cluster again when the only process that knew the decision is down and the others restart', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = new WatchedCluster(seed)
      const { simulation } = cluster
      const options = { expect: 3, seeds: range(3).map(addressOf) }
      for (const index of range(3)) cluster.begin(index, options)
      await simulation.run({ untilMs: 60_000, until: () => cluster.founding.chosen !== undefined, everyMs: 0 })
      // The first process proposes. All accept, but it announces no decision.
      simulation.network.faults.block([addressOf(0)], range(3).map(addressOf))
      await simulation.run({ untilMs: 60_000, until: () => cluster.epoch === 1, everyMs: 0 })
      for (const index of range(3)) cluster.crash(addressOf(index))
      simulation.network.faults.heal()
      // With one more process, the others have a quorum without the first.
      for (const index of [1, 2, 3]) cluster.begin(index, options)
      await simulation.runFor(60_000)
      cluster.begin(0, options)
      await cluster.converge(4)
      expect(cluster.ids.size).toBe(1)
      cluster.finish()
    }
  })

  test('wait while the whole cluster is down, however many they are, and join when it returns', async () => {
    for (const seed of seedsToRun(2)) {
      const cluster = new WatchedCluster(seed)
      const seeds = range(3).map(addressOf)
      for (const index of range(3)) cluster.begin(index, { expect: 3, seeds })
      await cluster.converge(3)
      for (const index of range(3)) cluster.crash(addressOf(index))
      // They find each other through the first of them.
      const late = range(8).map(index => cluster.begin(3 + index, { expect: 3, seeds: [...seeds, addressOf(3)] }))
      await cluster.simulation.runFor(300_000)
      expect(late.map(({ membership }) => membership.status)).toEqual(late.map(() => 'joining'))
      for (const index of range(3)) cluster.begin(index, { expect: 3, seeds })
      await cluster.converge(11)
      expect(cluster.ids.size).toBe(1)
      cluster.finish()
    }
  })

  test('do not bootstrap a second cluster when five more arrive during the ballot and the seeds are cut off', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = new WatchedCluster(seed)
      const { simulation } = cluster
      const { faults } = simulation.network
      // One of the late processes has a low store id, so the others learn of it and it learns of all.
      const [first, late] = [
        [0, 2, 3],
        [1, 4, 5, 6, 7]
      ]
      const seeds = first.map(addressOf)
      for (const from of seeds) for (const to of seeds) faults.setLink(from, to, { latencyMs: 150 })
      cluster.founding.hasSeeds = addresses => seeds.filter(address => addresses.includes(address)).length >= 2
      for (const index of first) cluster.begin(index, { expect: 3, seeds })
      await simulation.run({ untilMs: 60_000, until: () => cluster.founding.hasBegun, everyMs: 0 })
      const joiners = late.map(index => cluster.begin(index, { expect: 3, seeds }))
      await simulation.run({ untilMs: 60_000, until: () => cluster.founding.chosen !== undefined, everyMs: 0 })
      faults.partition(seeds, late.map(addressOf))
      await simulation.runFor(20_000)
      expect(joiners.map(({ membership }) => membership.status)).toEqual(late.map(() => 'joining'))
      faults.heal()
      await cluster.converge(8)
      expect(cluster.ids.size).toBe(1)
      cluster.finish()
    }
  })

  test('wait for the cluster when their seed list has grown, even if they are a majority of it', async () => {
    const cluster = new WatchedCluster(1)
    let listed = 3
    const options = { expect: 3, seeds: () => range(listed).map(addressOf) }
    for (const index of range(3)) cluster.begin(index, options)
    await cluster.converge(3)
    cluster.simulation.network.faults.partition(range(3).map(addressOf), range(8).slice(3).map(addressOf))
    listed = 8
    const late = range(8)
      .slice(3)
      .map(index => cluster.begin(index, options))
    await cluster.simulation.runFor(40_000)
    expect(late.map(({ membership }) => membership.status)).toEqual(late.map(() => 'joining'))
    cluster.simulation.network.faults.heal()
    await cluster.converge(8)
    cluster.finish()
  })

  test('do not bootstrap from a stale seed list when others have a longer list', async () => {
    const cluster = new WatchedCluster(1)
    cluster.simulation.network.faults.partition([0, 5, 6].map(addressOf), [1, 2, 3, 4].map(addressOf))
    // Each process keeps the list that it saw at startup.
    for (const index of range(7)) cluster.begin(index, { expect: 3, seeds: range(index + 1).map(addressOf) })
    await cluster.simulation.runFor(40_000)
    expect(cluster.ids.size).toBe(1)
    cluster.simulation.network.faults.heal()
    await cluster.converge(7)
    cluster.finish()
  })

  test('count a name that cannot be resolved as a missing seed', async () => {
    const cluster = new WatchedCluster(1)
    const known = new Map([['a', '10.0.0.1']])
    cluster.lookup = async host => [known.get(host) ?? []].flat()
    for (const index of [0, 3, 4, 5])
      cluster.begin(index, { expect: 3, seeds: ['dns:a:7000', 'dns:b:7000', 'dns:c:7000'] })
    await cluster.simulation.runFor(40_000)
    expect(cluster.ids.size).toBe(0)
    known.set('b', '10.0.0.4')
    await cluster.converge(4)
    cluster.finish()
  })

  test.each([
    ['one name', ['dns:all:7000']],
    ['a name each', ['dns:1:7000', 'dns:2:7000', 'dns:3:7000']]
  ])('bootstrap immediately through %s with IPv6 addresses that have no listener', async (_, seeds) => {
    const cluster = new WatchedCluster(1)
    cluster.lookup = async host =>
      (host === 'all' ? ['1', '2', '3'] : [host]).flatMap(last => [`fd00::${last}`, `10.0.0.${last}`])
    for (const index of range(3)) cluster.begin(index, { expect: 3, seeds })
    expect(await cluster.converge(3)).toBeLessThan(2000)
    cluster.finish()
  })

  test('do not wait for the votes of join-only seeds', async () => {
    const cluster = new WatchedCluster(1)
    const seeds = range(6).map(addressOf)
    for (const index of range(6)) cluster.begin(index, index < 3 ? { expect: 3, seeds } : { seeds })
    await cluster.converge(6)
    cluster.finish()
  })

  test('end up in one cluster with a process that has the found option', async () => {
    for (const seed of seedsToRun(40)) {
      const cluster = new WatchedCluster(seed)
      const { simulation } = cluster
      const seeds = range(4).map(addressOf)
      let refusal: unknown
      for (const index of range(4)) {
        simulation.schedule(simulation.random.below(seed % 2 === 0 ? 300 : 1500), undefined, () => {
          const founder = index === 3
          const { started } = cluster.begin(index, founder ? { found: true, seeds } : { expect: 3, seeds })
          if (founder)
            started.catch((error: unknown) => {
              refusal = error
            })
        })
      }
      await simulation.runFor(10_000)
      if (refusal !== undefined) {
        // It discovered the others' cluster, like any process that bootstraps too late.
        expect(refusal).toMatchObject({ code: 'MEMBERSHIP_ALREADY_FOUNDED' })
        cluster.crash(addressOf(3))
      }
      await cluster.converge()
      expect(cluster.ids.size).toBe(1)
      cluster.finish()
    }
  })
})
