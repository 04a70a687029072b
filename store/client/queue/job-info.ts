/** The public types in which a queue reports its jobs. */
import type { JobError } from '../../protocol/queue/queue-records.ts'

/** `delayed` includes the jobs that wait for a retry, and `dead` jobs have failed their last attempt. */
export type JobState = 'waiting' | 'delayed' | 'running' | 'dead'

/** A stored job, as returned by {@link Queue.get} and {@link Queue.jobs}. */
export interface JobInfo<T = unknown> {
  /** The ID of the job. */
  readonly id: string
  /** The value that the job was added with. */
  readonly value: T
  /** A job is `waiting` once its delay has ended. */
  readonly state: JobState
  /** The number of attempts that have started. */
  readonly attempt: number
  /** The maximum number of attempts. */
  readonly attempts: number
  /** If a schedule has added the job: the occurrence that it stands for, in milliseconds since the epoch. */
  readonly scheduledAt?: number
  /** The error of the last failed attempt. Its `code` is `WORKER_LOST` if the worker's lease expired. */
  readonly error?: JobError
}

/** The result of {@link Queue.counts}. */
export interface QueueCounts {
  /** The jobs that are due. */
  readonly waiting: number
  /** The jobs that wait for their delay, or for a retry. */
  readonly delayed: number
  /** The jobs that workers hold. Those of a dead worker count until its lease expires. */
  readonly running: number
  /** The dead letters. */
  readonly dead: number
  /** How long the oldest waiting job or overdue schedule has been due, in milliseconds by the wall clock, or 0. */
  readonly oldestAgeMs: number
}
