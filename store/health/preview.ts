/**
 * Predicts a change of nodes or replicas for `coterie plan` and the dashboard. Unlike `whatIf` alone, it knows which
 * absent stores still own slots.
 *
 * Pure.
 */
import { type Change, type PlacementStrategy, type PlacementTable, whatIf, type WhatIf } from '../../ring/index.ts'
import { nextOwnership } from '../../ring/internal.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import { storesAside } from '../protocol/cluster/repair-controls.ts'

export type PreviewedState = Pick<AgreedState, 'placement' | 'ownership' | 'controls'>

/**
 * Also returns the `state` after the change, from which a further change can be previewed.
 * @throws {RingError} the errors of `whatIf`
 */
export function previewChange(
  { placement, ownership, controls }: PreviewedState,
  change: Change,
  strategy: PlacementStrategy<PlacementTable>
): WhatIf<PlacementTable> & { readonly state: PreviewedState } {
  if (ownership === undefined) {
    const result = whatIf(placement!, change, { strategy })
    return { ...result, state: { placement: result.after, controls } }
  }
  let after = ownership
  const aside = storesAside(controls)
  const next: typeof strategy.next = ({ replicas }, roster) =>
    (after = nextOwnership(ownership, roster, { replicas, aside })).placement
  // The placement shows a store that is set aside with weight 0.
  const ownWeights = ownership.placement.stores.map(store => [store, ownership.ownerPlacement.weightOf(store)] as const)
  const weights = new Map([...ownWeights, ...(change.weights ?? [])])
  const result = whatIf(ownership.placement, { ...change, weights }, { strategy: { ...strategy, next } })
  return { ...result, state: { placement: after.placement, ownership: after, controls } }
}
