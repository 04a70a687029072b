/**
 * When the leases of a service end, to the millisecond: rules T3, T4 and T7 of store/docs/service-protocol.md.
 *
 * Mutations caught: see the mutants of `store/service/` in mutant-list.ts.
 */
import { expect, test } from 'vitest'
import { divide, type Division } from '../../../store/service/division.ts'
import { History } from '../../../store/service/history.ts'
import { Keeper } from '../../../store/service/keeper.ts'
import { isValid, leaseFrom, leasesEnd, type Moment } from '../../../store/service/lease.ts'

const at = (now: number, wall = now): Moment => ({ now, wall: 1_000_000 + wall })
const division = (epoch: number, longestLeaseMs: number): Division => ({ ...divide({ epoch, members: [] }, 'x', 1), longestLeaseMs })

test('an owner acts for 95 % of a lease from when it asked, and others wait for 105 %', () => {
  const lease = leaseFrom(at(100), 2000)
  expect([1999, 2000].map(now => isValid(lease, at(now)))).toEqual([true, false])
  expect(leasesEnd(100, 2000)).toBe(2200)
})

test('a lease ends when the wall clock says that the machine was suspended, and not when it jumps back', () => {
  const lease = leaseFrom(at(100), 2000)
  expect([100, 2100, -1900].map(wall => isValid(lease, at(100, wall)))).toEqual([true, false, true])
})

test('a keeper grants each server a third of its own lease, and nothing beyond the proof', () => {
  const keeper = new Keeper()
  const [short, long] = [{ id: 'short', leaseMs: 600 }, { id: 'long', leaseMs: 6000 }]
  expect(keeper.grant(at(0), short, 1)).toBe(0)
  keeper.confirmed(at(0))
  expect([0, 470, 570].map(now => [short, long].map(server => keeper.grant(at(now), server, 1)))).toEqual([[200, 2000], [100, 2000], [0, 2000]])
  expect([keeper.endsIn(570, 'short', 2), keeper.endsIn(570, 'long', 2), keeper.endsIn(570, 'long', 1)]).toEqual([5, 2100, 0])
})

test('a successor waits for the longest lease of the earlier configurations, also after its server has left', () => {
  const history = new History(500)
  expect(history.enter(0, division(5, 500)).clearMs).toBe(525)
  expect(history.enter(1000, division(6, 8000)).clearMs).toBe(1525)
  expect(history.enter(2000, division(7, 500)).clearMs).toBe(10_400)
  expect(history.enter(3000, division(8, 500)).clearMs).toBe(10_400)
  history.forget()
  expect(history.enter(20_000, division(11, 500)).clearMs, 'what it missed may have had that lease, too').toBe(28_400)
  expect([8, 9, 10, 11].map(epoch => history.missed(epoch))).toEqual([false, true, true, false])
})
