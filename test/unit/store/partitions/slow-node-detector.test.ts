/**
 * When a store counts as slow, and for how long.
 *
 * Mutations caught: the delay of the peers is ignored; a relapse does not lengthen the probation.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { SlowNodeDetector } from '../../../../store/partitions/slow-node-detector.ts'

/** The delay of a store's timer that is due at a given time. */
type Lateness = (store: number, dueMs: number, watch: SlowNodeDetector) => number

/** The process runs in the first 20 ms of every 100, as under a CPU quota. */
const throttled = (dueMs: number): number => (dueMs % 100 < 20 ? 0 : 100 - (dueMs % 100))

class Stores {
  nowMs = 0
  readonly watches: SlowNodeDetector[]
  /** When each store became slow. */
  readonly demotions: { store: number; atMs: number }[] = []
  messages = 0
  isMute = false
  readonly #timers = new Map<number, { atMs: number; fire: () => void }>()

  constructor(size: number, lateness: Lateness, { perSecond = (_store: number): number => 0, isCopying = false } = {}) {
    const ids = Array.from({ length: size }, (_, store) => String(store) as StoreId)
    this.watches = ids.map(
      (self, store) =>
        new SlowNodeDetector({
          environment: {
            clock: {
              now: () => this.nowMs,
              wallNow: () => this.nowMs,
              setTimer: (ms, fire) => {
                this.#timers.set(store, {
                  atMs: this.nowMs + ms + lateness(store, this.nowMs + ms, this.watches[store]!),
                  fire
                })
                return () => {
                  this.#timers.delete(store)
                }
              }
            },
            log: {
              ...silentLog,
              warn: () => {
                this.demotions.push({ store, atMs: this.nowMs })
              }
            }
          },
          self,
          peers: () => [...ids.slice(store + 1), ...ids.slice(0, store)],
          answered: () => (perSecond(store) * this.nowMs) / 1000,
          isCopying: () => isCopying,
          probesMissed: () => 0,
          contacts: { probe: () => {} },
          disk: {
            writingSince: () => Infinity,
            readingSince: () => Infinity,
            testRead: done => done(),
            testWrite() {}
          },
          send: (to, message) => {
            this.messages++
            if (!this.isMute) this.watches[Number(to)]!.receive(self, message)
          },
          changed: () => {}
        })
    )
    for (const watch of this.watches) {
      watch.changeView(new Map(ids.map(id => [id, 1])), () => 'crashed')
      watch.start()
    }
  }

  run(ms: number): this {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; ) {
      const next = [...this.#timers.values()].reduce((first, timer) => (timer.atMs < first.atMs ? timer : first))
      this.nowMs = next.atMs
      next.fire()
    }
    return this
  }
}

const first: Lateness = (store, dueMs) => (store === 0 ? throttled(dueMs) : 1)

test('a throttled store becomes slow within 20 s, stays slow, and all its peers know it', () => {
  const stores = new Stores(7, first).run(20_000)
  expect(stores.watches.map(({ stores }) => [...stores].join())).toEqual(Array(7).fill('0'))
  expect(stores.run(600_000).demotions).toHaveLength(1)
  expect(stores.watches[0]!.status).toMatchObject({ state: 'slow', peersDelayMs: 1 })
})

test('stores that are on time send nothing, even with occasional long pauses', () => {
  const stores = new Stores(3, (store, dueMs) => (store === 0 && dueMs % 5000 < 1000 ? 1000 - (dueMs % 5000) : 1)).run(
    600_000
  )
  expect(stores.messages).toBe(0)
})

test.each([0.3, 0.5, 0.9])('no store is slow if all are late at random, %f of the time', share => {
  const random = new SeededRandom(1)
  const stores = new Stores(20, () => (random.chance(share) ? -60 * Math.log(1 - random.next()) : 1)).run(300_000)
  expect(stores.demotions).toEqual([])
  expect(stores.messages / 20 / 300, 'messages per store and second').toBeLessThan(3)
})

test('no store is slow if all become late at the same time', () => {
  expect(new Stores(3, (_, dueMs) => (dueMs % 40_000 > 20_000 ? throttled(dueMs) : 0)).run(600_000).demotions).toEqual(
    []
  )
})

test('a store is not slow if it has far more requests than its peers, or runs transfers', () => {
  expect(new Stores(3, first, { perSecond: store => (store === 0 ? 20_000 : 100) }).run(60_000).demotions).toEqual([])
  expect(new Stores(3, first, { isCopying: true }).run(60_000).demotions).toEqual([])
  expect(new Stores(3, first, { perSecond: () => 20_000 }).run(60_000).demotions).toHaveLength(1)
})

test('a store that is slow only while it leads gets ever longer probations', () => {
  const { demotions } = new Stores(3, (store, dueMs, watch) =>
    watch.status === undefined ? first(store, dueMs, watch) : 1
  ).run(3_000_000)
  const minutes = demotions.slice(1).map(({ atMs }, index) => Math.floor((atMs - demotions[index]!.atMs) / 60_000))
  expect(minutes).toEqual([0, 2, 8, 32])
})

test('peers forget a slow store that has restarted or gone silent', () => {
  const stores = new Stores(3, first).run(20_000)
  stores.watches[1]!.changeView(new Map([['0' as StoreId, 2]]), () => 'crashed')
  expect(stores.watches.map(({ stores }) => stores.size)).toEqual([1, 0, 1])
  stores.isMute = true
  expect(stores.run(20_000).watches[2]!.stores.size).toBe(0)
})

test('stores that are equally slow ask each other rarely', () => {
  const stores = new Stores(7, (_, dueMs) => throttled(dueMs)).run(300_000)
  expect(stores.messages / 7 / 300, 'messages per store and second').toBeLessThan(0.5)
})

test.each([0, 7, 14, 21, 28])('a store that stays slow after its peers recover is noticed within 15 s (%i)', extra => {
  let isShared = true
  const stores = new Stores(7, (store, dueMs) => (isShared || store === 0 ? throttled(dueMs) : 1))
  stores.run(120_000 + extra * 1000)
  isShared = false
  expect(stores.run(15_000).demotions.map(({ store }) => store)).toEqual([0])
})
