/** The state and the inputs of ownership.ts. */
import type { StoreId } from '../membership/model/index.ts'
import type { Roster, RosterEntry } from './placement.ts'
import type { Loan } from './substitutes.ts'
import type { PlacementTable } from './table.ts'

export interface Ownership {
  readonly placement: PlacementTable
  /** Invariant: it is `placement` itself unless an owner is absent or set aside. */
  readonly ownerPlacement: PlacementTable
  /** In partition order. */
  readonly loans: readonly Loan[]
  /** The last known address of each owner. */
  readonly addresses: ReadonlyMap<StoreId, string>
}

export interface AddressedRoster extends Roster {
  readonly members: readonly (RosterEntry & { readonly address?: string })[]
}

export interface OwnershipOptions {
  readonly replicas: number
  /** The absent stores that will never return. Their substitutes become the owners. */
  readonly released?: readonly StoreId[] | undefined
  /** The stores whose slots are lent even while they are present. */
  readonly aside?: readonly StoreId[] | undefined
}
