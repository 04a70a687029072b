/**
 * The holds of a node. While a partition is held, its leader commits nothing, so its state stands still (rule B1).
 *
 * Holds delay writes, so they are limited in two ways (rule B2). Holds that overlap count from the start of the first,
 * so commits never stop for longer than one hold may last. And all holds draw on a budget that grows by a tenth of the
 * elapsed time.
 *
 * Owns: the holds and their timers.
 */
import type { CancelTimer, Clock, Random } from '../../../../membership/environment/index.ts'
import { SNAPSHOT_LIMITS } from '../../../protocol/snapshot-messages.ts'
import type { Leader } from '../../replication/leader/leader.ts'
import type { LockedPart } from '../../replication/leader/transactions/participant.ts'

/** The fraction of the time that holds may take in the long run. */
const TIME_SHARE = 0.1
/** A hold is still accepted with this much debt, so that clients that were told not to wait are rarely refused. */
const DEBT_MS_MAX = 100

/** A partition whose state does not change until it is pinned. */
export interface HeldPartition {
  readonly partition: number
  readonly leader: Leader
  /** The prepared records in that state. */
  readonly prepared: readonly LockedPart[]
}

export interface HoldsComponents {
  readonly clock: Clock
  readonly random: Random
  /** Gives a replica a tick, so that it catches up on what a hold has delayed. */
  readonly resume: (partition: number) => void
}

export class Holds {
  readonly #components: HoldsComponents
  readonly #holds = new Map<string, { readonly partitions: readonly HeldPartition[]; readonly cancel: CancelTimer }>()
  /** Since when there has been a hold without interruption. */
  #heldSince = 0
  /** When the last of those holds expires. */
  #heldUntil = 0
  /** The milliseconds that holds may still take, as of `#budgetAt`. Negative after a long hold. */
  #budgetMs: number = SNAPSHOT_LIMITS.holdMs
  #budgetAt: number

  constructor(components: HoldsComponents) {
    this.#components = components
    this.#budgetAt = components.clock.now()
  }

  /** Brings the budget up to date. It must be called before every change to `#holds`. */
  #account(): number {
    const now = this.#components.clock.now()
    // A hold outlasts its expiry only while the process is stalled, when writes would wait anyway.
    const heldMs = this.#holds.size > 0 ? Math.max(0, Math.min(now, this.#heldUntil) - this.#budgetAt) : 0
    this.#budgetMs = Math.min(SNAPSHOT_LIMITS.holdMs, this.#budgetMs + TIME_SHARE * (now - this.#budgetAt) - heldMs)
    return (this.#budgetAt = now)
  }

  /** How long a client should wait before it requests a hold. */
  get waitMs(): number {
    this.#account()
    return Math.ceil(Math.max(0, -this.#budgetMs) / TIME_SHARE)
  }

  /** Returns the ID of the new hold, or undefined if holds have used up their time. */
  start(partitions: readonly HeldPartition[], holdMs: number): string | undefined {
    const { clock, random } = this.#components
    const now = this.#account()
    if (this.#holds.size === 0) this.#heldSince = this.#heldUntil = now
    const leftMs = this.#heldSince + holdMs - now
    if (this.#budgetMs < -DEBT_MS_MAX || leftMs <= 0) return undefined
    this.#heldUntil = Math.max(this.#heldUntil, now + leftMs)
    const id = random.id()
    for (const { leader } of partitions) leader.hold.start()
    this.#holds.set(id, { partitions, cancel: clock.setTimer(leftMs, () => this.cancel(id)) })
    return id
  }

  /**
   * Ends a hold and returns its partitions, or none if it has expired. The caller must pin them in this turn, and then
   * call `resumeCommits` and eventually `resumeHandovers`.
   */
  take(id: string): readonly HeldPartition[] {
    const hold = this.#holds.get(id)
    if (hold === undefined) return []
    this.#account()
    this.#holds.delete(id)
    hold.cancel()
    return hold.partitions
  }

  resumeCommits(partitions: readonly HeldPartition[]): void {
    for (const { partition, leader } of partitions) {
      leader.hold.allowCommits()
      if (!leader.ended && leader.data.commit < leader.data.log.last) this.#components.resume(partition)
    }
  }

  resumeHandovers(partitions: readonly HeldPartition[]): void {
    for (const { partition, leader } of partitions) {
      leader.hold.allowHandover()
      if (!leader.ended && !leader.handover.quiescent) this.#components.resume(partition)
    }
  }

  /** Ends a hold without a pin. */
  cancel(id: string): void {
    const partitions = this.take(id)
    this.resumeCommits(partitions)
    this.resumeHandovers(partitions)
  }

  stop(): void {
    for (const { cancel } of this.#holds.values()) cancel()
    this.#holds.clear()
  }
}
