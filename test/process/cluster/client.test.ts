/** Tests the client against real processes that crash or change address. The simulator covers the many variations. */
import { expect, test } from 'vitest'
import { connect } from '../../../store/client/connect.ts'
import { extendedTest } from '../../extended.ts'
import { freeAddress } from '../../real-io.ts'
import { connected, formCluster } from '../harness/cluster.ts'

test('with two of three nodes killed, a put names the missing stores and a watch survives', async () => {
  const cluster = await formCluster({ nodes: 3 })
  const client = await connected(cluster.addresses)
  await client.put('k', 'before')
  const watcher = await client.watch('k', { deadlineMs: 5000 }).ready()
  const event = watcher.next()
  const dead = await Promise.all(
    [0, 1].map(async index => ((await client.nodeStatus(cluster.address(index))) as { storeId: string }).storeId)
  )
  await Promise.all([0, 1].map(index => cluster.node(index).kill()))
  const error = await client.put('k', 'meanwhile', { deadlineMs: 6000 }).catch((cause: unknown) => cause)
  expect(error).toMatchObject({ name: 'StoreError', code: 'PARTITION_UNAVAILABLE' })
  expect([...(error as { waitingFor: string[] }).waitingFor].sort()).toEqual([...dead].sort())
  for (const index of [0, 1]) cluster.restart(index)
  await client.put('k', 'after', { deadlineMs: 60_000 })
  // The failed write may have taken effect.
  expect(['meanwhile', 'after']).toContain((await event).value?.value)
  await watcher.return()
})

extendedTest('an idle client follows nodes that change their addresses one at a time', async () => {
  const cluster = await formCluster({ nodes: 3 })
  const client = await connected(cluster.addresses)
  await client.put('k', 'v')
  const former = [...cluster.addresses]
  for (const index of former.keys()) {
    await cluster.node(index).kill()
    cluster.move(index, await freeAddress(), [])
    await cluster.joined(index)
    // Use a second client to wait, so that the first stays idle.
    const observer = await connect([cluster.address(index)])
    await cluster.settled(observer)
    await observer.close()
  }
  expect(cluster.addresses.filter(address => former.includes(address))).toEqual([])
  expect(await client.get('k', { deadlineMs: 10_000 })).toBe('v')
})
