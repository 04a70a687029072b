/**
 * The commit barriers of a node. While a partition has a barrier, its leader commits nothing, so its state stands still
 * (rule B1).
 *
 * Barriers delay writes, so they are limited in two ways (rule B2). Barriers that overlap count from the start of the
 * first, so commits never stop for longer than one barrier may last. And all barriers draw on a budget that grows by a
 * tenth of the elapsed time.
 *
 * Owns: the barriers and their timers.
 */
import type { CancelTimer, Clock, Random } from '../../../../membership/environment/index.ts'
import { SNAPSHOT_LIMITS } from '../../../protocol/snapshot-messages.ts'
import type { Leader } from '../../replication/leader/leader.ts'
import type { LockedPart } from '../../replication/leader/transactions/participant.ts'

/** The fraction of the time that barriers may take in the long run. */
const TIME_SHARE = 0.1
/** A barrier is still accepted with this much debt, so that clients that were told not to wait are rarely refused. */
const DEBT_MS_MAX = 100

/** A partition whose state does not change until it is pinned. */
export interface StoppedPartition {
  readonly partition: number
  readonly leader: Leader
  /** The prepared records in that state. */
  readonly prepared: readonly LockedPart[]
}

export interface BarriersComponents {
  readonly clock: Clock
  readonly random: Random
  /** Gives a replica a tick, so that it catches up on what a barrier has delayed. */
  readonly resume: (partition: number) => void
}

export class Barriers {
  readonly #components: BarriersComponents
  readonly #barriers = new Map<
    string,
    { readonly partitions: readonly StoppedPartition[]; readonly cancel: CancelTimer }
  >()
  /** Since when there has been a barrier without interruption. */
  #raisedSince = 0
  /** When the last of those barriers expires. */
  #raisedUntil = 0
  /** The milliseconds that barriers may still take, as of `#budgetAt`. Negative after a long barrier. */
  #budgetMs: number = SNAPSHOT_LIMITS.holdMs
  #budgetAt: number

  constructor(components: BarriersComponents) {
    this.#components = components
    this.#budgetAt = components.clock.now()
  }

  /** Brings the budget up to date. It must be called before every change to `#barriers`. */
  #account(): number {
    const now = this.#components.clock.now()
    // A barrier outlasts its expiry only while the process is stalled, when writes would wait anyway.
    const raisedMs = this.#barriers.size > 0 ? Math.max(0, Math.min(now, this.#raisedUntil) - this.#budgetAt) : 0
    this.#budgetMs = Math.min(SNAPSHOT_LIMITS.holdMs, this.#budgetMs + TIME_SHARE * (now - this.#budgetAt) - raisedMs)
    return (this.#budgetAt = now)
  }

  /** How long a client should wait before it requests a barrier. */
  get waitMs(): number {
    this.#account()
    return Math.ceil(Math.max(0, -this.#budgetMs) / TIME_SHARE)
  }

  /** Returns the ID of the new barrier, or undefined if barriers have used up their time. */
  start(partitions: readonly StoppedPartition[], durationMs: number): string | undefined {
    const { clock, random } = this.#components
    const now = this.#account()
    if (this.#barriers.size === 0) this.#raisedSince = this.#raisedUntil = now
    const leftMs = this.#raisedSince + durationMs - now
    if (this.#budgetMs < -DEBT_MS_MAX || leftMs <= 0) return undefined
    this.#raisedUntil = Math.max(this.#raisedUntil, now + leftMs)
    const id = random.id()
    for (const { leader } of partitions) leader.barrier.start()
    this.#barriers.set(id, { partitions, cancel: clock.setTimer(leftMs, () => this.cancel(id)) })
    return id
  }

  /**
   * Ends a barrier and returns its partitions, or none if it has expired. The caller must pin them in this turn, and
   * then call `resumeCommits` and eventually `resumeHandovers`.
   */
  take(id: string): readonly StoppedPartition[] {
    const barrier = this.#barriers.get(id)
    if (barrier === undefined) return []
    this.#account()
    this.#barriers.delete(id)
    barrier.cancel()
    return barrier.partitions
  }

  resumeCommits(partitions: readonly StoppedPartition[]): void {
    for (const { partition, leader } of partitions) {
      leader.barrier.allowCommits()
      if (!leader.ended && leader.data.commit < leader.data.log.last) this.#components.resume(partition)
    }
  }

  resumeHandovers(partitions: readonly StoppedPartition[]): void {
    for (const { partition, leader } of partitions) {
      leader.barrier.allowHandover()
      if (!leader.ended && !leader.handover.quiescent) this.#components.resume(partition)
    }
  }

  /** Ends a barrier without a pin. */
  cancel(id: string): void {
    const partitions = this.take(id)
    this.resumeCommits(partitions)
    this.resumeHandovers(partitions)
  }

  stop(): void {
    for (const { cancel } of this.#barriers.values()) cancel()
    this.#barriers.clear()
  }
}
