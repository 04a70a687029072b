/** Rule S37: a cursor outlives any number of entries that change no key, and never skips a change. */
import { expect, test } from 'vitest'
import type { StoreError } from '../../../../store/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const LOG_ENTRIES = 8
/**
 * Only applied entries count towards the limit, and a follower that keeps logging applies them every 3 s
 * (tick-schedule.ts). The stamps of those 3 s must be well below `LOG_ENTRIES`.
 */
const STAMP_MS = 600
const DAY_MS = 86_400_000

test.each(seedsToRun(ifExtended(6, 2)))(
  'seed %i: a cursor is too old only if the log has lost a change after it',
  async seed => {
    const cluster = await StoreCluster.formed({
      seed,
      size: 3,
      partitions: 1,
      replication: {
        logEntriesMax: LOG_ENTRIES,
        expiryStampMs: STAMP_MS,
        rereplicateAfterMs: 0,
        ...(seed % 2 === 0 && { logMemoryBytesMax: 0 })
      }
    })
    const { simulation, nodes } = cluster
    const random = simulation.random.fork('steps')
    await cluster.rest()
    const client = await cluster.connect(120_000)
    const leader = () => [...nodes].find(([, { replicas }]) => replicas.get(0)?.leader?.serving === true)!
    await simulation.settle(client.put('session', 'value', { ttlMs: DAY_MS }))

    /** The model: all changes, and the cursor after each. */
    const changes: { key: string; version: number; cursor: string }[] = []
    async function change(): Promise<void> {
      const watch = await client.watch('order/').ready()
      const key = `order/${changes.length}`
      const version = await client.putEntry(key, 'paid')
      changes.push({ key, version, cursor: (await watch.next()).value!.cursor })
      await watch.return()
    }

    async function resume(index: number): Promise<string[] | string> {
      const watch = client.watch('order/', { since: changes[index]!.cursor })
      const keys: string[] = []
      try {
        while (keys.at(-1) !== changes.at(-1)!.key) keys.push((await watch.next()).value!.key)
        return keys
      } catch (error) {
        return keys.length === 0 ? (error as StoreError).code : keys
      } finally {
        await watch.return()
      }
    }

    let started = nodes.size
    async function start(indexes: readonly number[]): Promise<void> {
      const seeds = Array.from({ length: started }, (_, index) => cluster.addressOf(index))
      for (const index of indexes) cluster.start(index, { seeds })
      await simulation.settle(Promise.all(indexes.map(index => cluster.starts.get(index)!)))
      await cluster.rest()
    }
    const events = {
      async failedConditions() {
        for (let left = 2 * LOG_ENTRIES; left > 0; left--)
          await expect(simulation.settle(client.put('order/none', 'paid', { ifVersion: 1 }))).rejects.toThrow()
      },
      async failover() {
        const [index] = leader()
        cluster.crash(index)
        await simulation.runFor(5000)
        await start([index])
      },
      async restart() {
        const indexes = [...nodes.keys()]
        for (const index of indexes) cluster.crash(index)
        await start(indexes)
      },
      /** Replaces every replica by one that a full transfer has built. */
      async move() {
        for (const index of [...nodes.keys()]) {
          await start([started++])
          await simulation.settle(nodes.get(index)!.close())
          nodes.delete(index)
          await cluster.rest()
        }
      }
    }

    const outcomes = new Set<string>()
    for (const event of random.shuffle(Object.values(events))) {
      await simulation.settle(change())
      await simulation.runFor(random.pick([0, 1, 4]) * STAMP_MS)
      await simulation.settle(change())
      await simulation.runFor(3 * LOG_ENTRIES * STAMP_MS)
      await event()
      await simulation.runFor(random.pick([0, LOG_ENTRIES]) * STAMP_MS)
      const { compactedIndex } = leader()[1].replicas.get(0)!.data!.log
      expect(compactedIndex).toBeGreaterThan(changes.at(-1)!.version)
      await simulation.settle(change())
      for (let index = changes.length - 2; index >= 0; index--) {
        const missed = changes.slice(index + 1)
        const expected = missed[0]!.version <= compactedIndex ? 'WATCH_TOO_OLD' : missed.map(({ key }) => key)
        expect(await simulation.settle(resume(index)), `cursor ${index} after ${event.name}`).toEqual(expected)
        outcomes.add(typeof expected)
      }
    }
    expect(outcomes.size).toBe(2)
    await simulation.runFor(LOG_ENTRIES * STAMP_MS)
    for (let stamp = 0; stamp < 2 * LOG_ENTRIES; stamp++) {
      await simulation.runFor(STAMP_MS)
      for (const { replicas } of nodes.values()) {
        const { log } = replicas.get(0)!.data!
        expect(log.last - log.compactedIndex).toBeLessThanOrEqual(2 * LOG_ENTRIES)
      }
    }
  }
)
