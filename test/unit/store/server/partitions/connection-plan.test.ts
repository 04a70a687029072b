/** A joiner dials its peers, and exactly those peers wait for it. */
import { expect, test } from 'vitest'
import { foldPlacement, plan } from '../../../../../ring/index.ts'
import { connectionPlan } from '../../../../../store/server/partitions/connection-plan.ts'
import { makeConfiguration } from '../../../../../store/testing/plugins/members.ts'

test.each([
  [3, 2],
  [30, 1],
  [100, 20]
])('%i stores are joined by %i', (size, count) => {
  const all = makeConfiguration(size + count)
  const before = foldPlacement.first({ ...all, members: all.members.slice(0, size) }, { partitions: 1024 })
  const after = foldPlacement.next(before, { ...all, epoch: all.epoch + 1 })
  const joiners = after.stores.filter(store => !before.stores.includes(store))
  const dialled = new Map(joiners.map(joiner => [joiner, connectionPlan(joiner, undefined, after, before.epoch).dial]))
  for (const store of before.stores) {
    const { dial, expect: expected } = connectionPlan(store, before, after, before.epoch)
    expect(expected).toEqual(joiners.filter(joiner => dialled.get(joiner)!.has(store)))
    expect(joiners.filter(joiner => dial.has(joiner))).toEqual([])
  }
  const { moves } = plan(before, after)
  const reached = moves.filter(({ partition, to }) => dialled.get(to)?.has(before.seats(partition)[0]!))
  expect(reached.length / moves.length, 'the share of senders that are dialled').toBeGreaterThan(0.85)
})
