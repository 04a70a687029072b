/** Load is not sickness (rule S27): costly requests make no node slow, but a lack of CPU does. */
import { describe, expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/test-world.ts'
import { seedsToRun } from '../../../effort.ts'

const NAMES = ['a', 'b', 'c']
const PARTITIONS = 8

async function block(world: TestWorld, name: string, ms: number): Promise<void> {
  world.pause(name)
  await world.sleep(ms)
  world.resume(name)
}

/** Starts a cluster whose command `work` blocks its node for the given time. */
async function start(world: TestWorld) {
  const nodes = await Promise.all(
    NAMES.map((name, index) => {
      const work = (_store: unknown, ms: number): void => void (ms > 0 && block(world, name, ms))
      const options = index === 0 ? { expect: NAMES.length, partitions: PARTITIONS } : {}
      return world.startNode(name, options, { commands: { work } })
    })
  )
  const db = await world.connect()
  await db.waitFor('balanced')
  await world.sleep(10_000)
  return { nodes, db }
}

/** Repeats each action at its interval, or as fast as it completes. */
async function repeat(world: TestWorld, forMs: number, ...actions: [number, () => unknown][]): Promise<void> {
  const endsAt = world.now + forMs
  await Promise.all(
    actions.map(async ([everyMs, action]) => {
      while (world.now < endsAt) await Promise.all([action(), world.sleep(everyMs)])
    })
  )
}

const work = (db: Client, ms: number, tag = 'hot'): Promise<unknown> => db.run('work', ms, { tag })

describe.each(seedsToRun(1))('seed %i', seed => {
  test.each([
    [40, 40],
    [300, 1000],
    [700, 2000],
    [1100, 4000]
  ])('commands that take %i ms of every %i make no node slow', async (costMs, everyMs) => {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { nodes, db } = await start(world)
      await repeat(
        world,
        40_000,
        [everyMs, () => work(db, costMs)],
        [310, () => work(db, 0, `cold ${Math.floor(20 * world.random())}`)],
        [500, () => expect(nodes.flatMap(node => node.status().slow ?? [])).toEqual([])]
      )
    })
  })

  test('status and the log name a hot partition while its load lasts, and the cluster stays healthy', async () => {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { nodes, db } = await start(world)
      const partition = partitionOf('hot', PARTITIONS)
      const notes = async () => (await db.waitFor('healthy')).findings.filter(({ kind }) => kind === 'hot-partition')
      const logged = new Set<string>()
      const readLog = (): void => world.trace.filter(line => line.includes('is hot')).forEach(line => logged.add(line))
      await repeat(world, 15_000, [80, () => work(db, 80)], [200, readLog])
      const [leader, ...others] = nodes.filter(node => node.status().hotPartition === partition)
      expect(others).toEqual([])
      expect(await notes()).toMatchObject([{ severity: 'note', nodes: [leader!.address] }])
      expect([...logged]).toEqual([expect.stringContaining(`partition ${partition} is hot`)])
      await world.sleep(15_000)
      expect([await notes(), nodes.flatMap(node => node.status().slow ?? [])]).toEqual([[], []])
    })
  })

  test.each([
    ['cpu', 80, 100],
    ['pauses', 1200, 4000]
  ])('a node with the fault %s stops leading although it always has requests', async (cause, pauseMs, everyMs) => {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { nodes, db } = await start(world)
      const key = (): string => `key ${Math.floor(20 * world.random())}`
      await repeat(
        world,
        25_000,
        [everyMs, () => block(world, 'a', pauseMs)],
        [37, () => db.put(key(), 'v')],
        [41, () => work(db, 0, key())],
        [500, () => expect(nodes.flatMap(node => node.status().hotPartition ?? [])).toEqual([])]
      )
      expect(nodes[0]!.status()).toMatchObject({ slow: { cause }, partitions: { leading: 0 } })
    })
  })
})
