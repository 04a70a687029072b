/**
 * Blocks in simulated clusters (rule S17): they hand over to elections, handovers and view changes under faults, every
 * kind of write uses them, and neither a stalled partition nor a slow peer holds back another partition.
 */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { DiskMonitor } from '../../../../store/server/partitions/disk/disk-monitor.ts'
import { PeerChannel } from '../../../../store/server/peers/channel.ts'
import { LeaderLane, LeaderRun } from '../../../../store/server/plane/leader-lane.ts'
import { checkHistory } from '../../../../store/testing/verify/checker.ts'
import { runWorkload } from '../../../../store/testing/verify/workload.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { extendedCases } from '../../../extended.ts'
import { meterBlocks } from '../harness/block-meter.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { Victims } from '../scenarios/victims.ts'

const PARTITIONS = 8

/** One key in each partition. Each is its own tag. */
const keysOf = (partitions: number): string[] =>
  Array.from({ length: partitions }, (_, partition) => {
    let number = 0
    while (partitionOf(`key ${number}`, partitions) !== partition) number++
    return `key ${number}`
  })
const KEYS = keysOf(PARTITIONS)

afterEach(() => {
  vi.restoreAllMocks()
})

/** Returns a client that knows every partition's leader and has written to it. */
async function clientOf(cluster: StoreCluster): Promise<Client> {
  const { simulation } = cluster
  const client = await cluster.connect(60_000)
  await simulation.settle(Promise.all(keysOf(cluster.options.partitions).map(key => client.put(key, 'old'))))
  await simulation.runFor(100)
  return client
}

async function formed(options: Partial<StoreClusterOptions> = {}): Promise<[StoreCluster, Client]> {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: PARTITIONS, ...options })
  await cluster.rest()
  return [cluster, await clientOf(cluster)]
}

describe.each<[string, Partial<StoreClusterOptions>]>([
  ["segment files and durability 'sync'", { segmentFiles: true }],
  ["a storage plugin and durability 'os'", { durability: 'os' }]
])('with %s', (_, options) => {
  test('every kind of write reaches the followers in blocks, while a watch and a snapshot are open', async () => {
    const [{ simulation }, client] = await formed(options)
    const [key, other] = KEYS as [string, string]
    const watcher = client.watch('key')
    const snapshot = client.snapshot()
    await simulation.settle(Promise.all([watcher.ready(), snapshot.ready()]))
    const writes: Record<string, () => Promise<unknown>> = {
      put: () => client.put(key, 'new'),
      del: () => client.del(other),
      batch: () => client.batch([1, 2].map(number => ({ type: 'put', key: `{${key}}${number}`, value: 'new' }))),
      condition: () => client.put(other, 'new', { ifAbsent: true }),
      'failed condition': () =>
        expect(client.put(other, 'newer', { ifAbsent: true })).rejects.toMatchObject({ code: 'CONDITION_FAILED' }),
      'TTL and expiry': async () => {
        await client.put(other, 'brief', { ttlMs: 200 })
        await delay(simulation.clock, 1000)
        expect(await client.get(other)).toBeUndefined()
      },
      command: () => client.run('swap', { key, value: 'swapped' }, { tag: key }),
      transaction: () =>
        client.transaction(async tx => {
          for (const changed of [key, other]) await tx.put(changed, 'both')
        })
    }
    const counts = meterBlocks()
    for (const [kind, write] of Object.entries(writes)) {
      await simulation.settle(write())
      await simulation.runFor(100)
      const { logged, appends } = counts()
      expect({ kind, appends, isLogged: logged >= 2 }).toEqual({ kind, appends: 0, isLogged: true })
    }
    expect(await simulation.settle(client.get(key, { snapshot }))).toBe('old')
    const { value: change } = await simulation.settle(watcher[Symbol.asyncIterator]().next())
    expect(change).toMatchObject({ key, value: 'new' })
  })
})

describe('the other partitions of a block commit at their usual speed', () => {
  /** Writes to all partitions ten times, and returns those that have taken a retransmission's time for some write. */
  async function delayed({ simulation }: StoreCluster, client: Client): Promise<number[]> {
    const late = new Set<number>()
    for (let round = 0; round < 10; round++) {
      const waiting = new Set(KEYS.keys())
      for (const [partition, key] of KEYS.entries())
        void client.put(`{${key}}${round}`, 'new').then(() => waiting.delete(partition))
      await simulation.runFor(50)
      for (const partition of waiting) late.add(partition)
    }
    return [...late]
  }

  test('while one partition gets no acks', async () => {
    const [cluster, client] = await formed()
    const { send } = PeerChannel.prototype
    vi.spyOn(PeerChannel.prototype, 'send').mockImplementation(function (this: PeerChannel, to, partition, message) {
      if (partition !== 0 || message.kind !== 'appended') send.call(this, to, partition, message)
    })
    const { acknowledged } = LeaderRun.prototype
    vi.spyOn(LeaderRun.prototype, 'acknowledged').mockImplementation(function (this: LeaderRun, ...args) {
      return this.partition === 0 ? 'nothing' : acknowledged.apply(this, args)
    })
    const counts = meterBlocks()
    expect(await delayed(cluster, client)).toEqual([0])
    expect(counts().logged).toBeGreaterThanOrEqual(2 * 10 * (PARTITIONS - 1))
  })

  test.each(['disk', 'process'])("while a peer's %s hangs", async what => {
    const [cluster, client] = await formed()
    const { address, replicas } = cluster.nodes.get(2)!
    const led = [...KEYS.keys()].filter(partition => replicas.get(partition)!.isLeading)
    if (what === 'disk') cluster.simulation.host(address).disk('data').slowness = 100_000
    else cluster.simulation.host(address).pause()
    const counts = meterBlocks()
    expect(led).toEqual(expect.arrayContaining(await delayed(cluster, client)))
    expect(counts().logged).toBeGreaterThanOrEqual(10 * (PARTITIONS - led.length))
  })
})

test("a replica's batch reaches the disk after its run in the open block", async () => {
  const [cluster, client] = await formed()
  const { flushInto } = LeaderLane.prototype
  vi.spyOn(LeaderLane.prototype, 'flushInto').mockImplementation(function (this: LeaderLane, now, block) {
    flushInto.call(this, now, block)
    // No block takes a no-op, so the replica's flush logs it in a batch.
    this.append(now, { kind: 'noop' })
  })
  await cluster.simulation.settle(client.put('key', 'value'))
  await cluster.compareData()
})

test('a node without room for a block checks the space for each run, as for an append', async () => {
  const [cluster] = await formed()
  vi.spyOn(DiskMonitor.prototype, 'hasRoomFor').mockReturnValue(false)
  const counts = meterBlocks()
  await clientOf(cluster)
  expect(counts()).toMatchObject({ logged: 0, appends: 2 * PARTITIONS })
})

describe.each([
  [3, 'sync', 8],
  [3, 'os', 8],
  ...extendedCases([5, 'sync', 16], [5, 'os', 16], [12, 'sync', 32], [12, 'os', 32])
] as const)("%i nodes with durability '%s'", (size, durability, partitions) => {
  test.each(seedsToRun(1, durability === 'sync' ? 1 : 2))(
    'lose no write of a block to elections, handovers or view changes: seed %i',
    async seed => {
      const replication = { logEntriesMax: 64, batchEntriesMax: 8, rereplicateAfterMs: (seed % 2) * 60_000 }
      const [cluster, client] = await formed({ seed, size, partitions, durability, replication, segmentFiles: true })
      const { simulation } = cluster
      const { clock, random, network } = simulation
      const victims = new Victims(cluster)
      const counts = meterBlocks()
      const keys = keysOf(partitions)
      const acknowledged: string[] = []
      const puts: Promise<unknown>[] = []
      /** Writes to every partition in one task, so that each leader's node gets its writes in one turn. */
      const burst = (): void => {
        for (const key of keys.map(tag => `{${tag}}${puts.length}`)) {
          const put = client.put(key, key).then(
            () => acknowledged.push(key),
            (error: unknown) => {
              if (!(error instanceof StoreError)) throw error
            }
          )
          puts.push(put)
        }
      }
      /** Injects a fault while a block is on the wire or in flight to the disks, and writes again soon after. */
      const amidBlocks = async (fault: () => void): Promise<void> => {
        burst()
        await simulation.runFor(random.between(0.5, 4))
        fault()
        for (const pauseMs of [2, 20, 100, 400]) {
          await simulation.runFor(random.between(0, 2 * pauseMs))
          burst()
        }
      }
      const restart = async (index: number): Promise<void> => {
        await simulation.run({ untilMs: simulation.nowMs + 60_000, until: () => victims.down.includes(index) })
        await amidBlocks(() => victims.restart(index))
        await simulation.settle(cluster.starts.get(index)!)
      }
      const faults = [
        async (index: number) => {
          await amidBlocks(() => victims.crash(index, random.chance(0.5)))
          await restart(index)
        },
        async (index: number) => {
          await amidBlocks(() => victims.close(index))
          await restart(index)
        },
        (index: number) => amidBlocks(() => victims.pause(index, false, random.between(300, 2000))),
        (index: number) => amidBlocks(() => victims.slowDisk(index, 100, 1000)),
        () => amidBlocks(() => victims.join())
      ]

      const traffic = runWorkload(
        { clock, random: random.fork('traffic') },
        { clients: [client], workers: 3, operationsPerWorker: Infinity, thinkMs: 200, stopped: () => victims.healed }
      )
      network.faults.setEverywhere({ lossProbability: 0.02, duplicateProbability: 0.05, reorderProbability: 0.05 })
      for (const fault of random.shuffle(faults)) await fault(random.pick(victims.up))
      network.faults.heal()
      victims.heal()
      const [{ history }] = await simulation.settle(Promise.all([traffic, ...puts, ...cluster.starts.values()]))
      await cluster.rest()

      expect(checkHistory(history)).toMatchObject({ ok: true })
      expect(await simulation.settle(client.getMany(acknowledged))).toEqual(acknowledged)
      expect(acknowledged.length).toBeGreaterThan(0.9 * puts.length)
      await cluster.compareData()
      expect(cluster.oracle.generations, 'there were handovers').toBeGreaterThan(partitions)
      const { blocks, logged, declined } = counts()
      expect(logged, 'followers logged runs').toBeGreaterThan(puts.length / 4)
      if (HAS_USUAL_SEEDS) expect(declined, 'other runs became appends').toBeGreaterThan(0)
      expect(logged + declined, 'partitions shared blocks').toBeGreaterThan(blocks)
    }
  )
})
