/**
 * When a store counts as slow, and for how long.
 *
 * Mutations caught: the delay of the peers is ignored; a relapse does not lengthen the probation.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import type { Ending } from '../../../../../store/server/liveness/evidence/peer.ts'
import { SlowNodeDetector } from '../../../../../store/server/liveness/fitness/slow-node-detector.ts'
import { Roster } from '../../../../../store/server/liveness/evidence/roster.ts'

/** The delay of a store's timer that is due at a given time. */
type Lateness = (store: number, dueMs: number, watch: SlowNodeDetector) => number

/** The process runs in the first 20 ms of every 100, as under a CPU quota. */
const throttled = (dueMs: number): number => (dueMs % 100 < 20 ? 0 : 100 - (dueMs % 100))

class Stores {
  nowMs = 0
  readonly watches: SlowNodeDetector[]
  /** When each store became slow, or found another cause. */
  readonly demotions: { store: number; atMs: number; cause: unknown }[] = []
  messages = 0
  isMute = false
  readonly #rosters: Roster[]
  readonly #timers = new Map<number | symbol, { atMs: number; fire: () => void }>()

  /** @param arrivalMs when the response to a probe arrives. If set, store 0 tests its links */
  constructor(
    size: number,
    lateness: Lateness,
    {
      perSecond = (_store: number): number => 0,
      isCopying = false,
      arrivalMs = undefined as ((sentMs: number) => number) | undefined
    } = {}
  ) {
    const ids = Array.from({ length: size }, (_, store) => String(store) as StoreId)
    this.#rosters = ids.map(self => new Roster(self, () => new Set()))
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
              warn: ({ cause }) => {
                this.demotions.push({ store, atMs: this.nowMs, cause })
              }
            }
          },
          self,
          records: this.#rosters[store]!.peers,
          isReportOnly: false,
          peers: () => [...ids.slice(store + 1), ...ids.slice(0, store)],
          answered: () => (perSecond(store) * this.nowMs) / 1000,
          isCopying: () => isCopying,
          probes: () => ({ probesMissed: store === 0 && arrivalMs !== undefined ? this.nowMs : 0, probesLate: 0 }),
          contacts: {
            startTrial() {},
            probe: (_peer, then) => {
              const [sentMs, id] = [this.nowMs, Symbol()]
              const fire = (): void => {
                this.#timers.delete(id)
                then!(this.nowMs - sentMs)
              }
              this.#timers.set(id, { atMs: arrivalMs!(sentMs), fire })
            }
          },
          disk: {
            writingSince: () => Infinity,
            readingSince: () => Infinity,
            oldestKeyRead: () => undefined,
            testRead: done => done(),
            isProgressing: () => false,
            testWrite() {}
          },
          send: (to, message) => {
            this.messages++
            if (!this.isMute) this.watches[Number(to)]?.receive(self, message)
          },
          changed: () => {}
        })
    )
    for (const watch of this.watches) {
      this.changeView(watch, new Map(ids.map(id => [id, 1])), 'crashed')
      watch.start()
    }
  }

  changeView(watch: SlowNodeDetector, live: ReadonlyMap<StoreId, number>, ending: Ending): void {
    this.#rosters[this.watches.indexOf(watch)]!.changeView(this.nowMs, live)
    watch.changeView(live, () => ending)
  }

  run(ms: number): this {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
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

/** The process is frozen for the first `pauseMs` of every `periodMs`. */
const pausing = (dueMs: number, pauseMs: number, periodMs: number): number => Math.max(1, pauseMs - (dueMs % periodMs))

test.each([
  [400, 5000],
  [3000, 70_000],
  [40_000, 110_000]
])('stores that are on time send nothing, even with a pause of %i ms in every %i', (pauseMs, periodMs) => {
  const stores = new Stores(3, (store, dueMs) => (store === 0 ? pausing(dueMs, pauseMs, periodMs) : 1))
  expect(stores.run(600_000).messages).toBe(0)
})

test('repeated pauses of any length and period make one store slow, but none if all stores have them', () => {
  const random = new SeededRandom(1)
  for (let round = 0; round < 40; round++) {
    const pauseMs = 2500 + random.below(3000)
    const periodMs = pauseMs + 2000 + random.below(15_000)
    const phases = [0, 1, 2].map(() => random.below(periodMs))
    const all: Lateness = (store, dueMs) => pausing(dueMs + phases[store]!, pauseMs, periodMs)
    const alone = new Stores(3, (store, dueMs, watch) => (store === 0 ? all(store, dueMs, watch) : 1)).run(200_000)
    const label = `${pauseMs} of ${periodMs} ms`
    expect(alone.demotions, label).toMatchObject([{ store: 0 }])
    expect(alone.watches[0]!.status?.cause, label).toBe('pauses')
    expect(new Stores(3, all).run(200_000).demotions, label).toEqual([])
  }
})

test('earlier pauses of all stores do not hide a store that keeps pausing', () => {
  const stores = new Stores(3, (store, dueMs) => (store === 0 || dueMs < 60_000 ? pausing(dueMs, 2500, 5000) : 1))
  expect(stores.run(60_000).demotions).toEqual([])
  expect(stores.run(22_000).demotions).toMatchObject([{ store: 0 }])
})

test('no store is slow if all pause now and then, at random times', () => {
  const random = new SeededRandom(1)
  for (let round = 0; round < 10; round++) {
    const gapMs = (): number => -30_000 * Math.log(1 - random.next())
    // A first pause each, before which no store can know what is usual.
    const pausesAt = [5000, 5000, 5000]
    const stores = new Stores(3, (store, dueMs) => {
      if (dueMs < pausesAt[store]!) return 1
      pausesAt[store] = dueMs + 1600 + (dueMs < 120_000 ? 30_000 : gapMs())
      return 1600
    })
    expect(stores.run(600_000).demotions).toEqual([])
  }
})

test('links that fall further and further behind make a store slow within 20 s, but one long outage does not', () => {
  const behind = new Stores(3, () => 1, { arrivalMs: sentMs => 4 * sentMs - 3000 })
  expect(behind.run(20_000).demotions).toMatchObject([{ store: 0, cause: 'network' }])
  const outage = new Stores(3, () => 1, { arrivalMs: sentMs => (sentMs > 5000 ? Math.max(sentMs, 30_000) : sentMs) })
  expect(outage.run(60_000).demotions).toEqual([])
})

test('the log names each cause once', () => {
  const stores = new Stores(3, (store, dueMs) =>
    store > 0 ? 1 : dueMs % 200_000 < 100_000 ? throttled(dueMs) : pausing(dueMs, 2500, 10_000)
  )
  expect(stores.run(400_000).demotions.map(({ cause }) => cause)).toEqual(['cpu', 'pauses'])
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

test.each([
  ['new stores keep joining', false, (round: number) => [`new ${round}`]],
  ['one store keeps coming and going', true, (round: number) => (round % 2 === 0 ? ['flapping'] : [])]
])('while %s, a throttled store becomes slow: %s', (_, isSlow, extraIn) => {
  const stores = new Stores(3, first)
  for (let round = 0; round < 6; round++) {
    const live = new Map(['0', '1', '2', ...extraIn(round)].map(id => [id as StoreId, 1]))
    stores.changeView(stores.watches[0]!, live, 'closed')
    stores.run(8000)
  }
  expect(stores.demotions.length > 0).toBe(isSlow)
})

test('a store that is slow only while it leads gets ever longer probations', () => {
  const { demotions } = new Stores(3, (store, dueMs, watch) =>
    watch.status === undefined ? first(store, dueMs, watch) : 1
  ).run(3_000_000)
  const minutes = demotions.slice(1).map(({ atMs }, index) => Math.floor((atMs - demotions[index]!.atMs) / 60_000))
  expect(minutes).toEqual([0, 2, 8, 32])
})

test('peers forget a slow store that has restarted, or has been silent for its whole probation', () => {
  const stores = new Stores(3, first).run(20_000)
  stores.changeView(stores.watches[1]!, new Map([['0' as StoreId, 2]]), 'crashed')
  expect(stores.watches.map(({ stores }) => stores.size)).toEqual([1, 0, 1])
  stores.isMute = true
  expect(stores.run(20_000).watches[2]!.stores.size).toBe(1)
  expect(stores.run(15_000).watches[2]!.stores.size).toBe(0)
})

test('a store that has not heard of the probation for its removals cannot end it', () => {
  const stores = new Stores(3, () => 1)
  const [watch, flapping] = [stores.watches[1]!, '0' as StoreId]
  stores.isMute = true
  for (const incarnation of [2, 3]) {
    const live = new Map([flapping, '1' as StoreId].map(id => [id, id === flapping ? incarnation : 1]))
    stores.changeView(watch, live, 'vanished')
  }
  watch.receive(flapping, { kind: 'slow', forMs: 1000, onProbation: true })
  watch.receive(flapping, { kind: 'recovered' })
  expect([20_000, 15_000].map(ms => stores.run(ms).watches[1]!.stores.size)).toEqual([1, 0])
})

test('an announcement without a duration expires', () => {
  const stores = new Stores(3, () => 1)
  stores.watches[1]!.receive('0' as StoreId, { kind: 'slow' })
  expect([10_000, 10_000].map(ms => stores.run(ms).watches[1]!.stores.size)).toEqual([1, 0])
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

test('a joiner learns of a slow store although it has dropped the first notice', () => {
  const stores = new Stores(3, first).run(30_000)
  const [slow, member, joiner] = stores.watches as [SlowNodeDetector, SlowNodeDetector, SlowNodeDetector]
  const viewOf = (...incarnations: number[]) =>
    new Map(
      incarnations.flatMap((incarnation, store) => (incarnation > 0 ? [[String(store) as StoreId, incarnation]] : []))
    )
  slow.stop()
  stores.changeView(joiner, viewOf(0, 0, 2), 'closed')
  stores.changeView(member, viewOf(1, 1, 2), 'closed')
  stores.changeView(joiner, viewOf(1, 1, 2), 'closed')
  expect([...joiner.stores]).toEqual([])
  stores.run(2500)
  expect([...joiner.stores]).toEqual(['0'])
})
