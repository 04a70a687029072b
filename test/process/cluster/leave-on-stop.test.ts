/** Tests `coterie start --leave-on-stop` on a cluster of processes: signals, events and exit codes. */
import { expect, test } from 'vitest'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { POSIX } from '../../platform.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { load, missing } from '../harness/traffic.ts'

const CLEAN = { code: 0, signal: null }

test.runIf(POSIX)('a stopped node leaves, but the last two close and return with every key', async () => {
  const cluster = await formCluster({ nodes: 3, partitions: 8, args: ['--leave-on-stop'] })
  const client = await connected(cluster.addresses)
  await load(client)
  cluster.node(2).signal('SIGINT')
  await cluster.node(2).event('left')
  expect(await cluster.node(2).exit()).toEqual(CLEAN)

  for (const index of [0, 1]) cluster.node(index).signal('SIGTERM')
  for (const index of [0, 1]) {
    expect(await cluster.node(index).event('closed')).toMatchObject({ reason: 'all members are stopping' })
    expect(await cluster.node(index).exit()).toEqual(CLEAN)
  }
  for (const index of [0, 1]) cluster.restart(index)
  for (const index of [0, 1]) await cluster.node(index).event('ready')
  expect(await missing(client)).toEqual([])
})

test.runIf(POSIX)('a second signal closes a node that is waiting to leave', async () => {
  const cluster = await formCluster({ nodes: 4, partitions: 8, args: ['--leave-on-stop'], waitsForMissingNodes: true })
  const client = await connected(cluster.addresses)
  await cluster.settled(client)
  await cluster.node(3).kill()
  cluster.node(0).signal('SIGTERM')
  // The drain begins after the time in which another signal would count as a duplicate.
  const state = async (): Promise<unknown> => (await cluster.statuses(client, [0]))[0]!.leaving?.state
  await expect.poll(state, { timeout: WAIT_TIMEOUT_MS }).toBe('draining')
  cluster.node(0).signal('SIGTERM')
  expect(await cluster.node(0).event('closed')).toMatchObject({ reason: 'it was closed before it could leave' })
  expect(await cluster.node(0).exit()).toEqual(CLEAN)
})
