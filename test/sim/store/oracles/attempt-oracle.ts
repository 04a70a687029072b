/**
 * Judges each dead letter of the queue scenario by what its handlers really did (rules Q8 to Q11).
 *
 * Owns the record of every run of a handler.
 */
import { StoreError } from '../../../../store/base/errors.ts'
import { type JobRecord, WORKER_LOST } from '../../../../store/protocol/queue/queue-records.ts'
import type { Actor, Fail } from '../harness/actor.ts'

/** One call of `work`. */
export interface TrackedWorker {
  readonly actor: Actor
  hasEnded: boolean
  /** The job whose handler killed the process. */
  killedBy?: number
}

interface Runs {
  /** The worker of the latest run. */
  worker: TrackedWorker
  ownErrors: number
  /** The failures that a shard has accepted. */
  failures: number
  isRunning: boolean
  isBuriedAsLost?: boolean
}

/** The message of the errors that handlers throw by themselves. */
export const OWN_ERROR = 'failed'

export class AttemptOracle {
  readonly #fail: Fail
  readonly #runs = new Map<number, Runs>()
  /** By job, its latest delivery, and the latest that has started. */
  readonly #claimed = new Map<number, string>()
  readonly #begun = new Map<number, string | undefined>()

  constructor(fail: Fail) {
    this.#fail = fail
  }

  started(job: number, worker: TrackedWorker): void {
    this.#runs.set(job, { ownErrors: 0, failures: 0, ...this.#runs.get(job), worker, isRunning: true })
    this.#begun.set(job, this.#claimed.get(job))
  }

  threw(job: number, error: unknown): void {
    const isOwn =
      !(error instanceof StoreError) ||
      error.code === 'TRANSACTION_CONFLICT' ||
      error.message.endsWith('function did not finish before the deadline')
    if (isOwn) this.#runs.get(job)!.ownErrors++
  }

  /** Checks a committed record of a job. */
  stored(job: number, { state, attempts, error, delivery }: JobRecord): void {
    if (state === 'running') this.#claimed.set(job, delivery!)
    const runs = this.#runs.get(job)
    if (runs === undefined)
      return state === 'dead' ? this.#fail(`Q8: job ${job} was buried, and never started`) : undefined
    if (runs.isRunning && state === 'delayed' && error?.message === OWN_ERROR && ++runs.failures >= attempts)
      this.#fail(`Q8: job ${job} is retried after ${runs.failures} failures`)
    runs.isRunning &&= state === 'running'
    runs.isBuriedAsLost = state === 'dead' && error?.code === WORKER_LOST
    if (state !== 'dead') return
    const { ownErrors, worker } = runs
    // A worker that is killed just before the handler starts buries a liable job. `worker` is then an earlier one.
    const killedBy = this.#begun.get(job) === this.#claimed.get(job) ? worker.killedBy : undefined
    if (error?.code !== WORKER_LOST) {
      if (ownErrors < attempts) this.#fail(`Q11: job ${job} was buried for ${error?.code}, after ${ownErrors} errors`)
    } else if (ownErrors + 1 < attempts && (killedBy ?? job) !== job)
      this.#fail(`Q9: job ${job} was buried for a crash that job ${killedBy} caused`)
  }

  /** True for a dead letter whose worker lives, and must take it back with its next round (rule Q10). */
  awaitsAcquittal(job: number): boolean {
    const runs = this.#runs.get(job)
    return runs?.isBuriedAsLost === true && runs.worker.actor.isLive && !runs.worker.hasEnded
  }
}
