/** Rule S37: the stamps of an idle cluster share their syncs, and are neither rarer nor slower for that. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { isStamp } from '../../../../store/server/log/entries.ts'
import { REPLICATION_DEFAULTS } from '../../../../store/server/node/setup/options.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const { expiryStampMs, tickMs } = REPLICATION_DEFAULTS
const DAY_MS = 86_400_000
/** A replica at rest gets one tick in ten, which may be run together with nine others. */
const TICK_DELAY_MS = 20 * tickMs

interface Shape extends Omit<StoreClusterOptions, 'seed'> {
  /** Gives the first node a zone of its own, so that it follows leaders that have little else in common. */
  readonly hasHub?: boolean
}

const DISTANT = { latencyMs: 20, jitterMs: 60 }
const SHAPES: readonly Shape[] = [
  { size: 3, partitions: 64 },
  { size: 5, partitions: 32, durability: 'os', network: DISTANT },
  { size: 12, partitions: 64, network: DISTANT, segmentFiles: true },
  { size: 30, partitions: 16, hasHub: true },
  { size: 1, partitions: 16, replicas: 1 }
]

/** CI omits 12 nodes, which are slow and differ from 5 only in their number. */
const isAffordable = (seed: number): boolean => ifExtended(true, SHAPES[seed % SHAPES.length]!.size !== 12)

function keyIn(partition: number, partitions: number): string {
  for (let number = 0; ; number++)
    if (partitionOf(Buffer.from(`key ${number}`), partitions) === partition) return `key ${number}`
}

/** Forms a cluster in which every partition has a TTL, and has logged it at another moment. */
async function clusterWithTtls(seed: number, shape: Shape) {
  const { size, partitions, replicas = 3, hasHub = false } = shape
  const cluster = new StoreCluster({ ...shape, seed })
  const { simulation } = cluster
  const start = (index: number, options = {}): unknown =>
    cluster.start(index, { ...(hasHub && { zone: index === 0 ? 'hub' : `zone ${index % 2}` }), ...options })
  start(0, { found: true, expect: size, partitions, replicas, seeds: [] })
  for (let index = 1; index < size; index++) start(index, { seeds: [cluster.addressOf(0)] })
  await simulation.settle(Promise.all(cluster.starts.values()))
  await cluster.rest()
  const client = await cluster.connect(60_000)
  for (let partition = 0; partition < partitions; partition++) {
    const ttlMs = simulation.random.pick([DAY_MS / 24, DAY_MS, 30 * DAY_MS])
    await simulation.settle(client.put(keyIn(partition, partitions), 'value', { ttlMs }))
    await simulation.runFor(expiryStampMs / partitions)
  }
  return { cluster, client, start }
}

/** The most partition time that a crash of a leader would lose now. */
function unloggedMs({ nodes, simulation }: StoreCluster): number {
  let most = 0
  for (const { address, replicas } of nodes.values()) {
    const now = simulation.host(address).environment.clock.now()
    for (const { leader } of replicas.values())
      if (leader?.serving === true)
        most = Math.max(most, leader.expiry.timeAt(now) - leader.data.log.timeAt(leader.data.commit))
  }
  return most
}

async function expectIdle(cluster: StoreCluster, when: string): Promise<void> {
  const { simulation, nodes } = cluster
  await cluster.rest()
  await simulation.runFor(2 * expiryStampMs)
  const syncs = (): number[] =>
    [...nodes.values()].map(({ address }) => simulation.host(address).disk('data').statistics.syncs)
  const [before, seconds] = [syncs(), 20]
  let unlogged = 0
  for (let ms = 0; ms < seconds * 1000; ms += tickMs) {
    await simulation.runFor(tickMs)
    unlogged = Math.max(unlogged, unloggedMs(cluster))
  }
  const most = Math.max(...syncs().map((count, index) => count - before[index]!))
  expect(most, `syncs ${when}`).toBeLessThanOrEqual(seconds)
  expect(unlogged, `time at risk ${when}`).toBeLessThanOrEqual(expiryStampMs + TICK_DELAY_MS)
}

test.each(seedsToRun(SHAPES.length).filter(isAffordable))(
  'seed %i: an idle node syncs at most once a second',
  async seed => {
    const shape = SHAPES[seed % SHAPES.length]!
    const { cluster, client, start } = await clusterWithTtls(seed, { ...shape, replication: { rereplicateAfterMs: 0 } })
    await cluster.simulation.settle(client.close())
    await expectIdle(cluster, 'at first')
    const victim = cluster.simulation.random.pick([...cluster.nodes.keys()])
    cluster.crash(victim)
    if (shape.size > 3) await expectIdle(cluster, 'after a failover')
    start(victim)
    await cluster.simulation.settle(cluster.starts.get(victim)!)
    start(shape.size)
    await expectIdle(cluster, 'after a restart and a join')
    await cluster.compareData()
  }
)

test('neither a request nor a close waits for the round of a stamp', async () => {
  const { cluster, client } = await clusterWithTtls(1, { size: 3, partitions: 2 })
  const { simulation } = cluster
  const [index, node] = [...cluster.nodes].find(([, { replicas }]) => replicas.get(0)!.isLeading)!
  const data = node.replicas.get(0)!.data!
  const untilStamp = (): Promise<unknown> =>
    simulation.run({
      untilMs: simulation.nowMs + 2 * expiryStampMs,
      until: () => data.commit < data.log.last && isStamp(data.log.decodedBody(data.log.last)),
      everyMs: 1
    })
  async function msUntilCommit(action: () => Promise<unknown>): Promise<number> {
    expect(await untilStamp()).toBe('condition')
    const [since, { last }, acted] = [simulation.nowMs, data.log, action()]
    await simulation.run({ untilMs: since + 1000, until: () => data.commit >= last, everyMs: 1 })
    const ms = simulation.nowMs - since
    await simulation.settle(acted)
    return ms
  }
  const limitMs = (await msUntilCommit(async () => {})) / 2
  const overwrite = (): Promise<void> => client.put(keyIn(0, 2), 'value', { keepTtl: true, ttlMs: 3_600_000 })
  expect(await msUntilCommit(overwrite)).toBeLessThan(limitMs)

  // A read-only transaction whose read is stale waits for the end of the log.
  let validate: (() => void) | undefined
  const readOnly = client.transaction(async tx => {
    await tx.getMany([keyIn(0, 2), keyIn(1, 2)])
    if (validate !== undefined) return
    await overwrite()
    await new Promise<void>(resolve => (validate = resolve))
  })
  const finish = (): Promise<void> => {
    validate!()
    return readOnly
  }
  expect(await msUntilCommit(finish)).toBeLessThan(limitMs)

  expect(await msUntilCommit(() => cluster.nodes.get(index)!.close())).toBeLessThan(limitMs)
})
