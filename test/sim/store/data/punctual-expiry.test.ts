/**
 * A key is deleted within a second after its TTL and never before, whatever the length of the TTL and however often it
 * has been renewed (rule S41). Nothing reads the keys, so only the leaders' own searches can remove them.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const DAY_MS = 86_400_000
const LATE_MS_MAX = 1000
const KEYS = 60

const form = (seed: number, max = LEVELS.max): Promise<StoreCluster> =>
  StoreCluster.formed({ seed, size: 3, partitions: 4, driftPercent: 0, levels: { min: LEVELS.min, max } })

/** Each restarts the TTL of a key that exists. */
const RENEWALS: readonly ((client: Client, key: string, ttlMs: number) => Promise<unknown>)[] = [
  (client, key, ttlMs) => client.put(key, '1', { ttlMs }),
  (client, key, ttlMs) => client.touch(key, { ttlMs }),
  (client, key, ttlMs) => client.increment(key, 1, { ttlMs }),
  (client, key, ttlMs) => client.del(key).then(() => client.put(key, '1', { ttlMs })),
  (client, key, ttlMs) => client.put(key, '1', { ttlMs }).then(() => client.increment(key)),
  (client, key, ttlMs) =>
    client.transaction(async tx => {
      await tx.put(key, '1', { ttlMs })
      await tx.put(`other/${key}`, 'x'.repeat(100))
    })
]

test.each(seedsToRun(ifExtended(2, 1)))('watchers see each key expire on time (seed %i)', async seed => {
  const cluster = await form(seed)
  const { simulation } = cluster
  const random = simulation.random.fork('punctual')
  const client = await cluster.connect()
  const sleep = (ms: number): Promise<void> => new Promise(resolve => simulation.clock.setTimer(ms, resolve))
  const watch = await simulation.settle(client.watch('key/').ready())
  const events: { readonly key: string; readonly at: number }[] = []
  const watched = (async (): Promise<void> => {
    for await (const { key, reason } of watch) if (reason === 'expired') events.push({ key, at: simulation.nowMs })
  })()
  /** Returns the times between which the key's last TTL ends. */
  const live = async (key: string): Promise<{ key: string; from: number; to: number }> => {
    let renew = RENEWALS[0]!
    for (let left = random.pick([0, 1, 5]); ; left--) {
      const ttlMs = Math.ceil(random.pick(left > 0 ? [20_000, 30 * DAY_MS] : [2000, 150_000]) * (0.5 + random.next()))
      const sentAt = simulation.nowMs
      await renew(client, key, ttlMs)
      // The partition time counts whole milliseconds.
      if (left === 0) return { key, from: sentAt + ttlMs - 1, to: simulation.nowMs + ttlMs }
      await sleep(random.pick([0, 300, 3000]))
      renew = random.pick(RENEWALS)
    }
  }
  const ends = await simulation.settle(Promise.all(Array.from({ length: KEYS }, (_, index) => live(`key/${index}`))))
  await simulation.runFor(Math.max(...ends.map(({ to }) => to)) + LATE_MS_MAX - simulation.nowMs)

  expect(events.map(({ key }) => key).sort()).toEqual(ends.map(({ key }) => key).sort())
  for (const { key, from, to } of ends) {
    const { at } = events.find(event => event.key === key)!
    expect(at, key).toBeGreaterThanOrEqual(from)
    expect(at, key).toBeLessThanOrEqual(to + LATE_MS_MAX)
  }
  await simulation.settle(Promise.all([watch.return(), watched]))
})

test.each([1, 30, 365])('a TTL of %i days is not rounded', async days => {
  const cluster = await form(1)
  const { simulation } = cluster
  const client = await cluster.connect()
  const ttlMs = days * DAY_MS
  for (const renew of RENEWALS) {
    const sentAt = simulation.nowMs
    const entry = await simulation.settle(renew(client, 'key', ttlMs).then(() => client.getEntry('key')))
    expect(entry!.ttlMs).toBeLessThanOrEqual(ttlMs)
    expect(entry!.ttlMs).toBeGreaterThanOrEqual(ttlMs - (simulation.nowMs - sentAt) - 1)
  }
})

test('at level 6, renewals share an expiry time, because older nodes keep an index record for each', async () => {
  const cluster = await form(1, 6)
  const { simulation } = cluster
  const client = await cluster.connect()
  const ends: number[] = []
  for (let renewal = 0; renewal < 2; renewal++) {
    await simulation.settle(client.put('key', '1', { ttlMs: 30 * DAY_MS }))
    ends.push((await simulation.settle(client.getEntry('key')))!.ttlMs! + simulation.nowMs)
    await simulation.runFor(5000)
  }
  expect(Math.abs(ends[1]! - ends[0]!)).toBeLessThan(LATE_MS_MAX)
})
