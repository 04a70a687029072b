/** `reassign`, against a model that tries every way of rounding the shares. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { StoreId } from '../../../membership/model/index.ts'
import { reassign, type WeightedStore } from '../../../ring/internal.ts'

type Holders = readonly (StoreId | undefined)[]

const id = (index: number): StoreId => `s${index}` as StoreId
const storesOf = (weights: readonly number[]): WeightedStore[] =>
  weights.map((weight, index) => ({ storeId: id(index), weight }))
const countOf = (holders: Holders, store: StoreId): number => holders.filter(holder => holder === store).length

/** The counts that each store may have: its share, rounded down or up. */
function allowedCounts(partitions: number, stores: readonly WeightedStore[]): number[][] {
  const total = stores.reduce((sum, { weight }) => sum + weight, 0)
  return stores.map(({ weight }) => {
    const share = total === 0 ? partitions / stores.length : (partitions * weight) / total
    return [Math.floor(share), Math.ceil(share)]
  })
}

function fewestMoves(holders: Holders, stores: readonly WeightedStore[]): number {
  const roundings = allowedCounts(holders.length, stores).reduce<number[][]>(
    (all, counts) => all.flatMap(rounding => counts.map(count => [...rounding, count])),
    [[]]
  )
  const held = stores.map(({ storeId }) => countOf(holders, storeId))
  return Math.min(
    ...roundings
      .filter(counts => counts.reduce((sum, count) => sum + count) === holders.length)
      .map(counts => counts.reduce((moves, count, index) => moves + Math.max(0, count - held[index]!), 0))
  )
}

/** Holders may be missing, unknown or far from their shares. */
const inputs = fc.record({
  holders: fc.array(fc.option(fc.nat(7).map(id), { nil: undefined }), { maxLength: 40, size: 'max' }),
  stores: fc.array(fc.oneof(fc.nat(3), fc.nat(1000)), { minLength: 1, maxLength: 7 }).map(storesOf)
})

function check(holds: (holders: Holders, stores: WeightedStore[]) => void): Promise<void> {
  return fc.assert(
    fc.property(inputs, ({ holders, stores }) => holds(holders, stores)),
    { seed: 1, numRuns: 500 }
  )
}

test('gives every store its share, with the fewest moves', async () => {
  await check((holders, stores) => {
    const next = reassign(holders, stores)
    const allowed = allowedCounts(holders.length, stores)
    for (const [index, { storeId }] of stores.entries()) expect(allowed[index]).toContain(countOf(next, storeId))
    expect(next.filter(holder => stores.some(({ storeId }) => storeId === holder))).toHaveLength(holders.length)
    expect(next.filter((holder, partition) => holder !== holders[partition])).toHaveLength(fewestMoves(holders, stores))
  })
})

test('does not depend on the order of the stores, and leaves its own result unchanged', async () => {
  await check((holders, stores) => {
    const next = reassign(holders, stores)
    expect(reassign(holders, [...stores].reverse())).toEqual(next)
    expect(reassign(next, stores)).toEqual(next)
  })
})

test('rounds up the share of a joiner before it moves a partition between other stores', () => {
  // The shares are 3.75, 1.75 and 0.5.
  const next = reassign([0, 0, 0, 0, 0, 1].map(id), storesOf([15, 7, 2]))
  expect([0, 1, 2].map(index => countOf(next, id(index)))).toEqual([4, 1, 1])
})

test('names no holders if there are no stores', () => {
  expect(reassign([id(0), undefined], [])).toEqual([undefined, undefined])
})
