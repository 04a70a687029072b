/**
 * Disks that fill up: a nearly full node refuses new data and new replicas, keeps serving everything else, and recovers
 * by itself.
 *
 * The simulated disks never reclaim anything: each byte written stays used, and a test makes room by raising the
 * capacity. The nodes keep their segments in the database, which is the worst case: each value is written up to
 * `WRITE_AMPLIFICATION` times.
 *
 * Mutations caught: a leader considers only its own disk; writes between two measurements are not limited.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import type { NodeStatus } from '../../../../store/health/status.ts'
import { recoveryOf } from '../../../../store/protocol/cluster/disk-reserve.ts'
import { WRITE_AMPLIFICATION } from '../../../../store/server/replication/state/disk-quotas.ts'
import { EPOCH_TAG } from '../../../../store/server/replication/transfer/next-group.ts'
import { seedsToRun } from '../../../effort.ts'
import { expectMarks } from '../../../expect-marks.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const MIB = 2 ** 20
/** Half of it is the reserve. */
const SMALL = 2 * MIB
const LARGE = 2 ** 42
/** A measurement waits for a busy thread pool, so its result is out of date when it arrives. */
const MEASUREMENT_MS = 50
const VALUE = 'v'.repeat(10_000)
const REFUSED = { code: 'STORE_DISK_FULL', definite: true }

class Disks {
  readonly cluster: StoreCluster
  readonly simulation: Simulation
  /** By node: the size of its file system, and what other programs use of it. */
  readonly capacities: number[]
  readonly foreign: number[] = []
  client!: Client

  private constructor(capacities: number[], seed: number, options: Partial<StoreClusterOptions>) {
    this.capacities = capacities
    this.cluster = new StoreCluster({
      seed,
      size: 3,
      partitions: 8,
      ...options,
      gauge: index => ({
        capacity: () =>
          new Promise(resolve => {
            const capacity = { totalBytes: this.capacities[index]!, freeBytes: this.free(index) }
            this.simulation.host(this.cluster.addressOf(index)).environment.clock.setTimer(MEASUREMENT_MS, () => {
              resolve(capacity)
            })
          }),
        usedBytes: () => Promise.resolve(this.disk(index).statistics.bytes)
      })
    })
    this.simulation = this.cluster.simulation
    this.simulation.addInvariant(() => {
      for (const index of this.cluster.nodes.keys())
        if (this.free(index) < 0) throw new Error(`the disk of node ${index} has overflowed`)
    })
  }

  static async form(
    capacities: number[],
    seed = 1,
    options: Partial<StoreClusterOptions> = {},
    foreign: number[] = []
  ): Promise<Disks> {
    const disks = new Disks(capacities, seed, options)
    disks.foreign.push(...foreign)
    await disks.cluster.form()
    await disks.cluster.rest()
    disks.client = await disks.cluster.connect()
    return disks
  }

  disk(index: number): Disk {
    return this.simulation.host(this.cluster.addressOf(index)).disk('data')
  }
  free(index: number): number {
    return this.capacities[index]! - (this.foreign[index] ?? 0) - this.disk(index).statistics.bytes
  }
  status(index: number): NodeStatus {
    return this.cluster.nodes.get(index)!.status()
  }

  /** Another program writes or deletes files until this much is free, and the node has time to notice. */
  async leaveFree(index: number, bytes: number): Promise<void> {
    this.foreign[index] = (this.foreign[index] ?? 0) + this.free(index) - bytes
    await this.simulation.runFor(6000)
  }

  /** The error of a call, or undefined if it succeeds. */
  async failure(call: Promise<unknown>): Promise<StoreError | undefined> {
    return await this.simulation.settle(
      call.then(
        () => undefined,
        (error: unknown) => error as StoreError
      )
    )
  }

  /** Sends all puts at once. Returns the keys of those that succeed; the others must be refused for lack of space. */
  async burst(count: number, value = VALUE, prefix = 'key'): Promise<string[]> {
    const keys = Array.from({ length: count }, (_, index) => `${prefix} ${index}`)
    const results = await this.simulation.settle(Promise.allSettled(keys.map(key => this.client.put(key, value))))
    for (const result of results) if (result.status === 'rejected') expect(result.reason).toMatchObject(REFUSED)
    return keys.filter((_, index) => results[index]!.status === 'fulfilled').sort()
  }

  async keys(): Promise<string[]> {
    return await this.simulation.settle(this.client.keys().all())
  }
}

const SHAPES = [
  { name: 'three equal disks', capacities: [SMALL, SMALL, SMALL] },
  { name: 'one small disk', capacities: [LARGE, LARGE, SMALL] },
  { name: 'a majority of small disks', capacities: [LARGE, SMALL, SMALL] }
]

test.each(SHAPES.flatMap(shape => seedsToRun(ifExtended(3, 1)).map(seed => ({ ...shape, seed }))))(
  'a burst larger than the disk: $name, seed $seed',
  async ({ capacities, seed }) => {
    const disks = await Disks.form([...capacities], seed)
    const { simulation, client, cluster } = disks
    const written = await disks.burst(250)
    expect(WRITE_AMPLIFICATION * written.length * VALUE.length, 'most of the room is used').toBeGreaterThan(0.4 * SMALL)
    expect(await disks.keys()).toEqual(written)
    await simulation.runFor(15_000)
    // The node has assumed the worst case, so it may find that there is room for more.
    for (const bytes of [VALUE.length, VALUE.length, 1000, 100]) {
      if (disks.status(2).space.full) break
      await disks.burst(250, VALUE.slice(0, bytes), 'more')
      await simulation.runFor(15_000)
    }
    expect(disks.free(2), 'half of the reserve is left for reclaiming space').toBeGreaterThan(SMALL / 4)
    expect(disks.status(2).space).toMatchObject({
      full: true,
      totalBytes: SMALL,
      reserveBytes: SMALL / 2,
      usedBytes: disks.disk(2).statistics.bytes
    })

    expect(await simulation.settle(client.get(written[0]!))).toBe(VALUE)
    await simulation.settle(client.clear())
    expect(await disks.keys()).toEqual([])
    await cluster.compareData()

    disks.capacities.fill(LARGE)
    await simulation.runFor(2000)
    expect(await disks.burst(50)).toHaveLength(50)
  }
)

test.each(seedsToRun(ifExtended(10, 2)))(
  'the first leaders of a cluster know that a disk is nearly full, seed %i',
  async seed => {
    // Node 0 admits the others, so its first report can reach them before their first configuration does.
    const disks = await Disks.form([LARGE, LARGE, LARGE], seed, {}, [LARGE - SMALL])
    expect(await disks.burst(20)).toEqual([])
  }
)

test('while a disk is nearly full, only writes with new data are refused', async () => {
  const disks = await Disks.form([LARGE, LARGE, LARGE])
  const { simulation, client } = disks
  await simulation.settle(
    Promise.all([
      client.put('{a}old', 'value'),
      client.put('{a}other', 'value'),
      client.put('brief', 'value', { ttlMs: 10_000 })
    ])
  )
  const held = await simulation.settle(client.lock('held', { ttlMs: 3000 }))
  await disks.leaveFree(1, 2 ** 30)

  const refusal = await disks.failure(client.put('new', 'value'))
  expect(refusal).toMatchObject(REFUSED)
  expect(refusal!.message).toContain(disks.cluster.addressOf(1))
  expect(await disks.failure(client.increment('counter'))).toMatchObject(REFUSED)
  expect(
    await disks.failure(
      client.batch([
        { type: 'del', key: '{a}old' },
        { type: 'put', key: '{a}new', value: 'value' }
      ])
    )
  ).toMatchObject(REFUSED)
  expect(await disks.failure(client.put('{a}old', 'value', { ifVersion: 1_000_000 }))).toMatchObject({
    code: 'CONDITION_FAILED'
  })
  expect(await simulation.settle(client.touch('absent', { ttlMs: 1000 })), 'a command that puts nothing').toBe(false)
  await simulation.settle(client.del('{a}other'))
  await simulation.settle((await simulation.settle(client.lock('another'))).release())
  await simulation.runFor(20_000)
  expect(held.signal.aborted, 'the lock was renewed').toBe(false)
  await simulation.settle(held.release())
  expect(await disks.keys()).toEqual(['{a}old'])
})

test('a node recovers only well above the reserve, and is full from the start if it restarts below', async () => {
  const disks = await Disks.form([LARGE, LARGE, LARGE])
  const { simulation, client, cluster } = disks
  const reserve = disks.status(0).space.reserveBytes!
  for (const [factor, full] of [
    [1.1, false],
    [0.9, true],
    [1.1, true],
    [1.3, false],
    [0.9, true]
  ] as const) {
    await disks.leaveFree(0, factor * reserve)
    expect([disks.status(0).space.full, (await disks.failure(client.put('key', 'value')))?.code], `${factor}`).toEqual([
      full,
      full ? REFUSED.code : undefined
    ])
  }
  cluster.crash(0)
  await simulation.runFor(30_000)
  expect(await disks.failure(client.put('key', 'newer')), 'a store that is gone blocks nothing').toBeUndefined()
  const node = cluster.start(0)
  await simulation.settle(
    new Promise<void>(resolve => {
      node.once('opened', resolve)
    })
  )
  expect(disks.status(0).space.full).toBe(true)
  await cluster.rest()
  expect(await disks.failure(client.put('key', 'value'))).toMatchObject(REFUSED)
  await cluster.compareData()
})

test('a write that does not fit is refused, although smaller ones are accepted', async () => {
  const disks = await Disks.form([LARGE, LARGE, 8 * MIB])
  expect(await disks.failure(disks.client.put('key', 'v'.repeat(5 * MIB)))).toMatchObject({
    ...REFUSED,
    message: expect.stringContaining('needs 15 MiB') as unknown
  })
  expect(await disks.failure(disks.client.put('key', VALUE))).toBeUndefined()
})

test('the retry of a write that was logged before the disk filled up gets its original response', async () => {
  const disks = await Disks.form([SMALL, SMALL, SMALL])
  const { simulation, client } = disks
  await simulation.settle(client.put('key', 'first'))
  // The write is logged, but its commit takes at least three seconds, and the client sends it again every second.
  for (const index of [0, 1, 2]) disks.disk(index).slowness = 6000
  const outcome = client.put('key', 'second').then(
    () => 'written',
    (error: unknown) => error
  )
  await simulation.runFor(50)
  disks.foreign.push(SMALL / 2, SMALL / 2, SMALL / 2)
  for (const index of [0, 1, 2]) disks.disk(index).slowness = 1
  await simulation.runFor(1500)
  expect(disks.status(0).space.full).toBe(true)
  expect(await simulation.settle(outcome)).toBe('written')
  expect(await simulation.settle(client.get('key'))).toBe('second')
})

test('a node that joins with a nearly full disk gets no replicas until it has room, and blocks no writes', async () => {
  const disks = await Disks.form([LARGE, LARGE, LARGE, SMALL])
  const { simulation, cluster } = disks
  await disks.burst(40)
  disks.foreign[3] = 0.6 * SMALL
  const joiner = cluster.start(3)
  await simulation.runFor(30_000)
  expect([...joiner.replicas.values()].filter(({ data: copy, isMember }) => copy !== undefined || isMember)).toEqual([])
  const transfers = [0, 1, 2]
    .map(index => disks.status(index).transfers)
    .filter(({ handoversLeft }) => handoversLeft > 0)
  expect(transfers.reduce((sum, { pending }) => sum + pending.space, 0)).toBe(disks.status(3).partitions.seats)
  for (const { standsStill } of transfers)
    expect(standsStill).toMatchObject({ state: 'space', stores: [joiner.storeId] })
  expect(await disks.burst(40)).toHaveLength(40)

  disks.foreign[3] = 0
  await cluster.rest()
  await cluster.compareData()
})

// A joiner stops much earlier (margin.test.ts).
test('a node that returns stops receiving data before its disk overflows', async () => {
  const index = 2
  const capacities = [LARGE, LARGE, LARGE, LARGE]
  capacities[index] = SMALL
  const disks = await Disks.form(capacities, 1)
  const { simulation, cluster } = disks
  cluster.crash(index)
  await simulation.runFor(15_000)
  const written = await disks.burst(250)
  expect(written).toHaveLength(250)
  cluster.start(index)
  await simulation.runFor(30_000)
  // A node that was nearly full by its estimate of the pending writes takes no value until it has recovered.
  const fitsFrom = disks.status(index).space.full
    ? recoveryOf(SMALL / 2)
    : SMALL / 2 + WRITE_AMPLIFICATION * VALUE.length
  expect(disks.free(index), 'no other value fits').toBeLessThan(fitsFrom)
  expect(disks.free(index)).toBeGreaterThan(SMALL / 5)
  expect(await disks.keys()).toEqual(written)
  await simulation.settle(disks.client.clear({ gte: 'key 5' }))

  disks.capacities.fill(LARGE)
  await cluster.rest()
  await cluster.compareData()
})

test.each(seedsToRun(1))(
  'a full node holds back only its own replicas when their number is raised, also right after another change: seed %i',
  async seed => {
    expectMarks('handover: runs out of interim generations')
    const disks = await Disks.form([LARGE, LARGE, LARGE], seed, { replicas: 1 })
    const { simulation, cluster } = disks
    const written = await disks.burst(16)
    const sum = (count: (status: NodeStatus) => number): number =>
      [0, 1, 2].reduce((sum, index) => sum + count(disks.status(index)), 0)
    const setReplicas = (replicas: number): Promise<void> =>
      simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'replicas', replicas }))
    // Each round takes three generations in two epochs.
    for (let round = 0; round < 3; round++) {
      await disks.leaveFree(2, 2 ** 20)
      const own = disks.status(2).partitions.replicas
      await setReplicas(3)
      await simulation.runFor(10_000)
      expect([0, 1, 2].map(index => disks.status(index).partitions.replicas)).toEqual([8, 8, own])
      expect(sum(({ partitions }) => partitions.underReplicated)).toBe(8 - own)
      expect(sum(({ transfers }) => transfers.pending.space)).toBe(8 - own)
      disks.foreign[2] = 0
      await cluster.rest()
      await setReplicas(1)
      await cluster.rest()
    }
    const { members } = cluster.nodes.get(0)!.membership.configuration
    expect(members.some(({ metadata }) => EPOCH_TAG in metadata.tags)).toBe(true)
    for (const node of cluster.nodes.values())
      await simulation.settle(node.update({ tags: { ...node.membership.self.metadata.tags, rack: '1' } }))
    expect(await disks.keys()).toEqual(written)
    await cluster.compareData()
  }
)

test('a returning node that drops its snapshots for lack of space does not hold back a node that joins', async () => {
  const replication = { transfersMax: 1, logEntriesMax: 16, chunkBytes: 1024 }
  const disks = await Disks.form([LARGE, LARGE, LARGE, LARGE], 1, { replication, partitions: 4 })
  const { simulation, cluster } = disks
  cluster.crash(2)
  await simulation.runFor(15_000)
  await disks.burst(40)
  disks.foreign[2] = disks.free(2) - 2 ** 20
  for (let round = 0; round < 20; round++)
    await simulation.settle(
      Promise.all(Array.from({ length: 12 }, (_, key) => disks.client.put(`{${key}}${round}`, '')))
    )
  await simulation.runFor(4000)
  cluster.start(2)
  await simulation.runFor(5000)
  expect(disks.status(2).partitions.incomplete).toBe(4)
  await simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'replicas', replicas: 4 }))
  cluster.start(3)
  await simulation.runFor(40_000)
  expect(disks.status(3).partitions.replicas).toBe(4)
  disks.foreign[2] = 0
  await cluster.rest()
  await cluster.compareData()
})

test('an interim group keeps one replica in each zone', async () => {
  const disks = await Disks.form(new Array<number>(6).fill(LARGE), 1, { size: 6, zones: 3, partitions: 16 })
  const { simulation, cluster } = disks
  await disks.leaveFree(5, 2 ** 20)
  for (const index of [2, 0]) await simulation.settle(cluster.nodes.get(index)!.update({ weight: 0 }))
  await simulation.runFor(10_000)
  const replicasIn = (zone: number): number =>
    disks.status(zone).partitions.replicas + disks.status(zone + 3).partitions.replicas
  expect([0, 1, 2].map(replicasIn)).toEqual([16, 16, 16])
  expect(disks.status(0).partitions.replicas).toBe(0)
})
