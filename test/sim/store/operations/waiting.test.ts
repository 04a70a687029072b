/**
 * A node that is waiting for others logs which nodes it needs, soon at first and then rarely. A stalled start must not
 * be silent.
 *
 * Mutations caught: no notice at all; a notice for every join attempt; the notice names members that are already
 * present.
 */
import { expect, test } from 'vitest'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

const waitingLines = ({ simulation }: StoreCluster): string[] => simulation.log.filter(line => line.includes('waiting'))

test('a bootstrapping node reports how many members are missing, and which seed to start them with', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 3, partitions: 8, traceLines: Infinity })
  cluster.start(0, { found: true, expect: 3, partitions: 8, seeds: [] })
  await cluster.simulation.runFor(60_000)
  const lines = waitingLines(cluster)
  // After 3, 13 and 33 seconds.
  expect(lines).toHaveLength(3)
  for (const line of lines)
    expect(line).toContain(`waiting for 2 of 3 members: start them with the seed ${addressOf(0)}`)

  for (const index of [1, 2]) cluster.start(index, { seeds: [addressOf(0)] })
  await cluster.simulation.settle(Promise.all([1, 2].map(index => cluster.starts.get(index)!)))
  await cluster.simulation.runFor(120_000)
  expect(waitingLines(cluster)).toHaveLength(3)
})

test('a node that restarts alone names the members that it is waiting for', async () => {
  const cluster = await StoreCluster.formed({ seed: 2, size: 3, partitions: 8, traceLines: Infinity })
  for (const index of [0, 1, 2]) cluster.crash(index, true)
  cluster.start(0)
  await cluster.simulation.runFor(30_000)
  const lines = waitingLines(cluster)
  expect(lines).toHaveLength(2)
  for (const line of lines) {
    expect(line).toContain('waiting for 2 of 3 members: ')
    expect(line).toContain(addressOf(1))
    expect(line).toContain(addressOf(2))
    expect(line.slice(line.indexOf('waiting'))).not.toContain(addressOf(0))
  }
})

test('a node names the seeds that do not respond', async () => {
  const cluster = new StoreCluster({ seed: 3, size: 3, partitions: 8, traceLines: Infinity })
  cluster.start(1, { seeds: [addressOf(0)] })
  await cluster.simulation.runFor(5000)
  const lines = waitingLines(cluster)
  expect(lines).toHaveLength(1)
  expect(lines[0]).toContain(`no seed responded (asked ${addressOf(0)}`)
})

test('new nodes that only wait for each other name the option that would create a cluster', async () => {
  const cluster = new StoreCluster({ seed: 4, size: 3, partitions: 8, traceLines: Infinity })
  for (const index of [1, 2]) cluster.start(index, { seeds: [1, 2].map(addressOf) })
  await cluster.simulation.runFor(5000)
  expect(waitingLines(cluster)).toEqual(Array(2).fill(expect.stringContaining('set the option expect')))
})

test('a joiner does not suggest a new cluster while the old one is restarting', async () => {
  const cluster = await StoreCluster.formed({ seed: 5, size: 3, partitions: 8, traceLines: Infinity })
  for (const index of [0, 1, 2]) cluster.crash(index, true)
  for (const index of [3, 4]) cluster.start(index, { seeds: [0, 3, 4].map(addressOf) })
  await cluster.simulation.runFor(2000)
  cluster.start(0)
  await cluster.simulation.runFor(20_000)
  for (const index of [3, 4]) expect(cluster.nodes.get(index)!.status().waitsFor).toContain('are waiting to rejoin')
})

test('a bootstrapping node reports the joiners that it holds until the cluster has formed', async () => {
  const cluster = new StoreCluster({ seed: 6, size: 4, partitions: 8 })
  cluster.start(0, { found: true, expect: 4, partitions: 8, seeds: [] })
  for (const index of [1, 2]) cluster.start(index, { seeds: [addressOf(0)] })
  await cluster.simulation.runFor(3000)
  expect(cluster.nodes.get(0)!.status()).toMatchObject({ members: 1, heldJoiners: 2 })
  cluster.start(3, { seeds: [addressOf(0)] })
  await cluster.simulation.settle(cluster.starts.get(3)!)
  expect(cluster.nodes.get(0)!.status()).not.toHaveProperty('heldJoiners')
})
