/** An isolated member finds its cluster through its seeds, even if it knows none of the members (rule M12). */
import { expect, test } from 'vitest'
import { DECISIONS_KEPT_MAX } from '../../../membership/view-change/history.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster } from './harness.ts'
import { cutOff, reconnect } from './outage-sequences.ts'

const FOUND_WITHIN_MS = 30_000
const range = (from: number, count: number): string[] => Array.from({ length: count }, (_, n) => addressOf(from + n))

/** Cuts off some of the members, and then replaces each of the others by a process at a new address. */
async function replaceAllBut(cluster: MembershipCluster, size: number, isolated: readonly string[]): Promise<void> {
  const { simulation } = cluster
  const [old, fresh] = [range(0, size).filter(address => !isolated.includes(address)), range(20, 3)]
  if (isolated.length === 1) cutOff(simulation, isolated[0]!, simulation.seed)
  else simulation.network.faults.partition(isolated, [...old, ...fresh])
  await simulation.runFor(15_000)
  await simulation.settle(Promise.all(fresh.map(address => cluster.start(address, { seeds: old }, true).started)))
  for (const address of old) {
    await simulation.settle(cluster.processes.get(address)!.membership.leave())
    cluster.crash(address, simulation.random.chance(0.5))
  }
}

async function formed(seed: number, size: number, seeds: () => readonly string[]): Promise<MembershipCluster> {
  const cluster = new MembershipCluster({ seed })
  cluster.keepsVotes = true
  cluster.startInOrder(size, { durable: true, options: { seeds } })
  await cluster.converge(size)
  return cluster
}

// Two members that are cut off together still probe each other.
test.each(seedsToRun(ifExtended(12, 3)))('all other members have been replaced, seed %i', async seed => {
  const [size, isolated] = seed % 3 === 0 ? [5, range(3, 2)] : [3, range(2, 1)]
  let seeds = range(0, 2)
  const cluster = await formed(seed, size, () => seeds)
  const { simulation } = cluster
  await replaceAllBut(cluster, size, isolated)
  // The members may no longer have the decision that removed the others.
  const { membership } = cluster.processes.get(addressOf(20))!
  if (seed % 4 === 0)
    for (let weight = 0; weight <= DECISIONS_KEPT_MAX; weight++) await simulation.settle(membership.update({ weight }))
  // Only one seed is still alive.
  seeds = [...range(0, 2), ...range(5, simulation.random.below(16)), addressOf(21)]
  simulation.network.faults.heal()
  expect(await cluster.converge(3 + isolated.length)).toBeLessThan(FOUND_WITHIN_MS)
  cluster.finish()
})

test.each(seedsToRun(2))('two members find each other as absent voters, without a seed, seed %i', async seed => {
  const [a, b, c] = range(0, 3) as [string, string, string]
  let seeds = [a, b]
  const cluster = await formed(seed, 3, () => seeds)
  const { simulation } = cluster
  seeds = [c]
  cluster.crash(a, true)
  await simulation.runFor(15_000)
  cutOff(simulation, b, seed)
  cluster.start(a, { seeds: () => seeds }, true)
  await simulation.runFor(30_000)
  cluster.crash(c, true)
  reconnect(simulation, b)
  const haveMet = (): boolean =>
    cluster.live.every(
      ({ membership }) => membership.status === 'member' && membership.configuration.epoch === cluster.epoch
    )
  await simulation.run({ untilMs: simulation.nowMs + FOUND_WITHIN_MS, until: haveMet, everyMs: 100 })
  expect(haveMet()).toBe(true)
  cluster.finish()
})

test('a member reads its seeds only while it is isolated', async () => {
  let reads = 0
  const cluster = await formed(1, 3, () => (reads++, range(0, 2)))
  const { simulation } = cluster
  const readsIn = async (ms: number): Promise<number> => {
    reads = 0
    await simulation.runFor(ms)
    return reads
  }
  expect(await readsIn(60_000)).toBe(0)
  for (const address of range(0, 3)) cutOff(simulation, address, 0)
  const whileIsolated = await readsIn(60_000)
  expect(whileIsolated).toBeGreaterThan(3 * 20)
  expect(whileIsolated).toBeLessThanOrEqual(3 * 24)
  for (const address of range(0, 3)) reconnect(simulation, address)
  await simulation.runFor(FOUND_WITHIN_MS)
  expect(await readsIn(60_000)).toBe(0)
  cluster.finish()
})
