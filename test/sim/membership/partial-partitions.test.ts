/** Rules M14 and M21 in whole clusters: two groups that cannot reach each other, and the loss of a third of the members. */
import { describe, expect, test } from 'vitest'
import { phiAccrual } from '../../../membership/index.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedCases, extendedTest, ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster } from './harness.ts'

/** Forms a cluster, and returns the addresses of its three groups. */
async function form(seed: number, size: number, hasZones: boolean) {
  const cluster = new MembershipCluster({ seed })
  const groups: [string[], string[], string[]] = [[], [], []]
  for (let index = 0; index < size; index++) {
    groups[index % 3]!.push(addressOf(index))
    const zone = hasZones ? 'abc'[index % 3]! : ''
    cluster.start(addressOf(index), { metadata: { zone }, ...(index === 0 && { found: true, expect: size }) })
  }
  await cluster.converge(size)
  await cluster.simulation.runFor(3000 + (seed % 10) * 97)
  const from = cluster.epoch
  /** The addresses that each view change has removed since, as a member of group b saw them. */
  const removals = (): string[][] =>
    cluster.processes
      .get(groups[1][0]!)!
      .changes.filter(({ configuration }) => configuration.epoch > from)
      .map(({ removed }) => removed.map(({ address }) => address).sort())
  return { cluster, groups, removals, faults: cluster.simulation.network.faults }
}

describe.for([[6, 3], ...extendedCases([9, 3], [12, 2], [30, 1])] as const)(
  'M21: of %i members, two groups cannot reach each other',
  ([size, seeds]) => {
    test.for(['both ways', 'one way'])('%s: one zone is removed, and returns after the repair', async ways => {
      for (const seed of seedsToRun(seeds)) {
        const { cluster, groups, removals, faults } = await form(seed, size, true)
        const [a, , c] = groups
        faults.block(a, c)
        if (ways === 'both ways') faults.block(c, a)
        await cluster.simulation.runFor(60_000)
        const removed = removals().flat()
        expect(c).toEqual(expect.arrayContaining(removed))
        if (size <= 11) expect(removals()).toEqual([c.toSorted()])
        else expect(removed.length).toBeGreaterThan(c.length / 2)
        faults.heal()
        await cluster.converge(size, 120_000)
        cluster.finish()
      }
    })

    test('without zones, no member is removed until it fails, during the cut or after it', async () => {
      for (const seed of seedsToRun(seeds)) {
        const { cluster, groups, removals, faults } = await form(seed, size, false)
        const [a, b, c] = groups
        faults.partition(a, c)
        await cluster.simulation.runFor(50_000)
        expect(removals()).toEqual([])
        // Each side needs a majority together with group b.
        const failed = size === 6 ? [] : [[a, b, c][seed % 3]!.at(-1)!]
        for (const address of failed) cluster.crash(address, true)
        await cluster.simulation.runFor(15_000)
        expect(removals().flat()).toEqual(failed)
        faults.heal()
        await cluster.simulation.runFor(40_000)
        expect(removals().flat()).toEqual(failed)
        const lost = c.filter(address => !failed.includes(address))
        for (const address of lost) cluster.crash(address, true)
        await cluster.simulation.runFor(10_000)
        expect(removals().flat()).toEqual([...failed, ...lost.sort()])
        cluster.finish()
      }
    })
  }
)

test('M21: a spared side stays if it loses its majority for a moment', async () => {
  for (const seed of seedsToRun(ifExtended(3, 1))) {
    const { cluster, groups, removals, faults } = await form(seed, 7, false)
    const [a, b, c] = groups
    faults.partition(a, c)
    await cluster.simulation.runFor(70_000)
    faults.partition(b, c)
    await cluster.simulation.runFor(2500)
    faults.heal()
    faults.partition(a, c)
    await cluster.simulation.runFor(90_000)
    expect(removals()).toEqual([])
    cluster.finish()
  }
})

extendedTest.for([6, 9, 15])(
  'M7: two of %i members with heavy loss are usually removed in one cut, and no others',
  async size => {
    const seeds = seedsToRun(6)
    let together = 0
    for (const seed of seeds) {
      const { cluster, groups, removals, faults } = await form(seed, size, true)
      const lossy = groups[2].slice(0, 2)
      for (const address of lossy) faults.setEgress(address, { lossProbability: 0.8 })
      await cluster.simulation.runFor(20_000)
      expect(lossy).toEqual(expect.arrayContaining(removals().flat()))
      if (removals()[0]?.length === 2) together++
      cluster.finish()
    }
    expect(together).toBeGreaterThanOrEqual(seeds.length - 1)
  }
)

test('M7: an overdue removal does not take along a silent member that the detector still tolerates', async () => {
  for (const seed of seedsToRun(ifExtended(3, 1))) {
    const cluster = new MembershipCluster({ seed }, { detector: phiAccrual({ acceptablePauseMs: 15_000 }) })
    await cluster.form(9)
    await cluster.simulation.runFor(20_000)
    const { faults } = cluster.simulation.network
    faults.partition([addressOf(8)], [0, 1, 2].map(addressOf))
    await cluster.simulation.runFor(12_000)
    faults.setEgress(addressOf(7), { blocked: true })
    await cluster.simulation.runFor(11_000)
    const { changes } = cluster.processes.get(addressOf(4))!
    expect(changes.flatMap(({ removed }) => removed.map(({ address }) => address))).toEqual([addressOf(8)])
    cluster.finish()
  }
})

extendedTest('M14: the loss of a third of 99 members takes one view change, as soon as for one machine', async () => {
  for (const seed of seedsToRun(2)) {
    const { cluster, groups, removals } = await form(seed, 99, true)
    for (const address of groups[2]) cluster.crash(address, true)
    expect(await cluster.converge(66)).toBeLessThan(8000)
    expect(removals()).toEqual([groups[2].toSorted()])
    cluster.finish()
  }
})
