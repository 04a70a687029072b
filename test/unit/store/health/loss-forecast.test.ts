/** Whether the loss of a node or zone would fit. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { foldPlacement, type RosterEntry } from '../../../../ring/index.ts'
import { initialOwnership } from '../../../../ring/internal.ts'
import { describeLoss, forecastLosses } from '../../../../store/health/loss-forecast.ts'
import { previewChange, type PreviewedState } from '../../../../store/health/preview.ts'
import { INITIAL_CONTROLS } from '../../../../store/protocol/cluster/cluster-change.ts'

const REPLICA_BYTES = 1000

/** A name such as `a1` is in zone `a`. A number has no zone. */
const entry = (name: string): RosterEntry => ({
  storeId: name as StoreId,
  incarnation: 1,
  metadata: { weight: 1, zone: name.replace(/\d+/, '') }
})

function stateOf(names: string): PreviewedState {
  const roster = { epoch: 1, members: names.split(' ').map(entry) }
  const placement = foldPlacement.first(roster, { partitions: 256, replicas: 3 })
  return { placement, ownership: initialOwnership(placement), controls: INITIAL_CONTROLS }
}

/** The losses that do not fit after `join`, if each node has room to grow to `factor` times its data. */
function losses(names: string, factor: number, join: string[] = []): ReturnType<typeof forecastLosses> {
  const state = stateOf(names)
  const nodes = state.placement!.stores.map(storeId => {
    const replicas = state.placement!.partitionsOf(storeId).length
    const liveBytes = replicas * REPLICA_BYTES
    const freeBytes = 70_000 + Math.round((factor - 1) * liveBytes)
    return {
      storeId,
      replicas,
      space: { liveBytes, freeBytes, reserveBytes: 50_000, marginBytes: 20_000, full: false }
    }
  })
  return forecastLosses(previewChange(state, { join: join.map(entry) }, foldPlacement).state, foldPlacement, nodes)
}

const SIX = 'a1 a2 b1 b2 c1 c2'

test.each([
  { names: '1 2 3', factor: 1, lost: [] },
  { names: '1 2 3 4 5', factor: 1.2, lost: ['node'] },
  { names: '1 2 3 4 5', factor: 1.27, lost: [] },
  { names: SIX, factor: 1.4, lost: ['node', 'zone'] },
  { names: SIX, factor: 1.9, lost: ['node'] },
  { names: SIX, factor: 2, lost: [] },
  { names: 'a1 a2 a3 a4 b1 b2 b3 b4 c1 c2 c3 c4', factor: 1.4, lost: ['zone'] },
  { names: 'a1 a2 a3 a4 b1 b2 b3 b4 c1 c2 c3 c4', factor: 1.6, lost: [] }
])('$names with room for $factor times their data cannot repair $lost', ({ names, factor, lost }) => {
  expect(losses(names, factor).map(({ lost }) => lost)).toEqual(lost)
})

test('counts the space that the planned change frees', () => {
  expect(losses(SIX, 1.1, ['a3', 'b3', 'c3'])).toEqual([])
})

test('names the lost node, and the one that lacks room', () => {
  expect(describeLoss(losses(SIX, 1.5)[0]!, { a1: 'a1:7000', a2: 'a2:7000' })).toBe(
    'the loss of a1:7000 would not fit: a2:7000 would need about 125 KiB but only has room for 63 KiB, so partitions would stay short of a replica'
  )
})
