/**
 * Failing disks (rule S8). A store whose write or read fails, or that reads a corrupt record, stops serving and is
 * removed. The others continue, no acknowledged write is lost, and no wrong value is returned.
 *
 * Mutations caught: a store continues after a failed write; checksums are not verified; detected damage is not recorded
 * for the next start, or not while the store closes.
 */
import { once } from 'node:events'
import { describe, expect, test } from 'vitest'
import { replicaRange, seqIn, userKeyOf } from '../../../../store/server/storage/base/layout.ts'
import type { Client } from '../../../../store/client/client.ts'
import { addressOf, StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const NODES = 4
const KEYS = 30
const keyOf = (index: number): string => `key ${index}`

interface Running {
  readonly cluster: StoreCluster
  readonly client: Client
}

async function formed(seed: number, options: Partial<StoreClusterOptions> = {}): Promise<Running> {
  // The grace period only has to outlast a restart.
  const replication = { rereplicateAfterMs: 5000 }
  const cluster = await StoreCluster.formed({ seed, size: NODES, partitions: 4, replication, ...options })
  const client = await cluster.connect(30_000)
  await writeAll({ cluster, client }, 'first')
  await cluster.rest()
  // Until the values are applied, and a checkpoint has written them to the database.
  await cluster.simulation.runFor(5000)
  return { cluster, client }
}

async function writeAll({ cluster, client }: Running, value: string): Promise<void> {
  await cluster.simulation.settle(
    Promise.all(Array.from({ length: KEYS }, (_, index) => client.put(keyOf(index), `${value} ${index}`)))
  )
}

async function expectAll({ cluster, client }: Running, value: string): Promise<void> {
  const found = await cluster.simulation.settle(
    client.getMany(Array.from({ length: KEYS }, (_, index) => keyOf(index)))
  )
  expect(found).toEqual(Array.from({ length: KEYS }, (_, index) => `${value} ${index}`))
}

/** Waits until the cluster has removed a failed node, and stops its process. */
async function removed({ cluster }: Running, victim: number): Promise<void> {
  expect(cluster.failed.get(victim)).toBeInstanceOf(Error)
  expect(cluster.nodes.get(victim)!.status().state).toBe('failed')
  cluster.crash(victim)
  await cluster.rest()
  expect([...cluster.nodes.values()].map(node => node.status().members)).toEqual(
    [...cluster.nodes.keys()].map(() => cluster.nodes.size)
  )
}

describe('a store whose disk fails', () => {
  for (const kind of ['is full', 'fails one write'] as const) {
    test(`because it ${kind} acknowledges nothing more; it returns when there is space again`, async () => {
      for (let victim = 0; victim < NODES; victim++) {
        const running = await formed(10 + victim)
        const { cluster } = running
        cluster.mayFail.add(victim)
        const disk = cluster.simulation.host(addressOf(victim)).disk('data')
        if (kind === 'is full') disk.full = true
        else disk.failNextWrite()
        await writeAll(running, 'second')
        await removed(running, victim)
        await expectAll(running, 'second')
        disk.full = false
        cluster.start(victim)
        await cluster.simulation.settle(cluster.starts.get(victim)!)
        await cluster.rest()
        await expectAll(running, 'second')
        await cluster.compareData()
      }
    })
  }
})

describe('a store whose sync fails', () => {
  async function restart({ cluster }: Running, victim: number, losesUnsynced: boolean): Promise<void> {
    cluster.crash(victim, false, { losesUnsynced })
    cluster.start(victim)
    await cluster.simulation.settle(cluster.starts.get(victim)!)
    await cluster.rest()
  }

  test.each([true, false])(
    'restarts without a reboot, and survives the next one, with segmentFiles %s',
    async segmentFiles => {
      const running = await formed(40, { segmentFiles })
      const { cluster } = running
      for (let victim = 0; victim < NODES; victim++) {
        cluster.mayFail.add(victim)
        cluster.simulation.host(addressOf(victim)).disk('data').failNextSync()
        await writeAll(running, 'second')
        expect(cluster.failed.get(victim)).toMatchObject({ code: 'STORE_FAILED' })
        await restart(running, victim, false)
        await writeAll(running, 'third')
        await restart(running, victim, true)
        await expectAll(running, 'third')
      }
      await cluster.compareData()
    }
  )

  test("with durability 'os' distrusts its unsynced writes, if it can still record that", async () => {
    const running = await formed(41, { durability: 'os', size: 3 })
    const { cluster } = running
    await writeAll(running, 'second')
    await cluster.simulation.runFor(100)
    cluster.mayFail.add(0)
    // The node is idle, so its next write is the sync of a checkpoint.
    cluster.simulation.host(addressOf(0)).disk('data').failNextWrite()
    await cluster.simulation.run({ until: () => cluster.failed.has(0) })
    await cluster.simulation.runFor(100)
    cluster.crash(0, false, { losesUnsynced: false })
    const node = cluster.start(0)
    await cluster.simulation.settle(once(node, 'opened'))
    expect(cluster.doubts).toBe(true)
    await cluster.rest()
    await expectAll(running, 'second')
  })
})

/** Ways to make a leader read from its disk. */
const reads: readonly (readonly [string, (running: Running) => Promise<void>])[] = [
  ['a value is asked for', running => expectAll(running, 'first')],
  [
    'a page of a range is asked for',
    async ({ cluster, client }) => {
      const found = await cluster.simulation.settle(client.iterator().all())
      expect(new Map(found)).toEqual(
        new Map(Array.from({ length: KEYS }, (_, index) => [keyOf(index), `first ${index}`]))
      )
    }
  ],
  [
    'another store gets a copy',
    async ({ cluster }) => {
      // The new node gets slots from all others. In at least one of these runs, the victim leads one of them.
      cluster.start(NODES)
      await cluster.simulation.settle(cluster.starts.get(NODES)!)
      await cluster.simulation.runFor(3000)
    }
  ]
]

describe('a store whose disk fails a read', () => {
  test.each(reads)(
    'when %s stops, is removed, and is brought up to date when its disk reads again',
    async (_name, read) => {
      let stopped = 0
      for (let victim = 0; victim < NODES && stopped < NODES; victim++) {
        const running = await formed(30 + victim)
        const { cluster } = running
        const { simulation } = cluster
        const disk = simulation.host(addressOf(victim)).disk('data')
        const { storeId } = cluster.nodes.get(victim)!
        cluster.mayFail.add(victim)
        disk.failNextRead()
        await read(running)
        const error = cluster.failed.get(victim)
        if (error === undefined) {
          cluster.mayFail.delete(victim)
          continue
        }
        stopped++
        expect(error).toMatchObject({ code: 'STORE_FAILED' })
        expect(String(error)).toContain('read failed')
        await writeAll(running, 'second')
        await removed(running, victim)
        await expectAll(running, 'second')
        // The node does not start while its disk fails reads.
        disk.unreadable = true
        cluster.start(victim)
        await expect(simulation.settle(cluster.starts.get(victim)!)).rejects.toMatchObject({
          code: 'STORE_DIRECTORY_INVALID'
        })
        disk.unreadable = false
        cluster.crash(victim)
        const again = cluster.start(victim)
        await simulation.settle(cluster.starts.get(victim)!)
        expect(again.storeId).toBe(storeId)
        await cluster.rest()
        await expectAll(running, 'second')
        await cluster.compareData()
      }
      expect(stopped).toBeGreaterThan(0)
    }
  )
})

describe('a store that reads a corrupt value', () => {
  test('does not return it, stops, and refuses to restart', async () => {
    for (let victim = 0; victim < NODES; victim++) {
      const running = await formed(20 + victim)
      const { cluster } = running
      const { simulation } = cluster
      const node = cluster.nodes.get(victim)!
      const disk = simulation.host(addressOf(victim)).disk('data')
      let changed = 0
      for (const [partition, { leader, data: copy }] of node.replicas) {
        if (leader === undefined) continue
        const { gte, lt } = replicaRange('data', partition, copy!.id)
        for (const [key, record] of [...disk.content.entries(gte, false)]) {
          if (Buffer.compare(key, lt) >= 0) break
          expect(Buffer.from(userKeyOf(key)).toString()).toMatch(/^key /)
          const wrong = Buffer.from(record)
          wrong[7] = wrong[7]! ^ 0x10
          disk.corrupt(key, wrong)
          changed++
        }
      }
      expect(changed).toBeGreaterThan(0)
      cluster.mayFail.add(victim)
      await expectAll(running, 'first')
      expect(String(cluster.failed.get(victim))).toContain('does not match its checksum')
      await simulation.runFor(500)
      await removed(running, victim)
      cluster.start(victim)
      await expect(simulation.settle(cluster.starts.get(victim)!)).rejects.toMatchObject({
        code: 'STORE_DIRECTORY_DAMAGED'
      })
      await expectAll(running, 'first')
    }
  })

  test('refuses to restart even if it was closing at the time', async () => {
    const running = await formed(20)
    const { cluster, client } = running
    const { simulation } = cluster
    const victim = 0
    const node = cluster.nodes.get(victim)!
    const disk = simulation.host(addressOf(victim)).disk('data')
    const [partition, { data: copy, group }] = [...node.replicas].find(([, { leader }]) => leader !== undefined)!
    const { gte, lt } = replicaRange('data', partition, copy!.id)
    const records = [...disk.content.entries(gte, false)].filter(([key]) => Buffer.compare(key, lt) < 0)
    // A checkpoint does not cache the first key of a replica, so the get below reads the disk.
    const [key, record] = records.toSorted(([, a], [, b]) => seqIn(a) - seqIn(b))[0]!
    const wrong = Buffer.from(record)
    wrong[7] = wrong[7]! ^ 0x10
    disk.corrupt(key, wrong)
    // The next store in the order does not respond, so this store keeps running for a while.
    const next = group!.members.find(member => member !== node.storeId)
    const [asked] = [...cluster.nodes].find(([, { storeId }]) => storeId === next)!
    simulation.host(addressOf(asked)).pause()
    cluster.mayFail.add(victim)
    const closed = node.close()
    const found = client.get(Buffer.from(userKeyOf(key)).toString())
    await simulation.settle(closed)
    cluster.crash(victim)
    simulation.host(addressOf(asked)).resume()
    expect(await simulation.settle(found)).toMatch(/^first /)
    cluster.start(victim)
    await expect(simulation.settle(cluster.starts.get(victim)!)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED'
    })
  })
})
