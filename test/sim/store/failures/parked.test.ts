/**
 * A handover that is waiting for a permit, the rate limit or a grace period gets no regular ticks, and continues as
 * soon as the wait is over.
 */
import { afterEach, expect, test, vi } from 'vitest'
import { Replica } from '../../../../store/server/replication/replica.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { StoreFaults } from '../scenarios/faults.ts'

const PARTITIONS = 16
const GRACE_MS = 20_000
const RATE = 4000

afterEach(() => {
  vi.restoreAllMocks()
})

/** A parked leader gets ticks only after a message. */
const TICKS_PER_SECOND_MAX = 1

test('after a crash, handovers sleep through the grace period and in the queue, and still use the whole rate', async () => {
  const cluster = await StoreCluster.formed({
    seed: 1,
    size: 4,
    partitions: PARTITIONS,
    driftPercent: 0,
    replication: { rereplicateAfterMs: GRACE_MS, transfersMax: 1, transferBytesPerSecondMax: RATE, chunkBytes: 100 }
  })
  const { simulation } = cluster
  const client = await cluster.connect()
  await simulation.settle(
    client.batch(
      Array.from({ length: 1600 }, (_, key) => ({ type: 'put', key: `key ${key}`, value: 'x'.repeat(100) })),
      { atomic: false }
    )
  )
  await cluster.rest()
  new StoreFaults(cluster).victims.crash(3, false)
  await simulation.runFor(10_000)

  const ticks = { grace: 0, place: 0 }
  const graceLeftMs = [...cluster.nodes.values()].map(node => node.status().transfers.graceLeftMs ?? Infinity)
  const graceEndsAt = simulation.nowMs + Math.min(...graceLeftMs)
  expect(graceEndsAt).toBeLessThan(simulation.nowMs + GRACE_MS)
  let firstQuestionAt = Infinity
  const { apply } = Replica.prototype
  vi.spyOn(Replica.prototype, 'apply').mockImplementation(function (this: Replica, now, input) {
    const waits = input.kind === 'tick' ? this.leader?.handover.waitsFor(now) : undefined
    if (waits?.state === 'grace' || waits?.state === 'place') ticks[waits.state]++
    const effects = apply.call(this, now, input)
    if (effects.some(effect => effect.kind === 'send' && effect.message.kind === 'transferStart'))
      firstQuestionAt = Math.min(firstQuestionAt, simulation.nowMs)
    return effects
  })
  await simulation.runFor(5000)
  expect(ticks.grace).toBeLessThanOrEqual(5 * PARTITIONS * TICKS_PER_SECOND_MAX)

  await simulation.runFor(graceEndsAt - simulation.nowMs + 2000)
  expect(firstQuestionAt - graceEndsAt).toBeGreaterThanOrEqual(0)
  expect(firstQuestionAt - graceEndsAt).toBeLessThan(5)

  const busiest = [...cluster.nodes.values()].sort(
    (a, b) => b.status().transfers.waiting - a.status().transfers.waiting
  )[0]!
  const waiting = [...cluster.nodes.values()].reduce((sum, node) => sum + node.status().transfers.waiting, 0)
  const before = busiest.status().transfers.bytesSent
  ticks.place = 0
  let pauses = 0
  for (let look = 0; look < 50; look++) {
    const sent = busiest.status().transfers.bytesSent
    await simulation.runFor(60)
    if (busiest.status().transfers.bytesSent === sent) pauses++
  }
  expect(waiting).toBeGreaterThan(3)
  expect(ticks.place).toBeLessThanOrEqual(3 * waiting * TICKS_PER_SECOND_MAX)
  // The rate allows a chunk every 30 ms. Only the step from one partition to the next takes longer.
  expect(pauses).toBeLessThanOrEqual(3)
  expect(busiest.status().transfers.bytesSent - before).toBeGreaterThan(0.8 * 3 * RATE)
  await cluster.rest()
})
