/** Moves and large values on thin links: each byte crosses once (rule S24), and every move ends (rule S25). */
import { describe, expect, test } from 'vitest'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { extendedCases, ifExtended } from '../../../extended.ts'
import { fill, linkSites, OLD, PUT, startLoad } from '../../../bench/network/sites.ts'
import { catchUp, largeGet, largePut, rebalance } from '../../../bench/network/thin-links.ts'
import { seedsToRun } from '../../../effort.ts'
import { runLinkScenario } from '../scenarios/link-scenario.ts'

const SLOW = { timeout: 2_400_000 }

test.each(seedsToRun(ifExtended(13, 1)))('a random move between sites: seed %i', SLOW, async seed => {
  const { payloadBytes, operations } = await runLinkScenario(seed)
  expect(payloadBytes).toBeGreaterThan(0)
  expect(operations).toBeGreaterThan(0)
})

test.each([
  { name: 'a catch-up', run: catchUp, megabits: 20, partitions: 16, bytes: 20e6, ratioMax: 1.1 },
  ...extendedCases(
    {
      name: 'a catch-up of many partitions',
      run: catchUp,
      megabits: 5,
      partitions: 256,
      bytes: 12e6,
      ratioMax: 1.2
    },
    { name: 'a rebalance', run: rebalance, megabits: 10, partitions: 64, bytes: 20e6, ratioMax: 1.2 }
  ),
  { name: 'a large put', run: largePut, megabits: 20, partitions: 16, bytes: 8e6, ratioMax: 1.05 },
  { name: 'a large get', run: largeGet, megabits: 20, partitions: 16, bytes: 8e6, ratioMax: 1.05 }
])('$name crosses the link once, and no small put fails meanwhile', SLOW, async ({ run, ratioMax, ...size }) => {
  const { sentRatio, usefulShare, bytesResent, smallErrors, smallMsMax } = await run({
    seed: 1,
    hasLoad: true,
    ...size
  })
  expect(sentRatio).toBeLessThan(ratioMax)
  expect(usefulShare).toBeGreaterThan(0.7)
  expect(bytesResent).toBeLessThan(size.bytes / 1000)
  expect(smallErrors).toBe(0)
  // A put to the same partition waits for the large one.
  if (run !== largePut) expect(smallMsMax).toBeLessThan(2000)
})

test('a transfer is not restarted although the log turns over while each chunk travels', SLOW, async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    await world.startCluster(['a'], {
      partitions: 1,
      replicas: 2,
      replication: { logEntriesMax: 32, batchEntriesMax: 8 }
    })
    const db = await world.connect()
    await fill(world, db, 5e6, 500_000)
    linkSites(world, [['a'], ['b']], 2)
    const stopLoad = startLoad(world, db, 60, PUT)
    const b = await world.startNode('b')
    await db.waitFor('balanced', { deadlineMs: 40_000 })
    await stopLoad()
    expect(b.status().rebalanceTotals).toMatchObject({ done: 1, restarted: 0 })
  })
})

describe('a real loss', SLOW, () => {
  test.each([100, 4e6])('of an append of %i bytes is repaired after one timeout, and counted', async bytes => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const nodes = await world.startCluster(OLD, { partitions: 1 })
      const db = await world.connect()
      await fill(world, db, 10, 10)
      linkSites(world, [OLD, ['client-1']], Infinity, 0)
      linkSites(world, [['a'], ['b'], ['c']], Infinity, 2)
      for (const from of OLD) for (const to of OLD) world.disturb({ lossProbability: 1 }, from, to)
      const start = world.now
      const put = db.put('key', 'v'.repeat(bytes))
      await world.sleep(200)
      world.heal()
      await put
      expect(world.now - start).toBeLessThan(600)
      await world.sleep(1000)
      const resent = nodes.reduce((sum, node) => sum + node.status().bytesResent!, 0)
      expect(resent).toBeGreaterThanOrEqual(2 * bytes)
      expect(resent).toBeLessThan(2 * (bytes + 200))
    })
  })

  test('makes a receiver silent, which a slow link does not', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const [a] = await world.startCluster(['a'], { partitions: 1, replicas: 2 })
      const db = await world.connect()
      await fill(world, db, 12e6, 4e6)
      // Each chunk takes 16 s.
      linkSites(world, [['a'], ['b']], 2)
      await world.startNode('b')
      const silent = () => a!.status().transfers.pending.silent
      for (let step = 0; step < 100; step++, await world.sleep(200)) expect(silent()).toBe(0)
      expect(a!.status().bytesResent).toBe(0)
      world.disturb({ lossProbability: 1 }, 'a', 'b')
      await world.sleep(13_000)
      expect(silent()).toBe(1)
      world.heal()
      await db.waitFor('balanced', { deadlineMs: 120_000 })
      expect(a!.status().bytesResent! / 4e6).toBeCloseTo(1, 2)
    })
  })
})
