/**
 * Transfers in a whole cluster: their concurrency, rate, order and progress reports.
 *
 * Mutations caught: a transfer starts without a permit (both tests); chunks ignore the rate limit (first test); permits
 * are granted in order of arrival (second test).
 */
import { expect, test } from 'vitest'
import type { TransfersStatus } from '../../../../store/protocol/cluster/status-parts.ts'
import { seedsToRun } from '../../../effort.ts'
import { logUniform, type Sent, worstExcess } from '../../../unit/rate-model.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const KEYS = 400
const VALUE = 'x'.repeat(1000)
const RATE = 20_000
/** The most by which a chunk exceeds `chunkBytes`: its last value, and the keys. */
const PIECE_BYTES_MAX = 4096 + 1100

const formed = (): Promise<StoreCluster> =>
  StoreCluster.filled(
    {
      seed: 1,
      size: 4,
      partitions: PARTITIONS,
      driftPercent: 0,
      replication: { rereplicateAfterMs: 0, transfersMax: 1, transferBytesPerSecondMax: RATE, chunkBytes: 4096 }
    },
    KEYS,
    VALUE
  )

/** Samples every store each 100 ms until the cluster is at rest. */
async function watched(cluster: StoreCluster, look: () => void): Promise<void> {
  const { simulation } = cluster
  for (let looks = 0; looks < 1200; looks++) {
    await simulation.runFor(100)
    look()
    if (cluster.unrest() === undefined) return
  }
  throw new Error(`not at rest: ${cluster.unrest()}\n${cluster.describe()}`)
}

test('each store sends a joining node one partition at a time within the rate limit, and reports progress until the end', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const told = new Map<number, TransfersStatus[]>()
  const start = simulation.nowMs
  const sentBefore = new Map<number, number>()
  for (const [index, node] of cluster.nodes) {
    told.set(index, [])
    node.on('progress', status => {
      told.get(index)!.push(status)
    })
    sentBefore.set(index, node.status().transfers.bytesSent)
  }
  cluster.start(4)
  let [most, waiting, sentAll] = [0, 0, 0]
  await watched(cluster, () => {
    sentAll = 0
    for (const [index, node] of cluster.nodes) {
      const { transfers } = node.status()
      const sent = transfers.bytesSent - (sentBefore.get(index) ?? 0)
      most = Math.max(most, transfers.running)
      waiting = Math.max(waiting, transfers.waiting)
      sentAll += sent
      // The bucket starts full, and one chunk may overdraw it.
      expect(sent).toBeLessThanOrEqual(RATE + (RATE * (simulation.nowMs - start)) / 1000 + PIECE_BYTES_MAX)
    }
  })
  expect(most).toBe(1)
  expect(waiting).toBeGreaterThan(0)
  // Enough data was sent for the limit to matter.
  expect(sentAll).toBeGreaterThan(4 * RATE)
  await simulation.runFor(2000)
  const busy = [...told.values()].filter(events => events.length > 0)
  expect(busy.length).toBeGreaterThan(0)
  for (const events of busy) expect(events.at(-1)).toMatchObject({ handoversLeft: 0, running: 0, waiting: 0 })
  expect(busy.some(events => events.some(({ handoversLeft, leftMs }) => handoversLeft > 0 && leftMs! > 0))).toBe(true)
  await cluster.compareData()
})

test('after a crash during a rebalance, partitions that lost a replica are transferred first', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  // Two nodes join at once, so that their transfers outlast the detection of the crash.
  cluster.start(4)
  cluster.start(5)
  await simulation.run({
    untilMs: simulation.nowMs + 20_000,
    until: () => [...cluster.nodes.values()].some(node => node.status().transfers.waiting > 0),
    everyMs: 20
  })
  cluster.crash(2)
  /** For each partition, whether it was waiting for a permit at the last sample. */
  let placeless = new Map<string, number>()
  let chosen = 0
  await watched(cluster, () => {
    const now = new Map<string, number>()
    for (const [index, node] of cluster.nodes) {
      const clock = simulation.host(node.address).environment.clock.now()
      const waiting = new Map<number, number>()
      for (const [partition, { leader, group, view }] of node.replicas) {
        if (leader?.serving !== true) continue
        const live = group!.members.filter(member => view!.live.has(member)).length
        const state = leader.handover.waitsFor(clock)?.state
        if (state === 'place') {
          waiting.set(partition, live)
          now.set(`${index} ${partition}`, live)
        } else if ((state === 'copying' || state === 'rate') && live === 3 && placeless.has(`${index} ${partition}`)) {
          // If it has got a permit since the last sample, no more urgent transfer may have been waiting throughout.
          for (const [other, otherLive] of placeless) {
            const [otherIndex, otherPartition] = other.split(' ').map(Number) as [number, number]
            if (
              otherIndex === index &&
              otherLive < live &&
              node.replicas.get(otherPartition)?.leader?.handover.waitsFor(clock)?.state === 'place'
            ) {
              throw new Error(
                `${node.address} copies partition ${partition}, while partition ${otherPartition} has ${otherLive} live replicas`
              )
            }
          }
        }
      }
      const lives = [...waiting.values()]
      if (lives.some(live => live < 3) && lives.includes(3)) chosen++
    }
    placeless = now
  })
  // Some stores had both kinds of transfer to choose from.
  expect(chosen).toBeGreaterThan(0)
  await cluster.compareData()
})

test.each(seedsToRun(2))('seed %i: large values keep to the rate limit, and do not look like a stall', async seed => {
  const replication = { transferBytesPerSecondMax: RATE, chunkBytes: 4096 }
  const cluster = await StoreCluster.formed({
    seed,
    size: 1,
    replicas: 1,
    partitions: PARTITIONS,
    driftPercent: 0,
    replication
  })
  const { simulation } = cluster
  const client = await cluster.connect()
  const largest = 7 * RATE
  for (let key = 0; key < 24; key++) {
    const bytes = key % 2 === 0 ? largest : logUniform(simulation.random, 100, largest)
    await simulation.settle(client.put(`key ${key}`, 'x'.repeat(bytes)))
  }
  await cluster.rest()
  const sender = cluster.nodes.get(0)!
  const sent: Sent[] = []
  let before = sender.status().transfers.bytesSent
  cluster.start(1)
  await watched(cluster, () => {
    const { bytesSent, standsStill } = sender.status().transfers
    expect(standsStill).toBeUndefined()
    if (bytesSent > before) sent.push({ atMs: simulation.nowMs, bytes: bytesSent - before })
    before = bytesSent
  })
  expect(sent.reduce((sum, { bytes }) => sum + bytes, 0)).toBeGreaterThan(3 * largest)
  // The samples are 100 ms apart.
  expect(worstExcess(sent, RATE)).toBeLessThanOrEqual(1.1 * RATE + largest + PIECE_BYTES_MAX)
  await cluster.compareData()
})
