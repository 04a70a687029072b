/** Data directories that are rolled back to file-system snapshots: detection (rule S15) and recovery (rule S14). */
import { expect, test } from 'vitest'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { takeClusterSnapshot } from '../../../../store/client/snapshot/backup-snapshot.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import type { SortedMap } from '../../../../store/testing/world/sorted-map.ts'
import { seedsToRun } from '../../../effort.ts'
import { Disaster, KEYS } from '../scenarios/disaster.ts'

const ROLLED_BACK = { code: 'STORE_ROLLED_BACK' }

const diskOf = ({ cluster, simulation }: Disaster, index: number) => simulation.disk(cluster.addressOf(index), 'data')

/** Stops a node if it is running, and replaces the content of its disk. */
function rollBack(disaster: Disaster, index: number, snapshot: SortedMap): void {
  if (disaster.nodes.has(index)) disaster.crash(index)
  const disk = diskOf(disaster, index)
  for (const [key] of disk.content.entries(undefined, false)) disk.corrupt(key, undefined)
  for (const [key, value] of snapshot.entries(undefined, false)) disk.corrupt(key, value)
}

/** Takes a snapshot of each node, a second apart and under writes. Then writes some more. */
async function takeSnapshots(disaster: Disaster, order: readonly number[]): Promise<SortedMap[]> {
  const snapshots: SortedMap[] = []
  const writeForOneSecond = async (): Promise<void> => {
    for (let round = 0; round < 4; round++) {
      await disaster.writeAll()
      await disaster.simulation.runFor(250)
    }
  }
  for (const index of order) {
    snapshots[index] = diskOf(disaster, index).content
    await writeForOneSecond()
  }
  return snapshots
}

async function recover(disaster: Disaster, snapshots: readonly SortedMap[]): Promise<void> {
  const { simulation } = disaster
  snapshots.forEach((snapshot, index) => {
    rollBack(disaster, index, snapshot)
  })
  for (const index of snapshots.keys()) disaster.startUnobserved(index, { restored: true })
  await simulation.runFor(15_000)
  for (const node of disaster.nodes.values()) expect(node.status().state).toBe('joining')
  expect(await disaster.recommendation(0)).toMatchObject({ isRestored: true, stores: [] })
  await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
}

test('a node that was rolled back among current nodes stops, and refuses to start again', async () => {
  const disaster = await Disaster.form(1, 3)
  const [snapshot] = await takeSnapshots(disaster, [0])
  rollBack(disaster, 0, snapshot!)
  for (const finding of [/the node at \S+ reports/, /an earlier start found/]) {
    disaster.startUnobserved(0)
    await disaster.until('it has stopped', () => disaster.stopped.has(0))
    expect(disaster.stopped.get(0)).toMatchObject({
      ...ROLLED_BACK,
      message: expect.stringMatching(finding) as unknown
    })
    await disaster.simulation.runFor(100)
    disaster.crash(0)
  }
  expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))
})

test('nodes that were rolled back to different moments do not serve', async () => {
  const disaster = await Disaster.form(2, 3)
  const snapshots = await takeSnapshots(disaster, [0, 1, 2])
  for (const index of [0, 1, 2]) rollBack(disaster, index, snapshots[index]!)
  for (const index of [0, 1, 2]) disaster.startUnobserved(index)
  await disaster.until('the earlier snapshots are refused', () => disaster.stopped.size === 2)
  for (const index of [0, 1]) expect(disaster.stopped.get(index)).toMatchObject(ROLLED_BACK)
  expect(await disaster.simulation.settle(disaster.write())).toHaveLength(KEYS.length)

  // The refusal does not stand in the way of the safe procedure.
  await recover(
    disaster,
    [0, 1, 2].map(index => diskOf(disaster, index).content)
  )
  await disaster.writeAll()
})

test('a client reports once that nodes were rolled back to the same moment', async () => {
  const disaster = await Disaster.form(3, 3)
  const { client, simulation } = disaster
  const snapshots = [0, 1, 2].map(index => diskOf(disaster, index).content)
  await takeSnapshots(disaster, [0])
  for (const index of [0, 1, 2]) rollBack(disaster, index, snapshots[index]!)
  for (const index of [0, 1, 2]) disaster.startUnobserved(index)
  await simulation.runFor(5000)
  expect(disaster.stopped.size).toBe(0)
  await expect(simulation.settle(client.get(KEYS[0]!))).rejects.toMatchObject({ ...ROLLED_BACK, definite: true })
  expect(await simulation.settle(client.get(KEYS[0]!))).toBe('1')
  const results = await simulation.settle(Promise.allSettled(KEYS.map(key => client.put(key, 'new'))))
  expect(results).toContainEqual({
    status: 'rejected',
    reason: expect.objectContaining({ ...ROLLED_BACK, definite: false }) as unknown
  })
})

test('an incremental backup is not misled by log indexes that are used again after a rollback', async () => {
  const disaster = await Disaster.form(3, 3)
  const { cluster, simulation } = disaster
  const snapshots = [0, 1, 2].map(index => diskOf(disaster, index).content)
  const positionsAfter = async (value: string): Promise<readonly string[]> => {
    for (const index of [0, 1, 2]) rollBack(disaster, index, snapshots[index]!)
    for (const index of [0, 1, 2]) disaster.startUnobserved(index)
    await simulation.runFor(5000)
    const client = cluster.client()
    await simulation.settle(Promise.all(KEYS.map(key => client.put(key, value))))
    const { positions } = await simulation.settle(
      takeClusterSnapshot(client[INTERNALS]().runner, { deadlineMs: 10_000 })
    )
    await simulation.settle(client.close())
    return positions
  }
  const [first, second] = [await positionsAfter('one history'), await positionsAfter('another')]
  expect(second.filter((position, partition) => position === first[partition])).toEqual([])
})

for (const seed of seedsToRun(2)) {
  test(`a recovery from snapshots raises all versions, also when it is repeated: seed ${seed}`, async () => {
    const size = 3 + 2 * (seed % 2)
    const disaster = await Disaster.form(seed, size)
    const { simulation } = disaster
    const order = simulation.random.shuffle([...disaster.nodes.keys()])
    const snapshots = await takeSnapshots(disaster, order.slice(0, 2))
    // The later snapshots know a later configuration, and a higher incarnation than the first snapshot has.
    for (let restarts = 0; restarts < 2; restarts++) {
      disaster.crash(order[0]!)
      disaster.start(order[0]!)
      await disaster.cluster.rest()
    }
    const { round } = disaster
    Object.assign(snapshots, await takeSnapshots(disaster, order.slice(2)))

    let epoch = disaster.nodes.get(0)!.status().epoch
    for (let restores = 0; restores < 2; restores++) {
      await recover(disaster, snapshots)
      // Every partition has a replica on a node with one of the later snapshots.
      for (const restored of await disaster.rounds()) expect(restored).toBeGreaterThanOrEqual(round)
      // The fencing tokens of services come from the epoch.
      expect(disaster.nodes.get(0)!.membership.configuration.recovery!.epoch).toBeGreaterThan(epoch)
      await disaster.writeAll()
      await disaster.until('the replicas are rebuilt', () =>
        [...disaster.nodes.values()].every(node => node.status().partitions.busy === 0)
      )
      disaster.crash(order[0]!)
      const node = disaster.startUnobserved(order[0]!)
      await disaster.until('it has rejoined', () => node.status().state === 'ready')
      await disaster.writeAll()
      expect([...disaster.stopped]).toEqual([])
      ;({ epoch } = node.status())
    }
  })
}

test('a node that is started as restored in a running cluster is not forced into it', async () => {
  const disaster = await Disaster.form(4, 3)
  disaster.crash(2)
  const node = disaster.startUnobserved(2, { restored: true })
  await disaster.simulation.runFor(10_000)
  expect(await disaster.recommendation(2)).toBeUndefined()
  await expect(disaster.plan({ nodes: [node.address], isRestored: true })).rejects.toThrow(/empty directory/)
  await disaster.writeAll()
})

/** Stops all nodes, and starts the given ones on the snapshots with `restored`. */
async function hold(disaster: Disaster, snapshots: readonly SortedMap[], indexes: readonly number[]): Promise<void> {
  for (const index of [...disaster.nodes.keys()]) disaster.crash(index)
  for (const index of indexes) {
    rollBack(disaster, index, snapshots[index]!)
    disaster.startUnobserved(index, { restored: true })
  }
  await disaster.simulation.runFor(2000)
}

test('a node that is lost before it learns of a recovery can be given up afterwards', async () => {
  const disaster = await Disaster.form(5, 3)
  const { cluster, simulation } = disaster
  const snapshots = [0, 1, 2].map(index => diskOf(disaster, index).content)
  await hold(disaster, snapshots, [0, 1, 2])
  const plan = await disaster.followAdvice(0)
  const [lost, { storeId }] = [...disaster.nodes].find(
    ([, node]) => node.address !== plan.node && plan.partitions.some(({ survivor }) => survivor === node.storeId)
  )!
  const survivor = (lost + 1) % 3
  disaster.crash(lost)
  await simulation.settle(disaster.apply(plan))
  await disaster.until('it is removed', () => disaster.nodes.get(survivor)!.status().members === 2)

  const again = await disaster.plan({ nodes: [cluster.addressOf(survivor)], stores: [storeId] })
  expect(again.partitions.map(({ partition }) => partition)).toEqual(
    plan.partitions.filter(chosen => chosen.survivor === storeId).map(({ partition }) => partition)
  )
  expect(await disaster.recommendation(survivor)).toMatchObject({ stores: [storeId], isRestored: false })
  await simulation.settle(disaster.apply(again))
  expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))
  await disaster.writeAll()
})

test('a second recovery from the snapshots gets a later epoch, although the first gave up on a node', async () => {
  const disaster = await Disaster.form(6, 3)
  const snapshots = [0, 1, 2].map(index => diskOf(disaster, index).content)
  let epoch = 0
  for (const indexes of [
    [0, 1],
    [0, 1, 2]
  ]) {
    await hold(disaster, snapshots, indexes)
    const plan = await disaster.followAdvice(0)
    expect(plan.order.recovery!.epoch).toBeGreaterThan(epoch)
    await disaster.simulation.settle(disaster.apply(plan))
    await disaster.simulation.runFor(2000)
    ;({ epoch } = disaster.nodes.get(0)!.status())
  }
})

test('one restored node causes no recovery while a majority is restarting normally', async () => {
  const disaster = await Disaster.form(7, 3)
  for (const index of [0, 1, 2]) disaster.crash(index)
  for (const index of [0, 1]) disaster.start(index)
  disaster.startUnobserved(2, { restored: true })
  await disaster.simulation.runFor(1000)
  expect(await disaster.recommendation(0)).toBeUndefined()
  const surveys = [...disaster.nodes.values()].map(node => node.survey())
  expect(() => planForce(surveys, [])).toThrow(/a majority of the voters is running/)
})
