/** Rule E6, against a model: exactly the clients that were not paused keep their keys, and the others are told. */
import { expect, test } from 'vitest'
import type { Client } from '../../../../../../store/index.ts'
import { createTestWorld } from '../../../../../../store/testing/index.ts'
import { range } from '../../../client/queue/world.ts'

const NODES = ['a', 'b', 'c']

test.each([1, 2])('heartbeats share entries, and each session keeps its own fate, seed %i', async seed => {
  const world = createTestWorld(seed)
  await world.run(async () => {
    const nodes = await world.startCluster(NODES, { partitions: 1 })
    const db = await world.connect()
    const [clients, told] = [new Map<string, Client>(), [] as string[]]
    for (const key of range(50).map(String).sort()) {
      const client = await world.connect()
      client.on('ephemeralLost', () => told.push(key))
      await client.put(key, '', { ephemeral: true })
      clients.set(key, client)
      await world.sleep(60 * world.random())
    }
    const before = await db.delEntry('probe')
    await world.sleep(4000)
    expect((await db.delEntry('probe')) - before).toBeLessThan(50)

    const paused = [...clients.keys()].filter(() => world.random() < 0.3)
    for (const key of paused) world.pause(clients.get(key)!)
    await world.sleep(8000 * world.random())
    world.crash(NODES[nodes.findIndex(node => node.replicas.get(0)?.isLeading)]!, { power: seed % 2 === 0 })
    while ((await db.hasMany(paused, { deadlineMs: 60_000 })).includes(true)) await world.sleep(500)
    for (const key of paused) world.resume(clients.get(key)!)
    await world.sleep(6000)
    expect(told.sort()).toEqual(paused)
    expect(await db.keys().all()).toEqual([...clients.keys()].filter(key => !paused.includes(key)))
  })
})
