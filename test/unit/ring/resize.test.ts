/** Changing the number of replicas takes one step, and moves as few replicas as possible. */
import { expect, test } from 'vitest'
import {
  beginStep,
  choosingPlacement,
  emptyTable,
  finishStep,
  foldPlacement,
  nextWithReplicas,
  type PlacementTable,
  plan,
  type RosterEntry,
  tokenRing,
  whatIf
} from '../../../ring/index.ts'
import { violationsOfStep } from '../../../store/testing/plugins/placement.ts'
import { entry, flat, racks, roster } from '../../../store/testing/plugins/rosters.ts'

const PARTITIONS = 128
const weighted = flat(9).map(({ storeId }, index) => entry(storeId, '', 1 + (index % 3)))
const CLUSTERS: readonly (readonly [string, readonly RosterEntry[]])[] = [
  ['5 stores', flat(5)],
  ['23 stores', flat(23)],
  ['weighted stores', weighted],
  ['3 zones', racks(3, 3)],
  ['6 zones', racks(6, 2)]
]
const CHANGES = [
  [3, 5],
  [5, 3],
  [3, 1],
  [1, 3],
  [3, 2]
] as const

const first = (members: readonly RosterEntry[], replicas: number, strategy = foldPlacement): PlacementTable =>
  strategy.first(roster(1, members), { partitions: PARTITIONS, replicas })

test.each(CLUSTERS)('with %s, moves only the replicas that are added, and leaves nothing for later', (_, members) => {
  for (const [from, to] of CHANGES) {
    const before = first(members, from)
    const after = nextWithReplicas(foldPlacement, before, roster(2, members), to)
    const { moves, lowerBound } = plan(before, after)
    expect([moves.length, lowerBound], `${from} to ${to}`).toEqual(Array(2).fill(PARTITIONS * Math.max(0, to - from)))
    expect(violationsOfStep(before, after)).toEqual([])
    expect(after.violations).toEqual(first(members, to).violations)
    expect(plan(after, foldPlacement.next(after, roster(3, members)))).toMatchObject({ moves: [], leaderChanges: 0 })
  }
})

test('keeps the slot epoch of a store that the strategy retains', () => {
  const before = first(flat(7), 5, tokenRing)
  const after = nextWithReplicas(tokenRing, before, roster(2, flat(7)), 2)
  expect(plan(before, after).moves).toEqual([])
  expect(violationsOfStep(before, after)).toEqual([])
})

test('drops absent stores first, and fills the missing replicas when stores join', () => {
  const degraded = foldPlacement.next(first(flat(3), 3), roster(2, flat(2)))
  const two = nextWithReplicas(foldPlacement, degraded, roster(3, flat(2)), 2)
  expect(two.violations).toEqual([])
  const five = nextWithReplicas(foldPlacement, two, roster(4, flat(2)), 5)
  expect(plan(two, five).moves).toEqual([])
  expect(foldPlacement.next(five, roster(5, flat(5))).violations).toEqual([])
})

test('passes the new number to a custom strategy, and previews it with whatIf', () => {
  const strategy = choosingPlacement({
    name: 'last',
    choose: (_, { stores, replicas }) => stores.slice(-replicas).map(({ storeId }) => storeId)
  })
  const { after, load } = whatIf(first(flat(5), 3, strategy), { replicas: 2 }, { strategy })
  expect(after.replicas).toBe(2)
  expect(load.map(({ replicas }) => replicas)).toEqual([0, 0, 0, PARTITIONS, PARTITIONS])
})

test('rejects an invalid number, and a strategy that ignores the number', () => {
  const before = first(flat(3), 3)
  const invalid = expect.objectContaining({ code: 'RING_INVALID_OPTIONS' }) as Error
  for (const replicas of [0, 17, 1.5])
    expect(() => nextWithReplicas(foldPlacement, before, roster(2, flat(3)), replicas)).toThrow(invalid)
  const fixed = {
    ...foldPlacement,
    next: () => finishStep(beginStep(emptyTable('fixed', 1, PARTITIONS, 3), roster(2, flat(3))), () => {})
  }
  expect(() => nextWithReplicas(fixed, before, roster(2, flat(3)), 2)).toThrow(invalid)
})
