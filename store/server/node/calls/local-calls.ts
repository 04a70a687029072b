/**
 * The requests that replicas of this node are serving for the node itself, or for a two-phase call.
 *
 * A two-phase call may take as long as its part needs to reach the followers. It fails only if the replica fails to
 * show that it leads: by a verification, or by data that moves to a quorum, behind which the verification may wait.
 *
 * Owns the requests, and one timer for all of them.
 */
import { SequenceTable } from '../../../base/sequence-table.ts'
import { type Clock, IoTimer } from '../../../../membership/environment/index.ts'
import type { PrepareProgress } from '../../partitions/prepare-progress.ts'
import type { LeaderVerifier } from '../../partitions/reads/leader-verifier.ts'
import type { ReplicaResponse, Ticket } from '../../replication/protocol/effects.ts'

const REVIEW_MS = 500

type Callback = (response: ReplicaResponse) => void

export interface LocalCallsComponents {
  readonly clock: Clock
  readonly verifier: Pick<LeaderVerifier, 'verify'>
  /** True if this node serves the partition, and data has moved between it and a quorum since that time. */
  readonly isReplicating: (partition: number, since: number) => boolean
  /** The commit index of a partition's replica. */
  readonly commitOf: (partition: number) => number | undefined
  /** When data last moved between this node and the followers that it needs for a partition. */
  readonly replicatedAt: (partition: number) => number
  readonly prepares: PrepareProgress
  /** Must end the call. */
  readonly onStalled: (ticket: Ticket) => void
}

interface LocalCall {
  readonly ticket: Ticket
  readonly then: Callback
  /** Undefined for a request that never times out. */
  readonly partition: number | undefined
  /** When the call started, or its replica last showed that it leads. */
  aliveAt: number
  /** The attempt, if the call is a prepare. */
  readonly prepares: string | undefined
  /** The commit index when a prepare was last found to make progress, and that time. */
  commit: number | undefined
  progressAt: number
}

export class LocalCalls {
  readonly #components: LocalCallsComponents
  readonly #timeoutMs: number
  readonly #calls = new SequenceTable<LocalCall>()
  readonly #timer: IoTimer
  #isStopped = false

  constructor(components: LocalCallsComponents, timeoutMs: number) {
    this.#components = components
    this.#timeoutMs = timeoutMs
    this.#timer = new IoTimer(components.clock, now => this.#review(now))
    components.prepares.addSource(report => {
      for (const call of this.#calls.all()) if (call.prepares !== undefined) report(call.prepares, this.#idleMs(call))
    })
  }

  /** A prepare at a replica makes progress while data moves to a quorum, or the commit index advances. */
  #idleMs(call: LocalCall): number {
    const { clock, commitOf, replicatedAt } = this.#components
    const [now, commit] = [clock.now(), commitOf(call.partition!)]
    call.progressAt = Math.max(commit === call.commit ? call.progressAt : now, replicatedAt(call.partition!))
    call.commit = commit
    return now - call.progressAt
  }

  get tickets(): Ticket[] {
    return this.#calls.all().map(({ ticket }) => ticket)
  }

  /**
   * @param partition given for a two-phase call
   * @param prepares the attempt, if the call is a prepare
   */
  add(ticket: Ticket, then: Callback, partition?: number, prepares?: string): void {
    const now = this.#components.clock.now()
    const commit = prepares === undefined ? undefined : this.#components.commitOf(partition!)
    this.#calls.add(ticket, { ticket, then, partition, aliveAt: now, prepares, commit, progressAt: now })
    if (partition !== undefined) this.#scheduleReview(now)
  }

  /** Removes a call, and returns its callback. */
  take(ticket: Ticket): Callback | undefined {
    const call = this.#calls.get(ticket)
    this.#calls.delete(ticket)
    return call?.then
  }

  stop(): void {
    this.#isStopped = true
    this.#timer.cancel()
  }

  #scheduleReview(now: number): void {
    if (!this.#isStopped) this.#timer.fireBy(now + REVIEW_MS)
  }

  #review(now: number): void {
    const { clock, verifier, isReplicating, onStalled } = this.#components
    const unverified = new Map<number, LocalCall[]>()
    for (const call of this.#calls.all()) {
      const { ticket, partition, aliveAt } = call
      if (partition === undefined) continue
      this.#scheduleReview(now)
      const silentMs = this.#timer.elapsedMs(aliveAt)
      if (isReplicating(partition, now - 2 * REVIEW_MS)) call.aliveAt = now
      // The call ends at the review that is nearest to its timeout.
      else if (silentMs + REVIEW_MS / 2 >= this.#timeoutMs) onStalled(ticket)
      else if (silentMs > REVIEW_MS) {
        if (!unverified.has(partition)) unverified.set(partition, [])
        unverified.get(partition)!.push(call)
      }
    }
    if (unverified.size === 0) return
    verifier.verify([...unverified.keys()], confirmed => {
      for (const partition of confirmed) for (const call of unverified.get(partition)!) call.aliveAt = clock.now()
    })
  }
}
