/**
 * The inputs of a replica, and the interface through which its modules call the replica.
 *
 * Pure: types.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { PageResult, PageSpec } from '../../../protocol/scan-messages.ts'
import type {
  CallEffect,
  TransferChunk,
  ExpiryRecord,
  ComparisonFindings,
  ReplicaResponse,
  Ticket
} from '../protocol/effects.ts'
import type { StoredValues } from '../../log/item-block.ts'
import type { StoreWrite } from '../../log/store-writes.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import type { Entry, Group } from '../../log/entries.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { Operation, OperationId, TransactionStep, TwoPhaseMessage } from '../../../protocol/client-messages.ts'
import type { PartitionView } from './replica-state.ts'
import type { TransactionPart } from '../../../protocol/transaction-parts.ts'

/**
 * The versions that a command read in the term `ballot`, and its result. The command commits atomically or not at all
 * (see ../leader/writes.ts).
 */
export interface ExecutedCommand {
  readonly ballot: Ballot
  readonly reads: readonly { readonly key: Uint8Array; readonly ifVersion: number }[]
  /** The ranges that it read. Absent if there are none. */
  readonly ranges?: readonly (TransactionStep & { readonly kind: 'checkRange' })[]
  readonly outcome: Uint8Array
  /** Set if it ran before an earlier command was logged. It has then read these keys from the commands that wrote them. */
  readonly follows?: {
    readonly predecessor: OperationId
    readonly reads: readonly { readonly key: Uint8Array; readonly writer: OperationId }[]
  }
}

/**
 * A client's request. The response carries the same `ticket`. With `isRenewal`, it is exempt from `waitingMax`, and
 * leaves the holder of any lock unchanged (rule F2).
 */
export type Request =
  /** If `command` is set, the operations come from that command and have no conditions of their own. */
  | {
      readonly kind: 'write'
      readonly ticket: Ticket
      readonly id: OperationId
      readonly operations: readonly Operation[]
      readonly command?: ExecutedCommand
      readonly isRenewal?: boolean
      /** Returns operations that are waiting for this write. If it has to read versions, it reads theirs too. */
      readonly following?: (() => readonly Operation[]) | undefined
    }
  /** A read by a running command. If the log already has a result for `id`, the response is that result. */
  | {
      readonly kind: 'commandRead'
      readonly ticket: Ticket
      readonly id: OperationId
      readonly keys: readonly Uint8Array[]
      /** Reads a page of this range instead of `keys`. */
      readonly range?: PageSpec
      readonly isRenewal?: boolean
    }
  /**
   * With `after`, any replica whose commit index has reached it may serve the read. Without it, the read is
   * linearizable.
   */
  | {
      readonly kind: 'read'
      readonly ticket: Ticket
      readonly keys: readonly Uint8Array[]
      readonly after?: number
      /** Set by a scan, with no `keys`: the response means only that these keys' overdue values have been removed. */
      readonly overdue?: readonly Uint8Array[] | undefined
    }
  /** A transaction whose home is this partition. `local` is the home's part. */
  | {
      readonly kind: 'transaction'
      readonly ticket: Ticket
      readonly id: OperationId
      readonly startedAt: number
      readonly rank?: number | undefined
      readonly local: TransactionPart
      readonly remote: readonly TransactionPart[]
      /** Set for a command that adds jobs, or follows one. The steps include the checks of its `reads` and `ranges`. */
      readonly command?: ExecutedCommand
      readonly isRenewal?: boolean
    }
  | { readonly kind: 'validate'; readonly ticket: Ticket; readonly steps: readonly TransactionStep[] }
  | {
      readonly kind: 'reserve'
      readonly ticket: Ticket
      readonly age: number
      readonly holdMs: number
      readonly isReadLock?: true | undefined
      readonly steps: readonly TransactionStep[]
    }
  | { readonly kind: 'twoPhase'; readonly ticket: Ticket; readonly message: TwoPhaseMessage }

export type ReplicaWriteRequest = Request & { kind: 'write' }
export type CommandReadRequest = Request & { kind: 'commandRead' }
export type TransactionRequest = Request & { kind: 'transaction' }
export type ValidateRequest = Request & { kind: 'validate' }
export type ReserveRequest = Request & { kind: 'reserve' }
export type TwoPhaseRequest = Request & { kind: 'twoPhase' }
export type ReadRequest = Request & { kind: 'read' }

export type ReplicaInput =
  | Request
  | { readonly kind: 'view'; readonly view: PartitionView }
  /** `ReplicaState.crashed` has gained a store that this replica follows, or may need for its election. */
  | { readonly kind: 'crashed' }
  | { readonly kind: 'message'; readonly from: StoreId; readonly message: GroupMessage }
  /** Completions of effects, matched by `token`. */
  | { readonly kind: 'persisted'; readonly token: number }
  | { readonly kind: 'keysRead'; readonly token: number; readonly values: StoredValues }
  /** `chunk` is undefined if one of its items does not match its checksum. */
  | { readonly kind: 'chunkRead'; readonly token: number; readonly chunk: TransferChunk | undefined }
  | { readonly kind: 'expiryIndexRead'; readonly token: number; readonly records: readonly ExpiryRecord[] }
  | { readonly kind: 'pageRead'; readonly token: number; readonly page: PageResult }
  | { readonly kind: 'logRead'; readonly token: number; readonly entries: readonly Entry[] }
  | { readonly kind: 'called'; readonly call: CallEffect; readonly response: ReplicaResponse }
  /** Scrubbing has found the items of this data to be wrong. */
  | { readonly kind: 'markDamaged'; readonly dataId: number }
  /** The leader of `ballot` has compared the replicas. See ../transfer/damaged-members.ts. */
  | {
      readonly kind: 'compared'
      readonly ballot: Ballot
      readonly damaged: readonly StoreId[]
      readonly isLeaderGood: boolean
    }
  /** The response to `verifyReplicas`. */
  | {
      readonly kind: 'verified'
      readonly ballot: Ballot
      /** Undefined if the comparison was interrupted, or could not confirm the copies. */
      readonly findings: ComparisonFindings | undefined
      /** True if a copy differs from a witness or from another copy. */
      readonly copiesDiffer?: boolean
    }
  /** The node is ready for the transfer that it had deferred. */
  | { readonly kind: 'transferDue' }
  /** The node has no room for the rest of the full transfer that it is receiving. */
  | { readonly kind: 'transferRefused' }
  /** A comparison is about to need the followers to know the commit index. */
  | { readonly kind: 'announceCommit' }
  /** Other partitions are logging their times (../../partitions/stamp-rounds.ts). */
  | { readonly kind: 'stampRound' }
  /** The end of a turn. A leader logs and sends what the plane's open block has not taken. */
  | { readonly kind: 'flush' }
  /** The plane has recorded a run, and a leader may commit, or a follower must apply its committed entries. */
  | { readonly kind: 'advance' }
  | { readonly kind: 'tick' }

export interface ReplicaCallbacks {
  /** True while this store is a leader or a candidate. */
  readonly isLeading: boolean
  /** True while this store, as the leader, is sending a transfer. */
  readonly isSending: boolean
  /** Followers or transfers need the entries after this index. Undefined unless this store leads. */
  readonly neededAfter: number | undefined
  /** Records a ballot seen in a message. If it is the highest so far, this store steps down. */
  observeBallot(now: number, ballot: Ballot): void
  /** Called when a message from the current leader arrives. */
  heardFromLeader(): void
  /**
   * Starts a term with one of this store's ballots. `inherited` is true if all members promised it by entering the
   * generation.
   */
  startLeading(now: number, ballot: Ballot, inherited: boolean): void
  /** Steps down. If `again` is true, starts a new election with a higher ballot. */
  stepDown(now: number, again?: boolean): void
  /** Enters `group`'s generation if it is newer. `known` is a ballot already seen in that generation. */
  adoptGroup(now: number, group: Group, known?: Ballot): void
  /** Switches all modules to a new generation, and persists `writes`, the changes that this made to the log. */
  enterGeneration(now: number, group: Group, known: Ballot, writes: readonly StoreWrite[]): void
}
