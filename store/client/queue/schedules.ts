/**
 * Declares, deletes and lists the schedules of a queue (../../protocol/queue/queue-schedules.ts).
 *
 * Only nodes parse cron expressions, so that a client need not load the library, and only their time zones count.
 */
import { describeValue } from '../../../membership/base/index.ts'
import { delay } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { optionChecks } from '../../base/validation.ts'
import { SCHEDULE_LEVEL } from '../../protocol/cluster/levels.ts'
import { QUEUE_COMMAND, shardPrefix, SHARDS } from '../../protocol/queue/queue-records.ts'
import {
  type Declaration,
  isScheduleId,
  SCHEDULE_LIMITS,
  SCHEDULE_PATHS,
  type ScheduleInput,
  type ScheduleRecord,
  type ScheduleResults,
  type ScheduleStep,
  shardOfSchedule,
  valueIdOf
} from '../../protocol/queue/queue-schedules.ts'
import { prefixEnd } from '../../protocol/records/key-range.ts'
import { decodeUserValue } from '../../protocol/records/user-values.ts'
import { entriesOf } from '../../protocol/scan-messages.ts'
import { keepAlive } from '../base/detachable-clock.ts'
import { type JobOptions, newJob } from '../../protocol/queue/job-options.ts'
import type { CallOptions } from '../base/options.ts'
import { RECORDS } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { runCommand } from '../requests/commands.ts'
import { refusalBelow } from '../requests/feature-level.ts'
import { OPTIONS } from '../requests/method-options.ts'
import { awaitShared, recordPages } from '../requests/records.ts'
import { ShardReader } from './inspect.ts'

/** The options of {@link Queue.schedule}. */
export interface ScheduleOptions extends Pick<JobOptions, 'attempts' | 'backoffMs'>, CallOptions {
  /**
   * The minute, hour, day of the month, month and day of the week (0 or 7 is Sunday), optionally after the second, as
   * in `'30 2 * * MON-FRI'`. If both days are restricted, either one matches. `L` is the last day, `FRI#2` the second
   * Friday, and names such as `@daily` work too.
   */
  readonly cron: string
  /**
   * An IANA name, such as `'Europe/Berlin'`.
   * @default 'UTC'
   */
  readonly timeZone?: string | undefined
}

/** A schedule, as returned by {@link Queue.schedules}. Times are in milliseconds since the epoch. */
export interface ScheduleInfo<T = unknown> {
  /** The ID of the schedule. */
  readonly id: string
  /** The value of its jobs. */
  readonly value: T
  /** Its cron expression. */
  readonly cron: string
  /** Its time zone. */
  readonly timeZone: string
  /** The first occurrence that has no job yet. It can be in the past while the queue has no worker. */
  readonly nextRunAt: number
  /** The occurrence of its latest job, if it has added any. */
  readonly lastRunAt?: number
}

/** A schedule without its value. */
type ScheduleSummary = Omit<ScheduleInfo, 'value'>

/** A leader has this long to learn the other nodes' clocks. */
const UNSURE_WAIT_MS = 1000
/** The values of a page fit into one response. */
const PAGE_SCHEDULES = 100

/** @throws {StoreError} STORE_INVALID_OPTIONS */
function checkScheduleId(id: unknown): string {
  if (isScheduleId(id)) return id
  return optionChecks.fail(
    `the ID of a schedule is a string of 1 to ${SCHEDULE_LIMITS.idLengthMax} characters, without braces or control characters, not ${describeValue(id)}`
  )
}

function checkText(value: unknown, name: string, lengthMax: number, example: string): string {
  if (typeof value === 'string' && value !== '' && value.length <= lengthMax) return value
  return optionChecks.fail(
    `${name} must be a string of 1 to ${lengthMax} characters, such as '${example}', not ${describeValue(value)}`
  )
}

/** @throws {StoreError} STORE_INVALID_OPTIONS; STORE_INVALID_VALUE */
export function declarationOf(id: string, value: unknown, options: ScheduleOptions): Omit<Declaration, 'nowMs'> {
  const { cronLengthMax, timeZoneLengthMax, valueBytesMax } = SCHEDULE_LIMITS
  checkScheduleId(id)
  if (options === undefined || options === null) optionChecks.fail('call schedule(id, value, { cron })')
  OPTIONS.schedule.check(options)
  const cron = checkText(options.cron, 'cron', cronLengthMax, '30 2 * * *')
  const timeZone = checkText(options.timeZone ?? 'UTC', 'timeZone', timeZoneLengthMax, 'Europe/Berlin')
  const job = newJob(value, { attempts: options.attempts, backoffMs: options.backoffMs }, SCHEDULE_LEVEL, () => id)
  if (job.value.length > valueBytesMax) {
    const message = `the value of the schedule is ${job.value.length} bytes long, but the limit is ${valueBytesMax}`
    throw new StoreError('STORE_INVALID_VALUE', message)
  }
  return { id, value: job.value, cron, timeZone, attempts: job.attempts, backoffMs: job.backoffMs }
}

/** Reads the schedules of a shard in the order of their IDs, one page at a time. */
export async function* schedulePages(
  runner: Runner,
  prefix: string,
  options: CallOptions | undefined
): AsyncGenerator<ScheduleSummary[], void> {
  const from = Buffer.from(prefix + SCHEDULE_PATHS.record(''))
  const range = { from, to: prefixEnd(from) }
  for await (const page of recordPages(runner, range, { returns: 'entries', limit: PAGE_SCHEDULES }, options)) {
    const schedules = entriesOf(page).map(([key, record]): ScheduleSummary => {
      const { cron, timeZone, nextAt, last } = JSON.parse(record.toString()) as ScheduleRecord
      const id = key.subarray(from.length).toString()
      return { id, cron, timeZone, nextRunAt: nextAt, ...(last && { lastRunAt: last.at }) }
    })
    if (schedules.length > 0) yield schedules
  }
}

/** @throws {StoreError} as `Client.run` */
export async function runScheduleStep<Step extends ScheduleStep>(
  runner: Runner,
  tag: string,
  schedule: Step,
  options: CallOptions | undefined
): Promise<ScheduleResults[Step['kind']]> {
  const input: ScheduleInput = { schedule }
  const { value } = await runCommand(runner, QUEUE_COMMAND, input, { ...options, tag, ...RECORDS })
  return value as ScheduleResults[Step['kind']]
}

/** One call of `schedule`, `unschedule` or `schedules`. */
export class Scheduler {
  readonly #runner: Runner
  readonly #queue: string
  /** The options for the next request, with the rest of the call's deadline. */
  readonly #rest: () => CallOptions

  constructor(runner: Runner, queue: string, options: CallOptions | undefined) {
    const [remainingMs, signal] = [runner.countdown(options), options?.signal]
    this.#runner = runner
    this.#queue = queue
    this.#rest = () => ({ deadlineMs: remainingMs(), signal })
  }

  /** @param register records the name of the queue */
  async declare(declaration: Omit<Declaration, 'nowMs'>, register: () => Promise<unknown>): Promise<void> {
    const runner = this.#runner
    await this.#checkLevel()
    await awaitShared(runner, register(), this.#rest())
    const send = (more: Pick<Declaration, 'canWait'>): Promise<ScheduleResults['declare']> =>
      this.#run({ kind: 'declare', ...declaration, nowMs: Math.floor(runner.clock.wallNow()), ...more })
    let result = await send({ canWait: true })
    if (result === 'unsure') {
      const { deadlineMs, signal } = this.#rest()
      const release = keepAlive(runner.clock)
      await delay(runner.clock, Math.min(UNSURE_WAIT_MS, deadlineMs! / 2), signal ?? undefined).finally(release)
      result = await send({})
    }
    if (typeof result === 'object') optionChecks.fail(result.invalid)
  }

  async delete(id: string): Promise<boolean> {
    checkScheduleId(id)
    await this.#checkLevel()
    return await this.#run({ kind: 'delete', id })
  }

  async list(): Promise<ScheduleInfo[]> {
    await this.#checkLevel()
    const shards = await Promise.all(Array.from({ length: SHARDS }, (_, shard) => this.#listShard(shard)))
    return shards.flat().sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  async #listShard(shard: number): Promise<ScheduleInfo[]> {
    const prefix = shardPrefix(this.#queue, shard)
    const schedules: ScheduleInfo[] = []
    for await (const page of schedulePages(this.#runner, prefix, this.#rest())) {
      const values = await new ShardReader(this.#runner, prefix, this.#rest()).values(
        page.map(({ id }) => valueIdOf(id))
      )
      for (const [index, schedule] of page.entries()) {
        // Without its value, it has been deleted since the page was read.
        const value = values[index]
        if (value !== undefined) schedules.push({ ...schedule, value: decodeUserValue(value) })
      }
    }
    return schedules
  }

  async #checkLevel(): Promise<void> {
    const refusal = await refusalBelow(this.#runner, SCHEDULE_LEVEL, 'a schedule', this.#rest())
    if (refusal !== undefined) throw refusal
  }

  #run<Step extends Exclude<ScheduleStep, { kind: 'advance' }>>(step: Step): Promise<ScheduleResults[Step['kind']]> {
    return runScheduleStep(this.#runner, shardPrefix(this.#queue, shardOfSchedule(step.id)), step, this.#rest())
  }
}
