/**
 * `coterie/ring`: maps keys to partitions and partitions to stores, and computes what must move when the cluster
 * changes.
 */
export { beginStep, emptyTable, finishStep, type Order, type Step } from './step.ts'
export { type AvailableStore, type Choice, choosingPlacement, type ChoosingOptions } from './choosing-placement.ts'
export type { Draft } from './draft.ts'
export { RingError, type RingErrorCode } from './errors.ts'
export { foldPlacement, type FoldState } from './fold-placement.ts'
export { mix } from './hash.ts'
export { isPartitionCount, PARTITIONS_MAX, type PartitionIndex, partitionOf, routingKey } from './partition.ts'
export {
  completeOptions,
  type Placement,
  PLACEMENT_DEFAULTS,
  placementFold,
  type PlacementOptions,
  type PlacementStrategy,
  REPLICAS_MAX,
  type Roster,
  type RosterEntry,
  type Violation
} from './placement.ts'
export { type Move, plan, type Plan } from './plan.ts'
export { nextWithReplicas } from './resize.ts'
export { Sharder, type SharderComponents, type SharderOptions } from './sharder.ts'
export { DEPARTED_STORES_MAX, isActive, type StoreRecord, WEIGHT_MAX } from './stores.ts'
export { decodeTable, encodeTable } from './table-codec.ts'
export { type TableData } from './table-data.ts'
export { PlacementTable } from './table.ts'
export { TOKENS_PER_STORE, tokenRing, type TokenRingState } from './token-ring.ts'
export { type Change, type Load, whatIf, type WhatIf, type WhatIfOptions } from './what-if.ts'
