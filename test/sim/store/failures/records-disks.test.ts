/** Queues and ephemeral keys on disks that are nearly full, and on replicas that are scrubbed or transferred. */
import { expect, test } from 'vitest'
import type { Job } from '../../../../store/index.ts'
import { StoreCluster } from '../harness/cluster.ts'

const GIB = 2 ** 30
const FULL = { code: 'STORE_DISK_FULL', definite: true }
const EPHEMERAL = { ephemeral: true }
const KEYS = Array.from({ length: 20 }, (_, index) => `online/${index}`)

test('a nearly full disk refuses new jobs and keys, but workers drain the queue and sessions continue', async () => {
  let freeBytes = 50 * GIB
  const cluster = await StoreCluster.formed({
    seed: 1,
    size: 3,
    partitions: 4,
    gauge: index => ({
      capacity: () => Promise.resolve({ totalBytes: 100 * GIB, freeBytes: index === 2 ? freeBytes : 50 * GIB }),
      usedBytes: () => Promise.resolve(0)
    })
  })
  const { simulation } = cluster
  const [db, server] = [cluster.client(), cluster.client()]
  const queue = db.queue<string>('jobs')
  await simulation.settle(server.put('online', '', EPHEMERAL))
  for (const value of ['returns', 'commits', 'throws']) await simulation.settle(queue.add(value, { attempts: 2 }))
  freeBytes = GIB / 100
  await simulation.runFor(30_000)

  await expect(simulation.settle(queue.add('new'))).rejects.toMatchObject(FULL)
  await expect(simulation.settle(db.transaction(tx => tx.enqueue('jobs', 'new')))).rejects.toMatchObject(FULL)
  await expect(simulation.settle(server.put('other', '', EPHEMERAL))).rejects.toMatchObject(FULL)

  const [stop, attempts] = [new AbortController(), [] as string[]]
  const handler = async ({ value, transaction }: Job<string>): Promise<void> => {
    if (attempts.push(value) === 4) stop.abort()
    if (value === 'throws') throw new Error('no data')
    if (value === 'commits') await transaction(tx => tx.del('order'))
  }
  await simulation.settle(queue.work(handler, { signal: stop.signal, onError: () => {} }))
  expect(attempts.sort()).toEqual(['commits', 'returns', 'throws', 'throws'])
  expect(await simulation.settle(queue.counts())).toMatchObject({ waiting: 0, delayed: 0, running: 0, dead: 1 })
  expect(await simulation.settle(queue.purge('dead'))).toBe(1)
  expect(await simulation.settle(queue.remove())).toMatchObject({ removed: true })

  expect(await simulation.settle(db.has('online'))).toBe(true)
  await simulation.settle(server.close())
  expect(await simulation.settle(db.has('online'))).toBe(false)
})

test('a check finds no damage in ephemeral keys, and a replica from a snapshot knows their session', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 2, replicas: 3, partitions: 2, segmentFiles: true })
  const { simulation } = cluster
  const [db, server] = [cluster.client(), cluster.client()]
  const expectClean = async (): Promise<void> => {
    await cluster.rest()
    await simulation.runFor(3500)
    expect(await simulation.settle(db.check())).toMatchObject({ ok: true, damage: [], unchecked: [] })
  }
  // The first key has had a TTL, and the second has a value that stays in its segment.
  await simulation.settle(db.put(KEYS[0]!, '', { ttlMs: 2000 }))
  for (const key of KEYS)
    await simulation.settle(server.put(key, key === KEYS[1] ? 'x'.repeat(100_000) : '', EPHEMERAL))
  await simulation.settle(db.queue('jobs').add('later', { delayMs: 3_600_000 }))
  await expectClean()

  const kinds = new Set<string>()
  cluster.onMessage = (_, { kind }) => kinds.add(kind)
  for (const index of [2, 3, 4]) cluster.start(index)
  await simulation.settle(Promise.all(cluster.starts.values()))
  await expectClean()
  expect(kinds).toContain('chunk')

  // Only replicas that have received a snapshot remain.
  for (const index of [0, 1]) {
    await simulation.settle(cluster.nodes.get(index)!.leave())
    cluster.crash(index)
  }
  await expectClean()
  expect(await simulation.settle(db.count())).toBe(KEYS.length)
  await simulation.settle(server.close())
  expect(await simulation.settle(db.count())).toBe(0)
  await cluster.compareData()
})
