/**
 * Two groups of nodes cannot reach each other, while a third reaches both (rule S38). Every partition has a connected
 * majority, so every key must be served, also to clients on either side.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { brokenLinks } from '../../../../store/health/broken-links.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedCases, extendedTest } from '../../../extended.ts'

const PARTITIONS = 16
const NAMES = ['a0', 'a1', 'a2', 'b0', 'b1', 'b2', 'c0', 'c1', 'c2']
/** The second and third client are on the two sides, as those inside the nodes are. */
const SIDE_A = ['a0', 'a1', 'a2', 'client-2']
const SIDE_C = ['c0', 'c1', 'c2', 'client-3']
/** An observer may need 10 s to find a subject faulty, 2 s to find that path broken, and 7 s to survey the others. */
const SETTLE_MS = 20_000
/** Longer than `takeoverMs`, after which a follower that gets no response would replace its leader. */
const TAKEOVER_MS = 11_000
const CANDIDATES = Array.from({ length: 20 * PARTITIONS }, (_, index) => `key ${index}`)
const KEYS = Array.from(
  { length: PARTITIONS },
  (_, partition) => CANDIDATES.find(key => partitionOf(key, PARTITIONS) === partition)!
)

async function start(
  world: TestWorld,
  hasZones: boolean,
  replicas = 3,
  names = NAMES
): Promise<{ nodes: StoreNode[]; db: Client }> {
  const nodes = await Promise.all(
    names.map((name, index) =>
      world.startNode(name, {
        ...(hasZones && { zone: name[0]! }),
        ...(index === 0 && { expect: names.length, partitions: PARTITIONS, replicas })
      })
    )
  )
  const db = await world.connect()
  await db.waitFor('balanced')
  return { nodes: nodes as unknown as StoreNode[], db }
}

/** Reads each key, writes it in a transaction with the one `step` further, and scans. Returns the longest wait. */
async function useAll(world: TestWorld, db: Client, step: number): Promise<number> {
  let slowestMs = 0
  for (const [partition, key] of KEYS.entries()) {
    const startMs = world.now
    const puts = [key, KEYS[(partition + step) % PARTITIONS]!].map(key => ({ type: 'put', key, value: '' }) as const)
    await db.get(key)
    await db.batch(puts, { atomic: true })
    slowestMs = Math.max(slowestMs, world.now - startMs)
  }
  expect(await db.keys().all()).toHaveLength(PARTITIONS)
  return slowestMs
}

const termsOf = (nodes: readonly StoreNode[]): unknown[] =>
  nodes.flatMap(({ replicas }) =>
    [...replicas].flatMap(([partition, { leader }]) => (leader ? [[partition, leader.ballot]] : []))
  )

const linkNote = async (db: Client): Promise<string | undefined> =>
  (await db.waitFor('available')).findings.find(({ kind }) => kind === 'broken-link')?.message

test.each([
  ['two-way', 'without'],
  ...extendedCases(['one-way', 'without'], ['two-way', 'with'], ['one-way', 'with'])
] as const)('a %s cut between groups %s zones costs no key', async (cut, zones) => {
  for (const seed of seedsToRun(1)) {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { nodes, db } = await start(world, zones === 'with')
      const clients = [db, await world.connect(), await world.connect()]
      const removedGroups = new Set<string>()
      nodes[3]!.on('view-change', ({ removed }) => removed.forEach(({ address }) => removedGroups.add(address[0]!)))

      if (cut === 'two-way') world.partition(SIDE_A, SIDE_C)
      else for (const from of SIDE_A) for (const to of SIDE_C) world.disturb({ blocked: true }, from, to)
      await world.sleep(SETTLE_MS)
      // The nodes have found their broken links and replaced the stranded leaders before the first request.
      if (zones === 'without') expect(await useAll(world, db, 1)).toBeLessThan(1000)
      // A client on one side needs a timeout to learn of each node on the other.
      for (const client of clients) await useAll(world, client, 3)

      const useAgain = async (step: number): Promise<void> => {
        await world.sleep(TAKEOVER_MS)
        for (const client of clients) expect(await useAll(world, client, step)).toBeLessThan(1000)
      }
      await useAgain(5)
      if (zones === 'without') {
        const terms = termsOf(nodes)
        expect(terms).toHaveLength(PARTITIONS)
        for (const step of [7, 9]) await useAgain(step)
        expect(termsOf(nodes)).toEqual(terms)
        expect(await linkNote(db)).toMatch(
          /: a0:\d+, a1:\d+ and a2:\d+ on one side, c0:\d+, c1:\d+ and c2:\d+ on the other$/
        )
      }
      expect([...removedGroups].join()).toMatch(zones === 'with' ? /^[ac]$/ : /^$/)

      world.heal()
      await world.sleep(3000)
      expect(await linkNote(db)).toBeUndefined()
      while (nodes.some(node => node.status().members < NAMES.length)) await world.sleep(500)
      await db.waitFor('healthy')
    }, 300_000)
  }
})

extendedTest('with five replicas, calls cross the cut although two replicas are stranded together', async () => {
  for (const seed of seedsToRun(2)) {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { db } = await start(world, false, 5)
      const clients = [db, await world.connect(), await world.connect()]
      world.partition(SIDE_A, SIDE_C)
      for (const step of [1, 3, 5]) {
        await world.sleep(SETTLE_MS)
        for (const client of clients) await useAll(world, client, step)
      }
    }, 300_000)
  }
})

test('nodes that do not observe each other find a one-way cut before their calls cross it', async () => {
  const group = (letter: string, length: number): string[] => Array.from({ length }, (_, index) => letter + index)
  const [sideA, sideC] = [group('a', 10), group('c', 10)]
  for (const seed of seedsToRun(1)) {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { db } = await start(world, false, 3, [...sideA, ...group('b', 6), ...sideC])
      for (const from of sideA) for (const to of sideC) world.disturb({ blocked: true }, from, to)
      await world.sleep(2 * SETTLE_MS)
      const slowestMs: number[] = []
      for (const step of [1, 3, 5, 7, 9, 11]) slowestMs.push(await useAll(world, db, step))
      // By chance, a node may observe no member on the other side.
      expect(slowestMs.filter(ms => ms >= 1000).length).toBeLessThanOrEqual(2)
    }, 300_000)
  }
})

test('a full outage with writes in flight strands no leader', async () => {
  for (const seed of seedsToRun(1)) {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { nodes, db } = await start(world, false)
      await useAll(world, db, 1)
      const terms = termsOf(nodes)
      for (const from of NAMES) for (const to of NAMES) if (from !== to) world.disturb({ blocked: true }, from, to)
      const puts = KEYS.map(key => db.put(key, '', { deadlineMs: 60_000 }))
      await world.sleep(8000)
      expect(termsOf(nodes)).toEqual(terms)
      world.heal()
      await Promise.all(puts)
    })
  }
})

test('a node that has had an outage still finds a relay around a link that breaks later', async () => {
  for (const seed of seedsToRun(1)) {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const { db } = await start(world, false, 3, ['a0', 'b0', 'c0'])
      await useAll(world, db, 1)
      // Every partition takes part in transactions with all others, so the calls of a0 to both peers fail.
      world.partition(['a0'], ['b0', 'c0'])
      const batches = KEYS.flatMap((one, index) =>
        KEYS.slice(0, index).map(other =>
          db.batch(
            [one, other].map(key => ({ type: 'put', key, value: '' }) as const),
            { atomic: true, deadlineMs: 60_000 }
          )
        )
      )
      await world.sleep(2500)
      world.heal()
      await Promise.all(batches)
      await world.sleep(SETTLE_MS)
      world.partition(['a0'], ['c0'])
      await world.sleep(SETTLE_MS)
      for (const step of [1, 3, 5]) expect(await useAll(world, db, step)).toBeLessThan(1000)
    }, 300_000)
  }
})

test('a crash is not reported as a broken link', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const { nodes } = await start(world, false)
    world.crash('c2', { power: true })
    const survivors = nodes.slice(0, -1)
    while (survivors.some(node => node.status().members === NAMES.length)) {
      const working = new Map(survivors.map(node => [node.storeId, node.status()]))
      expect(brokenLinks({ working })).toEqual([])
      await world.sleep(100)
    }
  })
})
