/**
 * Custom strategies: a partition gets the chosen stores, and the rules for all strategies still hold.
 *
 * Mutations caught: a partition gets too few stores; an absent store is assigned; a throwing function stops the
 * placement; different functions with one name are not distinguished; a nondeterministic function is accepted.
 */
import { describe, expect, test } from 'vitest'
import {
  choosingPlacement,
  type ChoosingOptions,
  foldPlacement,
  type PartitionIndex,
  PlacementTable,
  plan,
  type Roster,
  type RosterEntry,
  tokenRing
} from '../../../ring/index.ts'
import { identify } from '../../../ring/strategy-trial.ts'
import { placementConformance } from '../conformance.ts'
import { flat, partitionIndexes, racks, roster, storeId } from '../../../store/testing/plugins/rosters.ts'
import { counts } from './model.ts'

const HOT = 5 as PartitionIndex
const tagged = (name: string, tags: Record<string, string>): RosterEntry => ({
  storeId: storeId(name),
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags }
})

/** Stores with the tag `hot` hold the hot partition. */
const pinned = choosingPlacement({
  name: 'pinned',
  choose: (partition, { stores }) =>
    partition === HOT ? stores.filter(({ tags }) => tags.hot === 'yes').map(store => store.storeId) : undefined
})

placementConformance('a strategy with pinned partitions', pinned)
placementConformance(
  'a strategy that leaves everything open to the token ring',
  choosingPlacement({ name: 'open', usual: tokenRing, choose: () => [] })
)

test('a partition gets the chosen stores first, then the fallback stores', () => {
  const others = flat(8)
  const first = pinned.first(roster(1, [...others, tagged('x', { hot: 'yes' })]), { partitions: 64 })
  expect([first.seats(HOT)[0], first.seats(HOT).length]).toEqual(['x', 3])
  const three = pinned.next(first, roster(2, [...others, ...['x', 'y', 'z'].map(name => tagged(name, { hot: 'yes' }))]))
  expect(three.seats(HOT)).toEqual(['x', 'y', 'z'])
  // y lost its tag, and x is gone.
  const again = pinned.next(three, roster(3, [...others, tagged('y', {}), tagged('z', { hot: 'yes' })]))
  expect([again.seats(HOT)[0], again.seats(HOT).length, again.violations.length]).toEqual(['z', 3, 0])
})

test('other partitions stay balanced, and nothing moves unnecessarily', () => {
  const members = [...flat(9), tagged('x', { hot: 'yes' })]
  let state = pinned.first(roster(1, members), { partitions: 256 })
  for (let epoch = 2; epoch < 6; epoch++) state = pinned.next(state, roster(epoch, members))
  const slots = [...counts(state).values()].map(count => count.seats)
  expect(Math.max(...slots) - Math.min(...slots)).toBeLessThanOrEqual(2)
  expect(plan(state, pinned.next(state, roster(6, members))).moves).toEqual([])
})

test('a function that throws or returns a non-array affects only that partition', () => {
  const failures: Error[] = []
  const make = (choose: ChoosingOptions['choose']): PlacementTable =>
    choosingPlacement({ name: 'faulty', choose, failed: error => failures.push(error) }).first(roster(1, racks(3, 2)), {
      partitions: 16
    })
  const usual = foldPlacement.first(roster(1, racks(3, 2)), { partitions: 16 })
  const wrong: ChoosingOptions['choose'][] = [
    () => {
      throw new Error('oh')
    },
    () => 'z0-s0' as never
  ]
  for (const choose of wrong) {
    const placement = make(choose)
    for (const partition of partitionIndexes(usual))
      expect(new Set(placement.seats(partition))).toEqual(new Set(usual.seats(partition)))
  }
  expect(failures.map(error => error.message)).toEqual([
    expect.stringMatching(/partition 0 in epoch 1.*fallback strategy placed it: oh/),
    expect.stringMatching(/did not return an array/)
  ])
})

describe('identify', () => {
  const named = (choose: ChoosingOptions['choose'], version = 1): string =>
    identify(choosingPlacement({ name: 'mine', version, choose }))

  test('distinguishes strategies by name, version and behaviour', () => {
    expect([identify(foldPlacement), identify(tokenRing)]).toEqual(['fold 1', 'token-ring 1'])
    const texts = [named(() => []), named(() => [], 2), named((_, { stores }) => stores.map(store => store.storeId))]
    expect(new Set(texts).size).toBe(3)
    expect(named(() => [])).toBe(texts[0])
    expect(texts[0]).toMatch(/^mine 1 [0-9a-f]{8}$/)
  })

  test('refuses strategies that break a rule', () => {
    let calls = 0
    const wrong: [Partial<typeof foldPlacement>, RegExp][] = [
      [
        choosingPlacement({ name: 'chance', choose: (_, { stores }) => [stores[++calls % stores.length]!.storeId] }),
        /different results for the same input/
      ],
      [{ ...foldPlacement, name: 'other' }, /names fold 1/],
      [
        { ...pinned, encode: state => Buffer.concat([pinned.encode(state), Buffer.from('more')]) },
        /differs from that of its PlacementTable/
      ],
      [
        {
          ...pinned,
          next: () => {
            throw new Error('not written yet')
          }
        },
        /not written yet/
      ],
      [
        { ...pinned, next: (state, { epoch }: Roster) => new PlacementTable({ ...state.data, epoch }) },
        /gets 1 of 3 stores/
      ]
    ]
    for (const [strategy, message] of wrong) expect(() => identify(strategy as typeof foldPlacement)).toThrow(message)
    const invalid = expect.objectContaining({ code: 'RING_INVALID_OPTIONS' }) as Error
    for (const options of [{ name: 'fold' }, { name: '' }, { name: 'a b' }, { version: -1 }, { choose: undefined }]) {
      expect(() => choosingPlacement({ name: 'x', choose: () => [], ...options } as ChoosingOptions)).toThrow(invalid)
    }
  })
})
