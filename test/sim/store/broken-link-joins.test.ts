/** Store nodes that restart beside a broken link (rules M6, M20 and M22). */
import { expect, test } from 'vitest'
import { Disaster, KEYS } from './disaster.ts'

const sever = (
  { cluster, simulation }: Pick<Disaster, 'cluster' | 'simulation'>,
  one: number,
  others: number[]
): void =>
  simulation.network.faults.partition(
    [cluster.addressOf(one)],
    others.map(other => cluster.addressOf(other))
  )

test('a node restarts beside a broken link, and keeps its data', async () => {
  const disaster = await Disaster.form(1, 4)
  sever(disaster, 0, [1])
  disaster.crash(0)
  const node = disaster.start(0)
  await disaster.until('it has rejoined', () => node.status().state === 'ready', 10_000)
  expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))
})

test('a rolled-back directory is refused by the only member that can tell, although it cannot reach it', async () => {
  const disaster = await Disaster.form(1, 4)
  const { cluster, simulation } = disaster
  const disk = simulation.disk(cluster.addressOf(0), 'data')
  const snapshot = disk.content
  // Only node 1 learns of the writes that the snapshot lacks.
  sever(disaster, 0, [2, 3])
  const writes = disaster.write()
  await simulation.runFor(1000)
  disaster.crash(0)
  simulation.network.faults.heal()
  await simulation.settle(writes)
  await disaster.until('it is removed', () => disaster.nodes.get(1)!.status().members === 3)
  for (const [key] of disk.content.entries(undefined, false)) disk.corrupt(key, undefined)
  for (const [key, value] of snapshot.entries(undefined, false)) disk.corrupt(key, value)
  const { epoch } = disaster.nodes.get(1)!.status()
  sever(disaster, 0, [1])
  disaster.startUnobserved(0, { seeds: [cluster.addressOf(2)] })
  await simulation.runFor(10_000)
  expect(disaster.stopped.get(0)).toMatchObject({
    code: 'STORE_ROLLED_BACK',
    message: expect.stringContaining(`the node at ${cluster.addressOf(1)} reports`) as string
  })
  expect(disaster.nodes.get(1)!.status().epoch).toBe(epoch)
})
