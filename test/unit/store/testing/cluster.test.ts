/**
 * Tests the clusters that `coterie/testing` offers to users: the in-memory cluster and the simulated world.
 *
 * The tests catch the following mutations: a restarted node loses its data; two runs of one seed differ; an error
 * thrown in a world is swallowed; virtual time does not advance.
 */
import { describe, expect, test } from 'vitest'
import { startCounters } from '../../../../examples/counters/counters.ts'
import { choosingPlacement } from '../../../../ring/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { createTestWorld, startTestCluster, type TestWorld } from '../../../../store/testing/index.ts'
import { ifExtended } from '../../../extended.ts'

test('starts an in-memory node and a client with one call', async () => {
  await using cluster = await startTestCluster()
  await cluster.db.put('key', 'value')
  expect(await cluster.db.get('key')).toBe('value')
  expect(cluster.nodes).toHaveLength(1)
})

test('supports several nodes, clients with different encodings, and services', async () => {
  const cluster = await startTestCluster<string, { readonly a: number }>({
    nodes: 3,
    partitions: 8,
    client: { valueEncoding: 'json' }
  })
  await cluster.db.put('key', { a: 1 })
  const more = await cluster.connect()
  expect(await more.get('key')).toBe('{"a":1}')
  const services = await Promise.all(cluster.nodes.map(node => startCounters(node, more)))
  expect(await services[2]!.call('visits', { add: 2 })).toBe(2)
  await Promise.all(services.map(service => service.close()))
  await cluster.nodes.pop()!.close()
  await cluster.startNode()
  expect(await cluster.db.get('key')).toEqual({ a: 1 })
  await cluster.close()
  await cluster.close()
})

test("stops a node's services immediately when the node is killed", async () => {
  await using cluster = await startTestCluster()
  const node = cluster.nodes[0]!
  const service = await startCounters(node, cluster.db)
  await service.call('visits', { add: 1 })
  const killed = node.kill()
  expect(service.owns('visits')).toBe(false)
  await killed
})

test('names the invalid option in the error', async () => {
  await expect(startTestCluster({ nodes: 0 })).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  await expect(startTestCluster({ node: 1 } as object)).rejects.toThrow(/node/)
  expect(() => createTestWorld(1.5)).toThrow(/seed/)
})

/** Runs a service through a crash, a power failure and a partition, and returns the counts that it read. */
async function life(world: TestWorld): Promise<number[]> {
  const names = ['a', 'b', 'c']
  const nodes = await world.startCluster(names, { partitions: 4 })
  const db = await world.connect()
  const counters = await Promise.all(nodes.map(node => startCounters(node, db)))
  const read = async (): Promise<number> => {
    for (;;) {
      try {
        return await counters[0]!.call('visits', { add: 0 })
      } catch {
        // The owner failed during the call.
        await world.sleep(100)
      }
    }
  }
  // Calls are never retried automatically. After a failure, the count shows whether the call took effect.
  while ((await counters[0]!.call('visits', { add: 5 }).catch(read)) === 0);
  world.crash('b')
  const seen = [await read()]
  await startCounters(await world.startNode('b'), db)
  world.crash('c', { power: true })
  await startCounters(await world.startNode('c'), db)
  world.partition(['b'], ['a', 'c'])
  seen.push(await read())
  world.heal()
  return seen
}

test("runs a user's service in a world, reproducibly for a given seed", async () => {
  const digests: string[] = []
  for (const seed of [1, 1, 2]) {
    const world = createTestWorld(seed, { network: { lossProbability: 0.01 } })
    expect(await world.run(() => life(world))).toEqual([5, 5])
    digests.push(world.digest)
  }
  expect(digests[0]).toBe(digests[1])
  expect(digests[0]).not.toBe(digests[2])
})

test.each(seedsToRun(ifExtended(50, 5), 3))(
  "keeps a service's acknowledged state through faults (seed %i)",
  async seed => {
    const world = createTestWorld(seed, { network: { lossProbability: 0.01 } })
    expect(await world.run(() => life(world))).toEqual([5, 5])
  }
)

test('injects the requested faults, and fails the run on errors', async () => {
  const world = createTestWorld(3)
  const placement = choosingPlacement({ name: 'usual', choose: () => undefined })
  await world.run(async () => {
    const node = await world.startNode('a', {}, { placement })
    expect(node.status().state).toBe('ready')
    const db = await world.connect({ deadlineMs: 1000 })
    await db.put('key', 'value')
    const before = world.now
    world.pause('a')
    await expect(db.get('key')).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
    // Virtual time has fractions, whose difference is subject to rounding.
    expect(world.now - before).toBeGreaterThan(1000 - 1e-6)
    world.resume('a')
    expect(await db.get('key')).toBe('value')
    world.disturb({ latencyMs: 100 }, 'a', 'client-1')
    const slow = world.now
    await db.get('key')
    expect(world.now - slow).toBeGreaterThan(100)
    world.disturb({ latencyMs: 0.5 }, 'a', 'client-1')
    world.disturb({ latencyMs: 200 }, undefined, 'a')
    const slower = world.now
    await db.get('key')
    expect(world.now - slower).toBeGreaterThan(200)
    world.heal()
    await expect(world.startNode('a')).rejects.toThrow(/already running/)
  })
  await expect(world.run(() => Promise.reject(new Error('mine')))).rejects.toThrow('mine')
  await expect(world.run(() => new Promise(() => {}), 5000)).rejects.toThrow(/not settled[^]*createTestWorld\(3\)/)
  world.always(() => {
    if (world.now > 20_000) throw new Error('too late')
  })
  await expect(world.run(() => world.sleep(60_000))).rejects.toThrow(/too late/)
})

describe('a world starts a node again', () => {
  test('after close(), as in a rolling deploy, and ignores the kill() of its predecessor', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const names = ['a', 'b', 'c']
      const nodes = await world.startCluster(names, { partitions: 4 })
      const db = await world.connect()
      for (const [index, name] of names.entries()) {
        await db.put(name, 'before')
        // The start also waits for a close that is still in progress.
        const closed = nodes[index]!.close()
        if (index > 0) await closed
        const node = await world.startNode(name)
        await nodes[index]!.kill()
        await node.waitFor('healthy')
        expect(node.storeId).toBe(nodes[index]!.storeId)
        await expect(world.startNode(name)).rejects.toThrow(/already running/)
      }
      expect(await db.getMany(names)).toEqual(['before', 'before', 'before'])
    })
  })

  test.each([[['a']], [['a', 'b', 'c']]])('after all of %j were closed', async names => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const nodes = await world.startCluster(names)
      const db = await world.connect()
      await db.put('key', 'value')
      await Promise.all(nodes.map(node => node.close()))
      await Promise.all(names.map(name => world.startNode(name)))
      expect(await db.get('key')).toBe('value')
    })
  })

  test('after it has left, and after a start that failed', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      await world.startNode('a', { partitions: 4, replicas: 1 })
      await expect(world.startNode('b', { clusterName: 'other' })).rejects.toMatchObject({
        code: 'MEMBERSHIP_JOIN_REFUSED'
      })
      await (await world.startNode('b', { directory: 'second' })).leave()
      const node = await world.startNode('b', { directory: 'third' })
      expect(node.status().state).toBe('ready')
    })
  })
})
