/**
 * One call of `enqueue` in a transaction or a command: finds what has the job's ID, and writes the job into the inbox of
 * its shard (rules Q6 and Q16 of ../../docs/internals/queues.md).
 *
 * A transaction changes no list, and must not write the record of a running job. So another value becomes the successor
 * of any job that has left the inbox, and the shard replaces that job.
 *
 * Pure, given the transaction.
 */
import type { Operation } from '../client-messages.ts'
import { DELAY_CLOCK_LEVEL } from '../cluster/levels.ts'
import { replacementRefusal } from './job-options.ts'
import { isSameValue, type ReportedState, reportedState, successorOf } from './queue-duplicates.ts'
import {
  type InboxItem,
  type JobRecord,
  type NewJob,
  newRecord,
  PATHS,
  shardOfJob,
  shardPrefix,
  TIMER_SLACK_MS
} from './queue-records.ts'

/** The transaction that adds a job. */
export interface JobTransaction {
  /** The cluster's level. */
  readonly level: number
  wallNow(): number
  /** Reads records of one shard as the transaction sees them. Its commit checks them. */
  read(prefix: string, keys: readonly Buffer[]): Promise<(Buffer | undefined)[]>
  write(operations: readonly Operation[]): void
  /** Returns the state of a job, which its record may not show yet. Undefined if the job has ended. */
  currentState(prefix: string, id: string, job: JobRecord): Promise<ReportedState | undefined>
  /** True if the transaction completes the same job, and has not added it again under `latestId`. */
  completes?(prefix: string, job: NewJob, latestId: string): boolean
}

/** The ID under which to write the job, or the state of the job that stays instead. */
type Place = { readonly id: string } | { readonly state: ReportedState }

export class Enqueuing {
  /** The prefix of the job's shard. */
  readonly prefix: string
  readonly #transaction: JobTransaction
  readonly #queue: string
  readonly #job: NewJob

  constructor(transaction: JobTransaction, queue: string, job: NewJob) {
    this.#transaction = transaction
    this.#queue = queue
    this.#job = job
    this.prefix = shardPrefix(queue, shardOfJob(job.id))
  }

  /**
   * @param keepsExisting true if the caller has passed `onDuplicate`
   * @throws {StoreError} STORE_UPGRADE_REQUIRED; the error of a read
   */
  async place(keepsExisting: boolean): Promise<Place> {
    const transaction = this.#transaction
    const { id: own, replaces } = this.#job
    const ids = [own, successorOf(own)]
    const [job, successor] = await this.#read(ids.map(PATHS.job))
    const [id, found] = successor === undefined ? [own, job] : [ids[1]!, successor]
    if (found === undefined) return { id }
    const latest = JSON.parse(found.toString()) as JobRecord
    // A job that repeats itself in `job.transaction` must not undo a value that others have added during its run.
    const isRepeat =
      keepsExisting ||
      transaction.completes?.(this.prefix, this.#job, id) === true ||
      (await this.#hasValue(id, latest))
    if (!isRepeat && replaces === true) {
      if (latest.state !== 'new') return { id: ids[1]! }
      if (latest.delayMs > 0) transaction.write([{ kind: 'del', key: this.#key(PATHS.timer(id)) }])
      return { id }
    }
    const state = await this.#stateOf(id, latest, keepsExisting)
    if (!isRepeat && state !== 'dead') throw replacementRefusal(this.#queue, own, transaction.level)
    return { state }
  }

  async #hasValue(id: string, { bytes }: JobRecord): Promise<boolean> {
    const { value } = this.#job
    // Without the value, the job has ended since its record was read, and the transaction will run again.
    const [other] = bytes === value.length ? await this.#read([PATHS.value(id)]) : []
    return other !== undefined && isSameValue(other, value)
  }

  /** The record of a job stays as it is when its lease or its delay ends. Only `onDuplicate` would see the latter. */
  async #stateOf(id: string, job: JobRecord, isReported: boolean): Promise<ReportedState> {
    const state = reportedState(job)
    if (state !== 'running' && (state !== 'delayed' || !isReported)) return state
    // A job that has just ceased to exist was most likely running.
    return (await this.#transaction.currentState(this.prefix, id, job)) ?? 'running'
  }

  /** The caller must also check or remove the shard's seal (queue-removal.ts). */
  write(id: string): void {
    const transaction = this.#transaction
    const { value, delayMs } = this.#job
    const record = newRecord(this.#job)
    const since = Math.floor(transaction.wallNow())
    const hasTimer = delayMs > 0 && transaction.level >= DELAY_CLOCK_LEVEL
    const item: InboxItem = hasTimer ? [delayMs, since, true] : [delayMs, since]
    transaction.write([
      { kind: 'put', key: this.#key(PATHS.job(id)), value: Buffer.from(JSON.stringify(record)) },
      { kind: 'put', key: this.#key(PATHS.value(id)), value },
      { kind: 'put', key: this.#key(PATHS.inbox(id)), value: Buffer.from(JSON.stringify(item)) }
    ])
    const ttlMs = delayMs + TIMER_SLACK_MS
    if (hasTimer) transaction.write([{ kind: 'put', key: this.#key(PATHS.timer(id)), value: new Uint8Array(0), ttlMs }])
  }

  #read(paths: readonly string[]): Promise<(Buffer | undefined)[]> {
    return this.#transaction.read(
      this.prefix,
      paths.map(path => this.#key(path))
    )
  }

  #key(path: string): Buffer {
    return Buffer.from(this.prefix + path)
  }
}
