/**
 * One call of `tx.enqueue`: finds what has the job's ID, and writes the job into the inbox of its shard (rules Q6 and
 * Q16 of ../../docs/internals/queues.md).
 *
 * A transaction changes no list, and must not write the record of a running job. So another value becomes the successor
 * of any job that has left the inbox, and the shard replaces that job.
 */
import { DELAY_CLOCK_LEVEL } from '../../protocol/cluster/levels.ts'
import { SEAL_PATH, unsealWrites } from '../../protocol/queue/queue-removal.ts'
import { isSameValue, type ReportedState, reportedState, successorOf } from '../../protocol/queue/queue-duplicates.ts'
import {
  type InboxItem,
  type JobRecord,
  type NewJob,
  PATHS,
  shardOfJob,
  shardPrefix,
  TIMER_SLACK_MS
} from '../../protocol/queue/queue-records.ts'
import { replacementRefusal } from '../base/job-options.ts'
import type { Runner } from '../calls/runner.ts'
import type { Fence } from '../requests/fence.ts'
import type { TransactionRun } from '../transactions/run.ts'
import { ShardReader } from './inspect.ts'
import { RunningJob } from './running-job.ts'

/** The ID under which to write the job, or the state of the job that stays instead. */
type Place = { readonly id: string } | { readonly state: ReportedState }

export class Enqueuing {
  readonly #runner: Runner
  readonly #run: TransactionRun
  readonly #queue: string
  readonly #job: NewJob
  readonly #level: number
  readonly #prefix: string

  constructor(runner: Runner, run: TransactionRun, queue: string, job: NewJob, level: number) {
    this.#runner = runner
    this.#run = run
    this.#queue = queue
    this.#job = job
    this.#level = level
    this.#prefix = shardPrefix(queue, shardOfJob(job.id))
  }

  /**
   * @param keepsExisting true if the caller has passed `onDuplicate`
   * @throws {StoreError} STORE_UPGRADE_REQUIRED; as `tx.get`
   */
  async place(keepsExisting: boolean): Promise<Place> {
    const { id: own, replaces } = this.#job
    const ids = [own, successorOf(own)]
    const [job, successor] = await this.#read(ids.map(PATHS.job))
    const [id, found] = successor === undefined ? [own, job] : [ids[1]!, successor]
    if (found === undefined) return { id }
    const latest = JSON.parse(found.toString()) as JobRecord
    const isRepeat = keepsExisting || this.#repeatsCompletedJob(id) || (await this.#hasValue(id, latest))
    if (!isRepeat && replaces === true) {
      if (latest.state !== 'new') return { id: ids[1]! }
      if (latest.delayMs > 0) this.#run.writeRecords([{ kind: 'del', key: this.#key(PATHS.timer(id)) }])
      return { id }
    }
    const state = await this.#stateOf(id, latest, keepsExisting)
    if (!isRepeat && state !== 'dead') throw replacementRefusal(this.#queue, own, this.#level)
    return { state }
  }

  /** A job that repeats itself in `job.transaction` must not undo a value that others have added during its run. */
  #repeatsCompletedJob(latestId: string): boolean {
    const [{ id, value }, run] = [this.#job, this.#run]
    const key = this.#key(PATHS.job(id))
    const isOwn = (job: Fence): boolean =>
      job instanceof RunningJob && key.equals(job.key) && isSameValue(job.value!, value)
    return !run.hasWritten(this.#key(PATHS.inbox(latestId))) && run.fences.values().some(isOwn)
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
    const { deadlineMs, signal } = this.#run.callOptions()
    // A job that has just ceased to exist was most likely running.
    return (await new ShardReader(this.#runner, this.#prefix, { deadlineMs, signal }).stateOf(id)) ?? 'running'
  }

  write(id: string): void {
    const [run, prefix, { value, delayMs, attempts, backoffMs }] = [this.#run, this.#prefix, this.#job]
    const record: JobRecord = { delayMs, attempts, backoffMs, state: 'new', attempt: 0, bytes: value.length }
    const since = Math.floor(this.#runner.clock.wallNow())
    const hasTimer = delayMs > 0 && this.#level >= DELAY_CLOCK_LEVEL
    const item: InboxItem = hasTimer ? [delayMs, since, true] : [delayMs, since]
    run.writeRecords([
      { kind: 'put', key: this.#key(PATHS.job(id)), value: Buffer.from(JSON.stringify(record)) },
      { kind: 'put', key: this.#key(PATHS.value(id)), value },
      { kind: 'put', key: this.#key(PATHS.inbox(id)), value: Buffer.from(JSON.stringify(item)) }
    ])
    const ttlMs = delayMs + TIMER_SLACK_MS
    if (hasTimer) run.writeRecords([{ kind: 'put', key: this.#key(PATHS.timer(id)), value: new Uint8Array(0), ttlMs }])
    run.writeIfPresent(prefix + SEAL_PATH, () => unsealWrites(prefix))
  }

  #read(paths: readonly string[]): Promise<(Buffer | undefined)[]> {
    return this.#run.read(
      paths.map(path => this.#key(path)),
      true
    )
  }

  #key(path: string): Buffer {
    return Buffer.from(this.#prefix + path)
  }
}
