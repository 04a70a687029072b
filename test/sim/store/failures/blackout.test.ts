/**
 * The whole cluster loses power while clients write, and unsynced data is lost. The nodes return in any order over
 * several seconds, with all, one or none of them at their old addresses. No data moves, no acknowledged write is lost
 * (with durability 'os', no synced write), and the cluster recovers within a bounded time.
 *
 * Mutations caught: a returning node ignores its seeds, the addresses of its last configuration, or the addresses that
 * peers name; returned nodes do not wait for the rest; batches that must be synced are not; the logs of stores that
 * lost unsynced entries count as complete.
 */
import { describe, expect, test } from 'vitest'
import type { Clock } from '../../../../membership/environment/environment.ts'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { RebalanceCounter } from '../../../../store/protocol/cluster/status-parts.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const SEEDS_PER_TEST = 2
const PARTITIONS = 16
const WORKERS = 8
/** The delay between a response and the worker's next write. */
const THINK_MS = 50
/** All nodes return within this time. It is less than `restartDeadlineMs`, so no subset continues alone. */
const RETURN_MS_MAX = 9000
/** The time allowed from the last node's return until full recovery. */
const REST_MS_MAX = 10_000

const keyOf = (worker: number): string => `key ${worker}`
const elsewhere = (index: number): string => `10.2.0.${index + 1}:8000`

/** One worker's sequential writes to its own key: 0, 1, 2 and so on. */
class Writer {
  readonly key: string
  readonly done: Promise<void>
  /** The highest number that was sent, and the highest that was acknowledged. */
  sent = -1
  acknowledged = -1
  #over = false

  constructor(client: Client, key: string, clock: Clock) {
    this.key = key
    this.done = this.#run(client, clock)
  }

  stop(): Promise<void> {
    this.#over = true
    return this.done
  }

  async #run(client: Client, clock: Clock): Promise<void> {
    while (!this.#over) {
      const number = ++this.sent
      try {
        await client.put(this.key, String(number))
        this.acknowledged = number
      } catch (error) {
        // A write without a response may or may not have been applied.
        if (!(error instanceof StoreError)) throw error
      }
      await new Promise<void>(resolve => {
        clock.setTimer(THINK_MS, resolve)
      })
    }
  }
}

/** The addresses and seeds with which the nodes return. */
interface Return {
  readonly addresses: 'the same' | 'new but for one' | 'all new'
  /** The indexes of a returning node's seeds, given all nodes in their order of return. */
  readonly seedsOf: (index: number, order: readonly number[]) => number[]
}

const returns: readonly Return[] = [
  { addresses: 'the same', seedsOf: () => [] },
  // Every node has the unchanged address on disk.
  { addresses: 'new but for one', seedsOf: () => [] },
  // One node has no seeds, and is the seed of all others.
  { addresses: 'all new', seedsOf: (index, order) => (index === order.at(-1) ? [] : [order.at(-1)!]) },
  // Each node has one seed, and together they form a chain.
  { addresses: 'all new', seedsOf: (index, order) => order.slice(order.indexOf(index) + 1).slice(0, 1) }
]

interface Blackout {
  readonly cluster: StoreCluster
  readonly writers: readonly Writer[]
  /** By writer, the highest number that must survive. */
  readonly floor: readonly number[]
  readonly random: SeededRandom
}

/** Forms a cluster, starts writers, and cuts the power to all nodes. */
async function blackout(seed: number, durability: NonNullable<NodeOptions['durability']>): Promise<Blackout> {
  const size = 3 + (seed % 4)
  const network = { lossProbability: (seed % 3) * 0.01 }
  // Log rotation may lose an unsynced batch that precedes a synced one. Under 'os', such a store detects that at
  // startup and is replaced.
  const disk = { rotationProbability: durability === 'sync' ? 0.05 : 0 }
  const cluster = await StoreCluster.formed({
    seed,
    size,
    partitions: PARTITIONS,
    durability,
    network,
    disk,
    replication: { rereplicateAfterMs: 0 }
  })
  const { simulation } = cluster
  const random = simulation.random.fork('test')
  const client = await cluster.connect(20_000)
  const writers = Array.from({ length: WORKERS }, (_, worker) => new Writer(client, keyOf(worker), simulation.clock))
  await simulation.runFor(random.between(200, 1500))
  let floor = writers.map(({ acknowledged }) => acknowledged)
  if (durability === 'os') {
    // Every node syncs a metadata update, and with it all earlier writes.
    await simulation.settle(cluster.nodes.get(0)!.update({ tags: { synced: 'yes' } }))
    const agree = (): boolean => new Set([...cluster.nodes.values()].map(node => node.status().epoch)).size === 1
    expect(await simulation.run({ untilMs: simulation.nowMs + 10_000, until: agree }), 'all have synced').toBe(
      'condition'
    )
    await simulation.runFor(random.between(0, 500))
  }
  for (const index of random.shuffle([...cluster.nodes.keys()])) {
    cluster.crash(index, true)
    if (random.chance(0.3)) await simulation.runFor(random.between(0, 20))
  }
  if (durability === 'os') cluster.oracle.acceptLoss()
  else floor = writers.map(({ acknowledged }) => acknowledged)
  await simulation.runFor(random.between(0, 5000))
  return { cluster, writers, floor, random }
}

/** Restarts all nodes. Resolves when the last one returns. */
async function comeBack({ cluster, random }: Blackout, { addresses, seedsOf }: Return): Promise<void> {
  const {
    simulation,
    options: { size }
  } = cluster
  const order = random.shuffle(Array.from({ length: size }, (_, index) => index))
  const staying = random.below(size)
  for (const index of order)
    if (addresses === 'all new' || (addresses === 'new but for one' && index !== staying))
      cluster.move(index, elsewhere(index))
  const delays = order.map(() => random.between(0, RETURN_MS_MAX))
  order.forEach((index, turn) => {
    simulation.schedule(delays[turn]!, undefined, () => {
      cluster.start(index, { seeds: seedsOf(index, order).map(seed => cluster.addressOf(seed)) })
    })
  })
  await simulation.runFor(Math.max(...delays) + 1)
}

/** The rebalance counters of all nodes, summed since the cluster formed. */
function counted(
  { nodes }: StoreCluster,
  fields: readonly RebalanceCounter[]
): Partial<Record<RebalanceCounter, number>> {
  const pages = [...nodes.values()].flatMap(node => node.status().rebalances)
  return Object.fromEntries(fields.map(field => [field, pages.reduce((sum, page) => sum + page[field], 0)]))
}

/** A client that still knows one valid address can continue. */
async function goOn({ cluster: { simulation }, writers }: Blackout): Promise<void> {
  const before = writers.map(({ acknowledged }) => acknowledged)
  const moved = (): boolean => writers.every(({ acknowledged }, worker) => acknowledged > before[worker]!)
  expect(await simulation.run({ untilMs: simulation.nowMs + 5000, until: moved }), 'all writers continue').toBe(
    'condition'
  )
}

async function recover(seed: number, durability: NonNullable<NodeOptions['durability']>, how: Return): Promise<void> {
  const dark = await blackout(seed, durability)
  const { cluster, writers, floor } = dark
  const { simulation } = cluster
  await comeBack(dark, how)
  await cluster.rest(REST_MS_MAX)
  if (how.addresses !== 'all new') await goOn(dark)
  const again = await cluster.connect(20_000)
  await simulation.settle(Promise.all(writers.map(writer => writer.stop())))
  const found = await simulation.settle(again.getMany(writers.map(({ key }) => key)))
  writers.forEach(({ key, sent }, worker) => {
    const value = Number(found[worker] ?? -1)
    expect(value, `${key}, of which ${floor[worker]} is to be there`).toBeGreaterThanOrEqual(floor[worker]!)
    expect(value, `${key}, of which ${sent} was the last that was sent`).toBeLessThanOrEqual(sent)
  })
  expect(counted(cluster, ['planned', 'snapshots', 'restarted', 'repaired', 'duplicates', 'bytes'])).toEqual({
    planned: 0,
    snapshots: 0,
    restarted: 0,
    repaired: 0,
    duplicates: 0,
    bytes: 0
  })
  expect(cluster.doubts).toBe(false)
  await cluster.compareData()
}

describe('a blackout of the whole cluster', () => {
  for (const durability of ['sync', 'os'] as const) {
    for (const [number, how] of returns.entries()) {
      const seeds = seedsToRun(ifExtended(4, 1), 1 + 4 * number)
      for (let first = 0; first < seeds.length; first += SEEDS_PER_TEST) {
        const some = seeds.slice(first, first + SEEDS_PER_TEST)
        test(`${durability}, addresses ${how.addresses} (${number}): seeds ${some[0]} to ${some.at(-1)}`, async () => {
          for (const seed of some) await recover(seed, durability, how)
        })
      }
    }
  }
})
