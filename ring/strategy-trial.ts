/**
 * Tests a strategy on a synthetic cluster before real data depends on it.
 *
 * Every process computes placements independently, so all must use the same strategy. The name and version say which
 * strategy is intended. A digest of the trial results distinguishes different functions with the same name, as far as
 * the trial exercises them.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { plainCount } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { checkStrategy } from './validation.ts'
import { RingError } from './errors.ts'
import { foldPlacement } from './fold-placement.ts'
import type { PartitionIndex } from './partition.ts'
import type { PlacementStrategy, Roster } from './placement.ts'
import { encodeTable } from './table-codec.ts'
import { dataOf, type PlacementTable } from './table.ts'
import { tokenRing } from './token-ring.ts'

const OPTIONS = Object.freeze({ partitions: 32, replicas: 3 })

/** The stores present in each epoch. The cluster grows, loses stores, and regains one. */
const HISTORY: readonly (readonly number[])[] = Object.freeze([
  [1],
  [1, 2, 3],
  [1, 2, 3, 4, 5, 6],
  [2, 3, 5, 6],
  [1, 2, 3, 5, 6, 7]
])

const rosterOf = (present: readonly number[], index: number): Roster => ({
  epoch: index + 1,
  members: present.map(number => ({
    storeId: `trial-${number}` as StoreId,
    incarnation: index + 1,
    metadata: { zone: `zone-${number % 3}`, weight: 1 + (number % 2), tags: {} }
  }))
})

const isSame = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0

const BUILT_IN: readonly PlacementStrategy<PlacementTable>[] = Object.freeze([foldPlacement, tokenRing])

/**
 * The built-in strategy that computed a placement, or undefined for a custom strategy, which only the nodes have.
 * @internal
 */
export function strategyOf(placement: PlacementTable): PlacementStrategy<PlacementTable> | undefined {
  const { strategy, version } = dataOf(placement)
  return BUILT_IN.find(own => own.name === strategy && own.version === version)
}

/**
 * Validates a strategy and returns a fingerprint of its name, version and behaviour in the trial.
 * @throws {RingError} RING_INVALID_OPTIONS
 * @internal
 */
export function identify(strategy: PlacementStrategy<PlacementTable>): string {
  checkStrategy(strategy, 'the placement')
  const { name, version } = strategy
  const text = `${name} ${version}`
  if (BUILT_IN.includes(strategy)) return text
  const fail = (problem: string, cause?: unknown): never => {
    throw new RingError('RING_INVALID_OPTIONS', `the placement ${text} cannot be used: ${problem}`, { cause })
  }
  const hash = createHash('sha256')
  let before: PlacementTable | undefined
  for (const roster of HISTORY.map(rosterOf)) {
    const place = (): PlacementTable =>
      before === undefined ? strategy.first(roster, OPTIONS) : strategy.next(before, roster)
    let after: PlacementTable
    let encoded: Uint8Array
    try {
      after = place()
      encoded = encodeTable(after.data)
      if (!isSame(strategy.encode(after), encoded))
        fail('its encoding differs from that of its PlacementTable, which is all that a cluster stores')
      if (!isSame(encodeTable(place().data), encoded)) fail('it returns different results for the same input')
      if (!isSame(encodeTable(strategy.decode(encoded).data), encoded)) fail('it does not decode what it encoded')
    } catch (error) {
      if (error instanceof RingError && error.code === 'RING_INVALID_OPTIONS') throw error
      return fail(error instanceof Error ? error.message : String(error), error)
    }
    if (after.data.strategy !== name || after.data.version !== version)
      fail(`its state names ${after.data.strategy} ${after.data.version}`)
    if (after.epoch !== roster.epoch || after.partitions !== OPTIONS.partitions || after.replicas !== OPTIONS.replicas)
      fail('its state has the wrong epoch or size')
    const present = new Set(after.stores)
    for (let partition = 0; partition < OPTIONS.partitions; partition++) {
      const held = after.seats(partition as PartitionIndex).filter(store => present.has(store)).length
      const wanted = Math.min(OPTIONS.replicas, roster.members.length)
      if (held < wanted) fail(`partition ${partition} gets ${held} of ${plainCount(wanted, 'store')}`)
    }
    hash.update(encoded)
    before = after
  }
  return `${text} ${hash.digest('hex').slice(0, 8)}`
}
