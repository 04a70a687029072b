/**
 * What one worker knows about one shard, and what it still has to tell it.
 *
 * The worker talks to the shard in rounds, one at a time. Each round reports all jobs that the worker holds there, so a
 * round that is lost or has an unknown outcome needs no special handling: the next one sets everything right.
 *
 * Pure.
 */
import type { CommandError } from '../../protocol/command-outcome.ts'
import { type Due, QUEUE_LIMITS, type QueueInput, type WorkRound } from '../../protocol/queue-records.ts'
import type { RunningJob } from './running-job.ts'

/** A worker remembers this many jobs of an inbox, and then reads the inbox again. */
export const INBOX_MAX = 1024

export type ClaimLimits = Pick<WorkRound, 'limit' | 'ahead'>

export class ShardLink {
  readonly prefix: string
  /** By token. */
  readonly held = new Map<string, RunningJob>()
  /** By token, the outcomes that the shard has not confirmed. */
  readonly finished = new Map<string, CommandError | null>()
  readonly inbox = new Set<string>()
  /** True if the shard may think that this worker holds a job that is neither held nor finished. */
  mustHandBack = false
  /** True if the worker may have missed news, and must read the state of the shard. */
  mustRead = true
  /** True while a round or a read is in flight. */
  isBusy = false
  /** The remaining time of the lease. */
  leftMs = (): number => 0
  renewAt = Infinity
  /** After a failure, nothing is sent before `retryAt`. */
  retryAt = 0
  failures = 0
  failingSince = Infinity
  /** When the shard's latest turn began. */
  turnAt = -Infinity
  /** The number of waiting jobs, as far as the worker knows. */
  waiting = 0
  #dueAt = Infinity
  #inboxAt = Infinity
  #finishedAt = 0
  #version = -1
  #round = 0

  constructor(prefix: string) {
    this.prefix = prefix
  }

  /** When a worker with a free slot should claim. */
  get claimAt(): number {
    if (this.held.size >= QUEUE_LIMITS.batchMax) return Infinity
    return Math.min(this.#dueAt, this.inbox.size > 0 ? this.#inboxAt : Infinity)
  }

  get hasReport(): boolean {
    return this.finished.size > 0 || this.mustHandBack
  }

  /**
   * When a round is needed even if the worker claims nothing.
   * @param delayMs how long an outcome may wait for the next claim
   */
  reportAt(delayMs: number): number {
    if (this.mustHandBack) return 0
    return Math.min(
      this.finished.size > 0 ? this.#finishedAt + delayMs : Infinity,
      this.held.size + this.finished.size > 0 ? this.renewAt : Infinity
    )
  }

  finish(job: RunningJob, error: CommandError | null, now: number): void {
    // A crash before the report would make a last attempt a dead letter, so its outcome never waits.
    if (job.isLast || this.finished.size === 0) this.#finishedAt = job.isLast ? -Infinity : now
    this.held.delete(job.token)
    this.finished.set(job.token, error)
  }

  /**
   * Records the state of the shard at a log index, unless a later state is known.
   * @param from the time from which `inMs` counts
   */
  learn({ inMs, waiting }: Due, version: number, from: number): void {
    if (version <= this.#version) return
    this.#version = version
    this.#dueAt = from + (inMs ?? Infinity)
    this.waiting = waiting
  }

  /** Log indexes can go back after a power loss. */
  forgetVersion(): void {
    this.#version = -1
  }

  addToInbox(id: string, claimAt: number): void {
    if (this.inbox.size === 0) this.#inboxAt = claimAt
    if (this.inbox.size < INBOX_MAX) this.inbox.add(id)
    else this.mustRead = true
  }

  /** Gives up a job that has not started. */
  handBack(job: RunningJob): void {
    this.held.delete(job.token)
    this.mustHandBack = true
  }

  /** Returns the input of the next round. */
  nextRound(worker: string, leaseMs: number, { limit, ahead }: ClaimLimits): QueueInput & { readonly work: WorkRound } {
    const inbox = limit + ahead > 0 ? [...this.inbox].slice(0, QUEUE_LIMITS.batchMax) : []
    for (const id of inbox) this.inbox.delete(id)
    this.mustHandBack = false
    const [held, finished] = [[...this.held.keys()], [...this.finished]]
    return {
      work: { worker, round: ++this.#round, leaseMs, held, finished, limit, ahead },
      ...(inbox.length > 0 && { inbox })
    }
  }
}
