/**
 * A repair or a join never stops writes (rule S31), and one that fits still finishes. Unlike in space.test.ts, a
 * deletion frees space: a node's files are as large as the records in its database.
 */
import { expect, test } from 'vitest'
import type { Health } from '../../../../store/health/cluster-health.ts'
import { reportCluster } from '../../../../store/health/cluster-report.ts'
import type { NodeReport } from '../../../../store/health/member-states.ts'
import { summarizeReplicas } from '../../../../store/server/admin/own-status.ts'
import type { NodeStatus } from '../../../../store/health/status.ts'
import type { Client } from '../../../../store/client/client.ts'
import { KEEP_MS } from '../../../../store/server/partitions/disk/replica-admission.ts'
import { reserveOf } from '../../../../store/protocol/cluster/disk-reserve.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const TOTAL_BYTES = 2 ** 40
const VALUE = 'v'.repeat(2000)
const KEYS = 320
/** What a replica takes on disk without garbage, relative to its values. */
const OVERHEAD = 1.12
const GRACE_MS = 2000
const REPLICATION = { rereplicateAfterMs: GRACE_MS, chunkBytes: 4096, logDiskBytes: 16_384, logEntriesMax: 16 }

class Fleet {
  readonly cluster: StoreCluster
  /** By node: how large its files may be before the free space is down to the reserve. */
  readonly rooms: number[] = []
  client!: Client
  chunksSent = 0

  private constructor(options: Partial<StoreClusterOptions>) {
    this.cluster = new StoreCluster({
      seed: 1,
      size: 3,
      partitions: 8,
      replication: REPLICATION,
      ...options,
      gauge: index => ({
        capacity: () => {
          const freeBytes = reserveOf(TOTAL_BYTES) + (this.rooms[index] ?? TOTAL_BYTES / 2) - this.used(index)
          return Promise.resolve({ totalBytes: TOTAL_BYTES, freeBytes })
        },
        usedBytes: () => Promise.resolve(this.used(index))
      })
    })
    this.cluster.onMessage = (_, { kind }) => {
      if (kind === 'chunk') this.chunksSent++
    }
  }

  static async filled(options: Partial<StoreClusterOptions> = {}, rooms: number[] = [], value = VALUE): Promise<Fleet> {
    const fleet = new Fleet(options)
    fleet.rooms.push(...rooms)
    await fleet.cluster.form()
    await fleet.cluster.rest()
    fleet.client = await fleet.cluster.connect()
    await fleet.cluster.fill(fleet.client, KEYS, value)
    // After half a minute, the log's segments are collected.
    await fleet.run(40_000)
    return fleet
  }

  disk(index: number): Disk {
    return this.cluster.simulation.host(this.cluster.addressOf(index)).disk('data')
  }

  used(index: number): number {
    let bytes = 0
    for (const [key, value] of this.disk(index).content.entries(undefined, false)) bytes += key.length + value.length
    return bytes
  }

  status(index: number): NodeStatus {
    return this.cluster.nodes.get(index)!.status()
  }

  async health(): Promise<Health> {
    const { nodes, simulation } = this.cluster
    const reports = [...nodes].map(([index, node]) => ({
      node: this.cluster.addressOf(index),
      status: { ...node.status(), inventory: summarizeReplicas(node.replicas) }
    }))
    const query = (asked: readonly string[]): Promise<NodeReport[]> =>
      Promise.resolve(reports.filter(({ node }) => asked.includes(node)))
    return (await simulation.settle(reportCluster(this.client.view, [], query, simulation.clock))).health
  }

  run(ms: number): Promise<void> {
    return this.cluster.simulation.runFor(ms)
  }

  /** Gives a node room for `factor` times its files, and time to notice. */
  async limit(index: number, factor: number): Promise<void> {
    this.rooms[index] = Math.round(factor * this.used(index))
    await this.run(10_000)
  }

  /** Puts to every partition for `ms`. Fails if a put does, or if a node becomes nearly full. */
  async write(ms: number): Promise<void> {
    for (let elapsed = 0; elapsed < ms; elapsed += 2000) {
      const puts = Array.from({ length: 24 }, (_, key) => this.client.put(`small ${key}`, 'value'))
      await this.cluster.simulation.settle(Promise.all(puts))
      await this.run(2000)
      for (const index of this.cluster.nodes.keys()) expect(this.status(index).space.full).toBe(false)
    }
  }

  /** Expects that a node refuses all the replicas that it lacks, has no partial copy, and is sent nothing. */
  async expectRefusal(index: number): Promise<readonly number[]> {
    // Each collection of garbage may allow another attempt, but the attempts must end.
    let before = -1
    for (let round = 0; round < 10 && this.chunksSent > before; round++) {
      before = this.chunksSent
      await this.write(KEEP_MS + 4000)
    }
    const replicas = [...this.cluster.nodes.get(index)!.replicas]
    const lacking = replicas.filter(([, { data }]) => data === undefined).map(([partition]) => partition)
    expect(this.status(index).space.refused?.partitions).toEqual(lacking.sort((a, b) => a - b))
    expect(replicas.some(([, { receiver }]) => receiver.active)).toBe(false)
    expect(this.chunksSent).toBe(before)
    return lacking
  }

  async finish(): Promise<void> {
    await this.cluster.rest()
    await this.cluster.compareData()
    for (const index of this.cluster.nodes.keys()) expect(this.status(index).space.refused).toBeUndefined()
  }
}

/** Nodes 2 and 5 share a zone, so each takes all replicas of the other. */
const ZONED = { size: 6, zones: 3, partitions: 16 }

test.each(seedsToRun(ifExtended(2, 1)))(
  'seed %i: a repair stops short of a small disk, says so, and resumes with room',
  async seed => {
    const fleet = await Fleet.filled({ ...ZONED, seed })
    // All replicas together would leave no margin. The node's files are no measure, because their garbage varies.
    fleet.rooms[2] = OVERHEAD * KEYS * VALUE.length
    await fleet.run(10_000)
    fleet.cluster.crash(5)
    await fleet.write(12_000)
    const lacking = await fleet.expectRefusal(2)
    expect(lacking.length, 'it has taken those that fit').toBeLessThan(8)
    const { marginBytes, refused } = fleet.status(2).space
    expect(fleet.rooms[2]! - fleet.used(2)).toBeGreaterThan(marginBytes! / 2)
    const { findings } = await fleet.health()
    const { message } = findings.find(({ kind }) => kind === 'no-room')!
    expect(/partitions (.*) stay short of a replica/.exec(message)![1]!.match(/\d+/g)!.map(Number)).toEqual(lacking)

    fleet.rooms[2]! += 2 * refused!.missingBytes
    await fleet.finish()
  }
)

test.each(seedsToRun(ifExtended(2, 1)))(
  'seed %i: a repair that fits with 15 percent of the room to spare finishes',
  async seed => {
    const fleet = await Fleet.filled({ ...ZONED, seed })
    fleet.rooms[2] = (OVERHEAD * KEYS * VALUE.length) / 0.85
    await fleet.run(10_000)
    fleet.cluster.crash(5)
    await fleet.write(16_000)
    await fleet.finish()
    expect(fleet.status(2).partitions.replicas).toBe(16)
  }
)

test.each(seedsToRun(ifExtended(2, 1)))(
  'seed %i: a joiner deletes the partial copies that it cannot finish',
  async seed => {
    const fleet = await Fleet.filled({ seed, partitions: 2 })
    fleet.rooms[3] = fleet.used(0) / 4
    fleet.cluster.start(3)
    await fleet.write(6000)
    const usedAtPeak = fleet.used(3)
    expect(usedAtPeak).toBeLessThan(0.95 * fleet.rooms[3])
    await fleet.write(30_000)
    await fleet.expectRefusal(3)
    expect(fleet.used(3)).toBeLessThan(usedAtPeak / 2)
    fleet.rooms.length = 0
    await fleet.finish()
  }
)

test('a store that has joined without its data refuses it too, until a partition needs it for a quorum', async () => {
  const fleet = await Fleet.filled({ partitions: 4 })
  const { cluster } = fleet
  // Too little for one replica. The margin is a tenth of it, and must hold the chunks in flight and a round of puts.
  fleet.rooms[3] = fleet.used(0) / 6
  const joiner = cluster.start(3)
  while (joiner.status().partitions.seats === 0) await fleet.run(1)
  fleet.disk(3).stall(20_000)
  await fleet.run(20_000)
  await fleet.write(30_000)
  const [partition] = await fleet.expectRefusal(3)
  const replica = joiner.replicas.get(partition!)!
  expect(replica.isMember).toBe(true)

  cluster.crash([0, 1, 2].find(index => replica.group!.members.includes(cluster.nodes.get(index)!.storeId!))!)
  await fleet.run(15_000)
  expect(joiner.status().space.full, 'it has accepted the data').toBe(true)
})

test.each([
  { name: 'from the log', writes: 0 },
  { name: 'in full', writes: 60 }
])('a node within its margin takes back the replicas that it still stores, $name', async ({ writes }) => {
  // With larger values, the margin is not used up by the records that any handover writes.
  const fleet = await Fleet.filled({ size: 4, partitions: 32 }, [], VALUE.repeat(4))
  const { cluster, client } = fleet
  const { replicas } = fleet.status(3).partitions
  // A node that is short of space collects its garbage, which makes room again.
  for (let round = 0; round < 4; round++) await fleet.limit(3, 1 / 0.905)
  expect(fleet.rooms[3]! - fleet.used(3)).toBeLessThan(fleet.status(3).space.marginBytes!)
  cluster.crash(3)
  await cluster.rest()
  // The logs of two partitions no longer reach back.
  for (let write = 0; write < writes; write++)
    await cluster.simulation.settle(Promise.all([client.del(`{a}${write}`), client.del(`{b}${write}`)]))
  await fleet.run(5000)
  const before = fleet.chunksSent
  cluster.start(3)
  await fleet.finish()
  expect([fleet.status(3).partitions.replicas, fleet.chunksSent > before]).toEqual([replicas, writes > 0])
})

test('a cluster on a crowded disk forms and grows', async () => {
  const fleet = await Fleet.filled({}, new Array<number>(5).fill(8 * 2 ** 20))
  for (const index of [3, 4]) fleet.cluster.start(index)
  await fleet.finish()
  expect(fleet.status(4).partitions.replicas).toBeGreaterThan(0)
})
