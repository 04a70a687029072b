/** What the parts of a service with data share: the user's functions, the node, and the table of homes. */
import type { Address } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { ServicePort } from '../../node/service-router.ts'
import type { MoveMessage } from '../../protocol/move-messages.ts'
import type { ServiceData } from './data-options.ts'
import type { Nodes } from './plan.ts'
import type { HomeTable } from './table.ts'
import type { TableChange } from './table-store.ts'
import type { UserSignal } from './user-code.ts'

/** The current state of an instance whose claim is in the table. */
export interface Claimed {
  readonly table: HomeTable
  readonly nodes: Nodes
  /** True while an operator has paused rebalancing. */
  readonly isPaused: boolean
}

export interface HomesContext {
  readonly port: ServicePort
  readonly name: string
  readonly self: StoreId
  readonly data: ServiceData
  readonly deadlineMs: number
  /** Undefined while this instance has no claim, and once it is closing. */
  claimed(): Claimed | undefined
  /** See `TableStore.update`. */
  update(change: TableChange): Promise<HomeTable>
  /** Reads the table soon. */
  refresh(): void
  /** Has all parts check their state again, at this time or earlier. */
  wakeAt(atMs: number): void
  /** Runs a task in the background, logs an unexpected error, and then wakes all parts. */
  spawn(task: () => Promise<void>): void
  send(to: Address, message: MoveMessage): void
  isBusy(to: Address, move: number): boolean
  newSignal(): UserSignal
}
