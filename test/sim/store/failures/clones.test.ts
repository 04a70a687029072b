/** Nodes that boot from snapshots of other nodes' directories, beside the originals or in their place (rule M20). */
import { describe, expect, test } from 'vitest'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { SortedMap } from '../../../../store/testing/world/sorted-map.ts'
import { Disaster, KEYS } from '../scenarios/disaster.ts'

const IS_A_COPY = { message: expect.stringMatching(/is a copy.*empty directory/) as string }

const snapshotOf = ({ cluster, simulation }: Disaster, index: number): SortedMap =>
  simulation.disk(cluster.addressOf(index), 'data').content

function boot(disaster: Disaster, index: number, snapshot: SortedMap): StoreNode {
  const { cluster, simulation } = disaster
  const disk = simulation.disk(cluster.addressOf(index), 'data')
  for (const [key] of disk.content.entries(undefined, false)) disk.corrupt(key, undefined)
  for (const [key, value] of snapshot.entries(undefined, false)) disk.corrupt(key, value)
  return disaster.startUnobserved(index, { seeds: [0, 1, 2].map(seed => cluster.addressOf(seed)) })
}

/** Writes every key four times per second. Every write must succeed. */
async function writeFor(disaster: Disaster, seconds: number): Promise<void> {
  for (let round = 0; round < 4 * seconds; round++) {
    await disaster.writeAll()
    await disaster.simulation.runFor(250)
  }
}

const epochs = ({ cluster }: Disaster): number[] => [...cluster.nodes.values()].map(node => node.status().epoch)

describe.each([
  { age: 'old', reach: 'can' },
  { age: 'old', reach: 'cannot' },
  { age: 'current', reach: 'can' },
  { age: 'current', reach: 'cannot' }
])('$age clones that $reach reach their originals', ({ age, reach }) => {
  test.each([1, 2, 3])('cause no view change and no failed operation: %i of 3', async count => {
    const disaster = await Disaster.form(count, 3)
    const { cluster, simulation } = disaster
    const snapshots = Array.from({ length: count }, (_, index) => snapshotOf(disaster, index))
    if (age === 'old') await writeFor(disaster, 1)
    const before = epochs(disaster)
    snapshots.forEach((snapshot, index) => {
      if (reach === 'cannot')
        simulation.network.faults.partition([cluster.addressOf(index)], [cluster.addressOf(10 + index)])
      boot(disaster, 10 + index, snapshot)
    })
    await simulation.runFor(1000)
    await writeFor(disaster, 2)
    await simulation.runFor(12_000)
    for (const index of snapshots.keys()) expect(disaster.stopped.get(10 + index)).toMatchObject(IS_A_COPY)
    expect(epochs(disaster)).toEqual(before)
    expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))
  })
})

describe.each([
  { where: 'its address', index: 0 },
  { where: 'a new address', index: 10 }
])('an old copy at $where whose original is gone', ({ index }) => {
  async function lose(size: number, durability: 'sync' | 'os' = 'sync'): Promise<[Disaster, SortedMap]> {
    const disaster = await Disaster.form(1, size, size, 3, durability)
    const snapshot = snapshotOf(disaster, 0)
    await writeFor(disaster, 3)
    disaster.crash(0)
    await disaster.until('it is removed', () => disaster.nodes.get(1)!.status().members === size - 1)
    await disaster.simulation.runFor(2000)
    return [disaster, snapshot]
  }

  async function expectRefused(disaster: Disaster, snapshot: SortedMap): Promise<void> {
    const before = epochs(disaster)
    boot(disaster, index, snapshot)
    await disaster.simulation.runFor(20_000)
    expect(disaster.stopped.get(index)).toMatchObject({ code: 'STORE_ROLLED_BACK', ...IS_A_COPY })
    expect(epochs(disaster)).toEqual(before)
  }

  test.each(['sync', 'os'] as const)('is not admitted, with durability %s', async durability => {
    await expectRefused(...(await lose(4, durability)))
  })

  test('does not vote as an absent voter', async () => {
    const [disaster, snapshot] = await lose(3)
    disaster.crash(2)
    await expectRefused(disaster, snapshot)
  })

  test('does not vote with a restarted node', async () => {
    const [disaster, snapshot] = await lose(3)
    for (const other of [1, 2]) disaster.crash(other)
    disaster.start(1)
    await expectRefused(disaster, snapshot)
  })
})

test('only one of two processes of an absent voter votes', async () => {
  const disaster = await Disaster.form(2, 3)
  const { cluster, simulation } = disaster
  disaster.crash(0)
  const snapshot = snapshotOf(disaster, 0)
  await disaster.until('it is removed', () => disaster.nodes.get(1)!.status().members === 2)
  disaster.crash(2)
  simulation.network.faults.partition([cluster.addressOf(0)], [cluster.addressOf(10)])
  const original = disaster.start(0)
  await simulation.runFor(1000)
  // The second start has the higher incarnation.
  boot(disaster, 10, snapshot)
  await simulation.runFor(200)
  disaster.crash(10)
  disaster.startUnobserved(10)
  await disaster.until('the original is a member', () => original.status().membership === 'member')
  expect(disaster.stopped.get(10)).toMatchObject(IS_A_COPY)
})
