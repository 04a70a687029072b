/**
 * `RebalanceStats` keeps only the latest epochs, however long a cluster runs.
 *
 * Mutations caught: pages are never dropped; a dropped page is recreated or stays on disk; the totals decrease when a
 * page is dropped, or after a restart.
 */
import { expect, test } from 'vitest'
import { RebalanceStats, PAGES_MAX } from '../../../../../../store/server/partitions/transfers/rebalance-stats.ts'

test('counters are summed, returned once for the disk, and restored after a restart', () => {
  const stats = new RebalanceStats()
  stats.add(7, 'planned', 1)
  stats.add(7, 'bytes', 100)
  stats.add(7, 'bytes', 20)
  const [[epoch, page] = [0, undefined]] = stats.takeChanged()
  expect([epoch, page]).toMatchObject([7, { planned: 1, bytes: 120, done: 0 }])
  expect(stats.takeChanged()).toEqual([])
  const next = new RebalanceStats()
  next.restore(epoch, page!)
  expect(next.page(7)).toEqual(page)
})

test('a new page replaces the oldest, also on disk, and the oldest is never recreated', () => {
  const stats = new RebalanceStats()
  for (let epoch = 1; epoch <= PAGES_MAX; epoch++) stats.restore(2 * epoch, { planned: 1, done: 1 })
  expect(stats.takeChanged()).toEqual([])
  stats.add(3 * PAGES_MAX, 'planned', 1)
  stats.add(2, 'superseded', 1)
  expect(stats.epochs()).toHaveLength(PAGES_MAX)
  expect(stats.epochs()[0]).toBe(4)
  const changed = new Map(stats.takeChanged())
  const nothing = stats.page(2)
  expect(changed).toEqual(
    new Map([
      [3 * PAGES_MAX, { ...nothing, planned: 1 }],
      [2, undefined],
      [0, { ...nothing, planned: 1, done: 1 }]
    ])
  )
  expect(stats.totals).toMatchObject({ planned: PAGES_MAX + 1, done: PAGES_MAX, superseded: 0 })
  const next = new RebalanceStats()
  for (const [epoch, page] of changed) if (page !== undefined) next.restore(epoch, page)
  expect(next.totals).toMatchObject({ planned: 2, done: 1 })
})
