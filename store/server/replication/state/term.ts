/**
 * The interfaces between a leader and its modules. A *term* is the period in which a store leads with one ballot.
 *
 * Pure: types.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { ReplicaData } from '../../log/replica-data.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import type { EntryBody, Group } from '../../log/entries.ts'
import type { Request } from './inputs.ts'
import type { ReplicaErrorResponse, Ticket } from '../protocol/effects.ts'
import type { Wait } from '../../../protocol/slow-requests.ts'
import type { PartitionView } from './replica-state.ts'

/**
 * The phases of a term:
 * - `candidate`: collects promises.
 * - `deferring`: has asked a member with a more advanced log to lead.
 * - `recovering`: replicates the first entry of its ballot. Adopted entries commit only together with it (rule S3).
 *   The partition time catches up meanwhile (rule S40).
 * - `serving`: serves all requests.
 * - `pausing`: serves reads. Writes wait, because a handover is about to end the generation or the term.
 * - `stopping`: has logged the generation's stop sign, and serves nothing.
 */
export type Phase = 'candidate' | 'deferring' | 'recovering' | 'serving' | 'pausing' | 'stopping'

/** How much of the leader's log each member of its group has. */
export interface MemberProgress {
  /** The index up to which a member durably has the leader's log, or -1 if unknown. */
  matchIndex(member: StoreId): number
  /** Every later leader will have the committed entries up to this index, even if all members lose power now. */
  readonly stableIndex: number
  /** True if the committed entry at `seq` is not beyond `stableIndex`. */
  isStable(seq: number): boolean
  /** The part of `matchIndex` that the member would keep through a power loss. */
  syncedIndex(member: StoreId): number
  /** True if a member is too far behind for appends, and needs a delta or a full transfer. */
  isLagging(member: StoreId): boolean
  /** True while a member gets the entries that it has missed, and has not stalled. */
  isCatchingUp(member: StoreId): boolean
  /** Called when a transfer has brought a lagging member up to `position`. */
  caughtUp(now: number, member: StoreId, position: number): void
}

export interface Term {
  readonly ballot: Ballot
  /** The group that this leader leads. It is fixed for the term. */
  readonly group: Group
  /** The latest configuration. */
  readonly view: PartitionView
  readonly startedAt: number
  readonly phase: Phase
  /** True in the phases that serve reads: `serving` and `pausing`. */
  readonly serving: boolean
  /** True once the term has ended. Callbacks must then ignore what the disk returns. */
  readonly ended: boolean
  /**
   * The latest epoch in which this generation was certainly still current: a majority confirmed the ballot after that
   * epoch began.
   */
  readonly confirmedEpoch: number
  /** The epoch whose placement this group implements, or 0 while the group differs from the placement. */
  readonly settledEpoch: number
  /** The leader's data. Available from the `recovering` phase on. */
  readonly data: ReplicaData
  readonly members: MemberProgress
  /** True while a transfer to `store` is in progress. */
  sendsTo(store: StoreId): boolean
  /** Returns the stores that the partition is waiting for, if it has no quorum. */
  missing(): readonly StoreId[] | undefined
  /** Appends an entry. The next flush persists and sends it. @returns its index */
  append(body: EntryBody): number
  /** See `LeaderLane.whenCommitted`. */
  whenCommitted(seq: number, committed: () => void, abandoned?: () => void): void
  /** Persists and sends the appended entries, and starts a leadership check if one is needed. */
  flush(now: number): void
  /** Call it before waiting for the end of the log. If that is a stamp, no member then waits for its round. */
  hurry(): void
  /** Calls `then` once the entries that this leader has handed to the disk would survive a power loss. */
  sync(then: () => void): void
  /**
   * Calls `then` once a majority has confirmed the ballot after this call. The callback is dropped if the term ends or
   * the quorum is lost.
   */
  confirm(then: () => void): void
  /** Queues a request until the phase is `serving`. */
  wait(request: Request): void
  /** Handles a request again from the start, after it has waited for a lock. */
  retry(request: Request): void
  /** Moves from `serving` to `pausing`. */
  pause(): void
  /** Returns to `serving`, and handles the queued requests. */
  resume(now: number): void
  /** Logs the stop sign that names the next group. No entry of this generation may follow it (rule S5). */
  proposeNext(now: number, next: Group): void
}

export type ReportWait = (request: { readonly ticket: Ticket }, wait: Wait) => void

/**
 * One job of a leader, such as writes or expiry. `Leader` keeps its modules in a list and calls these hooks on each of
 * them, in the order of the list. A module implements only the hooks that it needs.
 */
export interface LeaderModule {
  /** False while the module needs every tick, for example to retransmit. */
  readonly canDeferTick?: boolean
  /** False while the module may still change the log or the set of replicas without a new request. */
  readonly quiescent?: boolean
  /** Not called in the phases `candidate` and `deferring`. */
  tick?(now: number): void
  /**
   * Called once when the term ends, before `clear` and `takeRetryable`. The module either fails a request in flight
   * with `notLeader`, which is indefinite, or passes it to `retry`, which routes it to the next leader.
   */
  stop?(notLeader: ReplicaErrorResponse, retry: (request: Request) => void): void
  /** Drops work that no client waits for. Called when the term ends, and when the group loses its quorum. */
  clear?(): void
  /**
   * Removes and returns the requests that have had no effect yet. Called on the same occasions as `clear`. Callbacks
   * passed to `Term.confirm` are dropped at the same time.
   */
  takeRetryable?(): readonly Request[]
  /** Reports what its requests wait for, and changes nothing. It leaves out those that wait for a commit. */
  reportWaits?(report: ReportWait): void
}
