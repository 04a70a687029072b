/** What the coordinator and the participant of one leader share. Types only. */
import type { EffectQueue } from '../../protocol/effects.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { Term } from '../../state/term.ts'
import type { Calls } from './calls.ts'
import type { TransactionGate } from './gate.ts'
import type { LockTable } from '../guards/locks.ts'
import type { TransactionRecords } from './records.ts'
import type { Reservations } from './reservations.ts'

export interface TransactionContext {
  readonly state: ReplicaState
  readonly term: Term
  readonly out: EffectQueue
  readonly locks: LockTable
  readonly gate: TransactionGate
  readonly records: TransactionRecords
  readonly calls: Calls
  readonly reservations: Reservations
}
