/** The public types of queues. */
import type { CallOptions } from '../base/options.ts'
import type { Transaction, TransactionOptions } from '../transactions/transaction.ts'
import type { JobOptions } from '../../protocol/queue/job-options.ts'

/** The default for the types of keys and values, so that `Job<T>` and `Queue<T>` fit any client. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- both types are invariant
export type AnyType = any

/** The options of {@link Queue.add}. */
export interface AddOptions extends JobOptions, CallOptions {}

/** The options of {@link Queue.work}. */
export interface WorkOptions<T = unknown> {
  /**
   * How many handlers run at once, from 1 to 4,096.
   * @default 1
   */
  readonly concurrency?: number | undefined
  /** Stops the worker. Running handlers finish, and the jobs that have not started are handed back. */
  readonly signal?: AbortSignal | null | undefined
  /**
   * How long the jobs of a dead worker wait before they are delivered again, in milliseconds, from 100 to 3,600,000. A
   * live worker renews its lease, but loses its jobs if it blocks the event loop for more than half of this time.
   * @default 10000
   */
  readonly leaseMs?: number | undefined
  /**
   * Called with each error that a handler of this worker throws, and with JOB_LOST if a handler has succeeded after its
   * job was removed or passed to another worker.
   * @default a warning for the first error only
   */
  readonly onError?: ((error: unknown, job: Pick<Job<T>, 'id' | 'value' | 'attempt'>) => void) | undefined
}

/** One delivery of a job to a handler. `K` and `V` are the types of the client's keys and values. */
export interface Job<T = unknown, K = AnyType, V = AnyType> {
  /** The ID that the job was added with, or that `add` generated. */
  readonly id: string
  /** The value that the job was added with. */
  readonly value: T
  /** The number of this attempt, from 1 to the job's `attempts`. A run that costs no attempt can repeat a number. */
  readonly attempt: number
  /** If a schedule has added the job: the occurrence that it stands for, in milliseconds since the epoch. */
  readonly scheduledAt?: number | undefined
  /**
   * Aborted when the worker may have lost the job, before another worker can get it, and when the client closes.
   *
   * A long outage aborts it too. `transaction` can still commit afterwards, unless the queue has taken the job back.
   */
  readonly signal: AbortSignal
  /**
   * Like `Client.transaction`, but completes the job in the same commit. The writes therefore happen exactly once,
   * however often the job is delivered. A job has at most one such commit.
   * @throws {StoreError} JOB_LOST if the job is complete, was removed or has passed to another worker; otherwise as
   * `Client.transaction`
   */
  transaction<Result>(
    body: (tx: Transaction<K, V>) => Result | Promise<Result>,
    options?: TransactionOptions
  ): Promise<Result>
}
