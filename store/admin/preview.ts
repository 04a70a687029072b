/**
 * Predicts a change of nodes or replicas for `coterie plan` and the dashboard. Unlike `whatIf` alone, it knows which
 * absent stores still own slots.
 *
 * Pure.
 */
import { type Change, type PlacementStrategy, type PlacementTable, whatIf, type WhatIf } from '../../ring/index.ts'
import { nextOwnership } from '../../ring/internal.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import { storesAside } from '../protocol/repair-controls.ts'

/** @throws {RingError} the errors of `whatIf` */
export function previewChange(
  { placement, ownership, controls }: Pick<AgreedState, 'placement' | 'ownership' | 'controls'>,
  change: Change,
  strategy: PlacementStrategy<PlacementTable>
): WhatIf<PlacementTable> {
  if (ownership === undefined) return whatIf(placement!, change, { strategy })
  const aside = storesAside(controls)
  const next: typeof strategy.next = ({ replicas }, roster) =>
    nextOwnership(ownership, roster, { replicas, aside }).placement
  // The placement shows a store that is set aside with weight 0.
  const ownWeights = ownership.placement.stores.map(store => [store, ownership.home.weightOf(store)] as const)
  const weights = new Map([...ownWeights, ...(change.weights ?? [])])
  return whatIf(ownership.placement, { ...change, weights }, { strategy: { ...strategy, next } })
}
