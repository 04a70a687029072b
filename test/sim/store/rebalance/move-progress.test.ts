/** One large partition moves at a predictable pace, whatever clients write to it (rule S25). */
import { expect, onTestFinished, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { ReplicaPages } from '../../../../store/server/scrub/replica-pages.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'

const RATE = 50_000
const KEYS = 500
const VALUE = 'x'.repeat(1000)
const COPY_MS = (1000 * KEYS * VALUE.length) / RATE
const replication = { transferBytesPerSecondMax: RATE, chunkBytes: 8192, rereplicateAfterMs: 0 }

/** Starts three nodes that have all their data under one tag. */
async function filled(world: TestWorld) {
  const nodes = await Promise.all(
    ['a', 'b', 'c'].map(name =>
      world.startNode(name, { replication, ...(name === 'a' && { expect: 3, partitions: 8 }) })
    )
  )
  const db = await world.connect()
  await db.batch(Array.from({ length: KEYS }, (_, key) => ({ type: 'put', key: `{shop}/${key}`, value: VALUE })))
  await world.sleep(5000)
  return { nodes, db }
}

test.each([
  { kind: 'repair', writes: 'one key', keyOf: () => 'hot' },
  { kind: 'planned move', writes: 'ever higher keys', keyOf: (turn: number) => `new/${1e6 + turn}` }
])('a $kind finishes beside writes to $writes at four times the rate limit', async ({ kind, keyOf }) => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const { nodes, db } = await filled(world)
    let isMoving = true
    const write = async (): Promise<void> => {
      for (let turn = 0; isMoving; turn++)
        await Promise.all([db.put(`{shop}/${keyOf(turn)}`, 'w'.repeat(RATE / 2)), world.sleep(125)])
    }
    const writing = write()
    if (kind === 'repair') world.crash('c')
    const joiner = await world.startNode('d', { replication })
    if (kind !== 'repair') void nodes[2]!.drain()
    const startedAt = world.now
    const estimatedAt: number[] = []
    await joiner.waitFor('balanced', {
      deadlineMs: 3 * COPY_MS,
      onProgress: ({ leftMs, nodes }) => {
        if (leftMs !== undefined) estimatedAt.push(world.now)
        expect(nodes.flatMap(({ transfers }) => transfers.standsStill ?? [])).toEqual([])
      }
    })
    expect(estimatedAt).toEqual([])
    expect(world.now - startedAt).toBeGreaterThan(COPY_MS)
    isMoving = false
    await writing
  })
})

test('a comparison runs at the full rate, and overtakes inserts that are faster', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const [node] = await world.startCluster(['a', 'b', 'c'], { partitions: 1 })
    const db = await world.connect()
    for (let key = 0; key < 5; key++) await db.put(`${key}`, 'x'.repeat(2 ** 20))
    await node!.configure({ kind: 'transferRate', bytesPerSecond: 2 ** 20 })
    await world.sleep(5000)
    let isMoving = true
    const write = async (): Promise<void> => {
      for (let key = 1e6; isMoving; key++)
        await Promise.all([db.put(`new ${key}`, 'w'.repeat(2 ** 19)), world.sleep(400)])
    }
    const [startedAt, writing] = [world.now, write()]
    await node!.configure({ kind: 'replicas', replicas: 2 })
    await node!.waitFor('balanced', { deadlineMs: 8000 })
    expect(world.now - startedAt).toBeGreaterThan(3000)
    isMoving = false
    await writing
  })
})

test('a move advances although the receiver is always ahead of the disk of a busy leader', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const { nodes, db } = await filled(world)
    const leader = nodes.findIndex(
      node => (node as unknown as StoreNode).replicas.get(partitionOf('{shop}', 8))!.isLeading
    )
    world.disk('abc'[leader]!).slowness = 60
    let isMoving = true
    const write = async (): Promise<void> => {
      const puts = []
      for (; isMoving; await world.sleep(20)) puts.push(db.put('{shop}/hot', 'w'))
      await Promise.all(puts)
    }
    const writing = write()
    const joiner = await world.startNode('d', { replication })
    await joiner.configure({ kind: 'replicas', replicas: 4 })
    await joiner.waitFor('balanced', { deadlineMs: 3 * COPY_MS })
    isMoving = false
    await writing
  })
})

test.each([
  { fate: 'late', delayMs: 1700, lost: 0, checkMs: 4500 },
  { fate: 'lost', delayMs: 0, lost: 2, checkMs: 2000 }
])('if the pages of a comparison are $fate, $lost are sent again', async ({ delayMs, lost, checkMs }) => {
  const world = createTestWorld(1)
  await world.run(async () => {
    await world.startCluster(['a', 'b', 'c'], { partitions: 1 })
    const db = await world.connect()
    await db.put('key', VALUE)
    await world.sleep(5000)
    let pages = 0
    const { receive } = ReplicaPages.prototype
    const spy = vi.spyOn(ReplicaPages.prototype, 'receive').mockImplementation(function (
      this: ReplicaPages,
      from,
      message
    ) {
      if (message.kind === 'page' && ++pages <= lost) return
      void world.sleep(delayMs).then(() => receive.call(this, from, message))
    })
    onTestFinished(() => spy.mockRestore())
    const startedAt = world.now
    await db.check()
    expect(world.now - startedAt).toBeLessThan(checkMs)
    await world.sleep(5000)
    expect(pages).toBe(2 + lost)
  })
})
