/**
 * Two clusters on one machine with mixed-up addresses. No node joins the wrong cluster or binds its directory to it,
 * and no client reads from or writes to it.
 *
 * Mutations caught: a client trusts whichever node is at an address; a failed first start binds the directory to its
 * cluster name; wrong seeds are ignored in favour of remembered members; a foreign node at a remembered address aborts
 * a start.
 */
import { afterEach, beforeEach, expect, test } from 'vitest'
import { type Client, connect, type CoterieNode } from '../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { freeAddress } from '../real-io.ts'
import { failure, Nodes } from './nodes.ts'

let nodes: Nodes

beforeEach(async () => {
  nodes = await Nodes.create()
})
afterEach(async () => {
  await nodes.close()
})

const SMALL = { partitions: 8 }

/** Starts a cluster of three, and a second cluster with a different name. */
async function two(): Promise<{ ours: CoterieNode[]; other: CoterieNode }> {
  const first = await nodes.found({ clusterName: 'ours', expect: 3, replicas: 3, ...SMALL })
  const others = await Promise.all([1, 2].map(() => nodes.start({ clusterName: 'ours', seeds: [first.address] })))
  return { ours: [first, ...others], other: await nodes.found({ clusterName: 'other', ...SMALL }) }
}

test('a client stays with its cluster when a node of another cluster takes over a known address', async () => {
  const { ours, other } = await two()
  const client = ({ address }: CoterieNode): Promise<Client> => connect([address], { deadlineMs: WAIT_TIMEOUT_MS })
  const [mine, theirs] = await Promise.all([client(ours[0]!), client(other)])
  try {
    const keys = Array.from({ length: 40 }, (_, index) => `key ${index}`)
    await Promise.all(keys.flatMap(key => [mine.put(key, 'ours'), theirs.put(key, 'theirs')]))
    const { address } = ours[0]!
    await ours[0]!.close()
    await nodes.start({ clusterName: 'other', listen: address, seeds: [other.address] })
    // The client was idle throughout and has not noticed.
    expect(new Set(await Promise.all(keys.map(key => mine.get(key))))).toEqual(new Set(['ours']))
    await Promise.all(keys.slice(0, 10).map(key => mine.put(key, 'changed')))
    await Promise.all(keys.slice(10, 20).map(key => mine.del(key)))
    expect(await mine.values().all()).toHaveLength(30)
    expect(new Set(await theirs.getMany(keys))).toEqual(new Set(['theirs']))
    expect(await failure(mine.nodeStatus(address))).toMatchObject({ code: 'STORE_WRONG_CLUSTER' })
  } finally {
    await Promise.all([mine.close(), theirs.close()])
  }
})

test('seeds from two clusters are refused, and the error names both', async () => {
  const [one, two] = [await nodes.found({ clusterName: 'one' }), await nodes.found({ clusterName: 'two' })]
  for (const seeds of [
    [one.address, two.address],
    [two.address, one.address, await freeAddress()]
  ]) {
    const error = await failure(connect(seeds, { deadlineMs: WAIT_TIMEOUT_MS }))
    expect(error).toMatchObject({ code: 'STORE_WRONG_CLUSTER' })
    for (const part of [`${one.address} to 'one'`, `${two.address} to 'two'`]) expect(error.message).toContain(part)
  }
})

test('a failed first start leaves the directory usable with any name, seeds or start mode', async () => {
  const one = await nodes.found({ clusterName: 'one', ...SMALL })
  const directory = nodes.directory()
  const refused = await failure(nodes.start({ directory, clusterName: 'oen', seeds: [one.address] }))
  expect(refused).toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
  expect(refused.message).toMatch(/'oen'.*'one'/)
  const taken = await failure(nodes.found({ directory, clusterName: 'two', listen: one.address }))
  expect(taken).toMatchObject({ code: 'TRANSPORT_ADDRESS_IN_USE' })
  const late = await failure(
    nodes.start({ directory, clusterName: 'three', seeds: [await freeAddress()], membership: { joinTimeoutMs: 300 } })
  )
  expect(late).toMatchObject({ code: 'MEMBERSHIP_JOIN_TIMEOUT' })
  const node = await nodes.start({ directory, clusterName: 'one', seeds: [one.address] })
  expect(node.status()).toMatchObject({ members: 2, clusterId: one.status().clusterId })
})

test("a directory is refused with another cluster's seed even if its peers are running, and the error names both", async () => {
  const { ours, other } = await two()
  const directory = nodes.directory()
  const node = await nodes.start({ directory, clusterName: 'ours', seeds: [ours[0]!.address] })
  const { clusterId } = node.status()
  await node.close()
  const error = await failure(nodes.start({ directory, clusterName: 'ours', seeds: [other.address] }))
  expect(error).toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
  for (const part of [`'ours' (id ${clusterId})`, `'other' (id ${other.status().clusterId})`, other.address])
    expect(error.message).toContain(part)
  // The directory is unharmed, and one correct seed is enough.
  const back = await nodes.start({ directory, clusterName: 'ours', seeds: [other.address, ours[1]!.address] })
  expect(back.status().clusterId).toBe(clusterId)
})

test("a node rejoins through its seed although a foreign node has a remembered member's address", async () => {
  const first = await nodes.found({ clusterName: 'ours', ...SMALL })
  const directories = [nodes.directory(), nodes.directory()]
  const [second, third] = await Promise.all(
    directories.map(directory => nodes.start({ directory, clusterName: 'ours', seeds: [first.address] }))
  )
  const other = await nodes.found({ clusterName: 'other', ...SMALL })
  const { address } = second!
  await third!.close()
  await second!.leave({ drain: false })
  await nodes.start({ clusterName: 'other', listen: address, seeds: [other.address] })
  const back = await nodes.start({ directory: directories[1]!, clusterName: 'ours', seeds: [first.address] })
  expect(back.status().clusterId).toBe(first.status().clusterId)
})
