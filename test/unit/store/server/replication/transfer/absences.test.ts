/** How each process times the absence of a store. */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/configuration.ts'
import { Absences } from '../../../../../../store/server/replication/transfer/grace-period.ts'

const GRACE_MS = 1000
const departures = (stores: Record<string, number>): ReadonlyMap<StoreId, number> =>
  new Map(Object.entries(stores) as [StoreId, number][])
const since = (absences: ReadonlyMap<StoreId, { since: number }>): Record<string, number> =>
  Object.fromEntries([...absences].map(([store, absence]) => [store, absence.since]))

describe('the absence of a store', () => {
  test('counts from the first configuration without it, and later configurations do not reset it', () => {
    const absences = new Absences(GRACE_MS)
    absences.changeView(0, 1, departures({}))
    expect(since(absences.changeView(500, 2, departures({ A: 2 })))).toEqual({ A: 500 })
    expect(since(absences.changeView(900, 3, departures({ A: 2, B: 3 })))).toEqual({ A: 500, B: 900 })
    expect(since(absences.changeView(1400, 4, departures({ A: 2, B: 3 })))).toEqual({ A: 500, B: 900 })
  })

  test('is forgotten for good after the grace period', () => {
    const absences = new Absences(GRACE_MS)
    absences.changeView(0, 1, departures({ A: 1 }))
    for (let epoch = 2; epoch < 50; epoch++) {
      const known = since(absences.changeView(300 * (epoch - 1), epoch, departures({ A: 1 })))
      expect(known, `epoch ${epoch}`).toEqual(300 * (epoch - 1) <= GRACE_MS ? { A: 0 } : {})
    }
  })

  test('is held under another placement strategy, until a new store joins (S33)', () => {
    const absences = new Absences(GRACE_MS)
    const [absent, hold] = [departures({ A: 1 }), { until: 9000, ownersOnly: false }]
    absences.changeView(0, 1, absent)
    expect([...absences.changeView(5000, 2, absent, false, new Set(), hold).values()]).toMatchObject([
      { heldUntil: 9000 }
    ])
    expect(absences.changeView(6000, 3, absent, true, new Set(), hold).size).toBe(0)
  })

  test('starts over if the store returns and leaves again', () => {
    const absences = new Absences(GRACE_MS)
    absences.changeView(0, 1, departures({}))
    absences.changeView(100, 2, departures({ A: 2 }))
    absences.changeView(200, 3, departures({}))
    expect(since(absences.changeView(300, 4, departures({ A: 4 })))).toEqual({ A: 300 })
  })

  test('counts from the start of this process, or from the first configuration after a gap', () => {
    const absences = new Absences(GRACE_MS)
    expect(since(absences.changeView(100, 9, departures({ A: 5 })))).toEqual({ A: 100 })
    expect(since(absences.changeView(200, 14, departures({ A: 5, B: 12 })))).toEqual({ A: 100, B: 200 })
  })

  test('counts as expired if its configuration is too old to be remembered', () => {
    const absences = new Absences(GRACE_MS)
    absences.changeView(0, 1, departures({ A: 1 }))
    for (let epoch = 2; epoch <= 1024; epoch++) absences.changeView(1, epoch, departures({ A: 1 }))
    expect(since(absences.changeView(2, 1025, departures({ A: 1, B: 2 })))).toEqual({ B: 1 })
  })
})
