/**
 * The options of a new job, and the checks of names, IDs and values.
 *
 * Pure.
 */
import { describeValue } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { featureRefusal, JOB_REPLACEMENT_LEVEL, JOB_TRACE_LEVEL } from '../cluster/levels.ts'
import { type NewJob, QUEUE_LIMITS } from './queue-records.ts'
import { encodeUserValue } from '../records/user-values.ts'

/** The options of a new job. */
export interface JobOptions {
  /**
   * Identifies the job, with 1 to 200 characters. Adding an existing job's ID again has no effect if the value is the
   * same. Another value replaces that job, after its current run if it is running. Jobs whose IDs have the same `{tag}`
   * start in the order in which they become due.
   * @default a random ID
   */
  readonly id?: string | undefined
  /**
   * The job is not delivered before this many milliseconds have passed, up to five years. A fraction is rounded up.
   * @default 0
   */
  readonly delayMs?: number | undefined
  /**
   * How often the handler may fail before the job becomes a dead letter, from 1 to 1,000,000.
   * @default 5
   */
  readonly attempts?: number | undefined
  /**
   * The delay before the second attempt, in milliseconds. It doubles with each further attempt, up to an hour.
   * @default 1000
   */
  readonly backoffMs?: number | undefined
  /**
   * Keeps an existing job with this `id`, whatever its value, and is called instead. The call that adds the job awaits
   * it, and fails if it throws. In a transaction, it is called in each run that finds such a job.
   * @default another value replaces the job. The same value fails with CONDITION_FAILED if the job is a dead letter
   */
  readonly onDuplicate?: ((existing: DuplicateJob) => unknown) | undefined
}

/** The job that already has the ID of a new one. */
export interface DuplicateJob {
  /** The ID of both jobs. */
  readonly id: string
  /** The state of the latest value. A `dead` job does not run again unless it is retried. */
  readonly state: 'waiting' | 'delayed' | 'running' | 'dead'
}

/** The options that are plain data. */
export const JOB_NAMES: readonly string[] = Object.freeze(['id', 'delayMs', 'attempts', 'backoffMs'])

const JOB_DEFAULTS = Object.freeze({ delayMs: 0, attempts: 5, backoffMs: 1000 })

/** Lone surrogates are refused, because different ones have the same bytes. */
const isText = (text: unknown, lengthMax: number): text is string =>
  typeof text === 'string' && text !== '' && text.length <= lengthMax && !/[\p{Cc}\p{Cs}]/u.test(text)

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkQueueName(name: unknown): string {
  const { nameLengthMax } = QUEUE_LIMITS
  if (isText(name, nameLengthMax) && !/[{}]/.test(name)) return name
  return optionChecks.fail(
    `the name of a queue is a string of 1 to ${nameLengthMax} characters, without braces or control characters, not ${describeValue(name)}`
  )
}

/** Accepts a queue or its name. @throws {StoreError} STORE_INVALID_OPTIONS */
export function queueName(queue: unknown): string {
  const isQueue = typeof queue === 'object' && queue !== null && 'name' in queue && 'add' in queue
  return checkQueueName(isQueue ? queue.name : queue)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkJobId(id: unknown): string {
  const { idLengthMax } = QUEUE_LIMITS
  if (isText(id, idLengthMax)) return id
  return optionChecks.fail(
    `the ID of a job is a string of 1 to ${idLengthMax} characters, without control characters, not ${describeValue(id)}`
  )
}

/**
 * Returns a delay in whole milliseconds. It rounds up, so that a job is never early.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export const checkDelayMs = (value: unknown, name: string): number =>
  Math.ceil(optionChecks.number(value, name, 0, QUEUE_LIMITS.delayMsMax))

/**
 * @param level the cluster's level
 * @param newId generates an ID, given the size of the value
 * @throws {StoreError} STORE_INVALID_OPTIONS; STORE_INVALID_VALUE; STORE_UPGRADE_REQUIRED
 */
export function newJob(
  value: unknown,
  options: JobOptions | undefined,
  level: number,
  newId: (bytes: number) => string,
  traceContext?: string
): NewJob {
  const { delayMsMax, attemptsMax, valueBytesMax } = QUEUE_LIMITS
  const setting = (name: keyof typeof JOB_DEFAULTS, min: number, max: number): number =>
    optionChecks.integer(options?.[name] ?? JOB_DEFAULTS[name], name, min, max)
  const refuse = (problem: string): never => {
    throw new StoreError('STORE_INVALID_VALUE', `the value of the job is ${problem}`)
  }
  if (value === undefined) refuse('undefined: pass null for a job without data')
  if (value instanceof Promise) refuse('a promise: await it first')
  if (typeof value === 'function') refuse('a function: pass the handler to work()')
  if (options?.onDuplicate !== undefined)
    optionChecks.callable(options.onDuplicate, 'onDuplicate', 'receives the job that has the ID')
  const id = options?.id === undefined ? undefined : checkJobId(options.id)
  const job = {
    isUnique: id === undefined,
    delayMs: checkDelayMs(options?.delayMs ?? JOB_DEFAULTS.delayMs, 'delayMs'),
    attempts: setting('attempts', 1, attemptsMax),
    backoffMs: setting('backoffMs', 0, delayMsMax),
    value: encodeUserValue(value, 'the value of the job', valueBytesMax, level),
    ...(traceContext !== undefined && level >= JOB_TRACE_LEVEL && { traceContext })
  }
  if (id === undefined) return { id: newId(job.value.length), ...job }
  return { id, ...job, ...(options?.onDuplicate === undefined && level >= JOB_REPLACEMENT_LEVEL && { replaces: true }) }
}

/** The error for another value under the ID of a job, at a level that cannot replace jobs. */
export function replacementRefusal(queue: string, id: string, level: number): StoreError {
  const feature = `the job '${id}' of the queue '${queue}' exists with another value, and replacing it`
  const { code, message } = featureRefusal({ level }, JOB_REPLACEMENT_LEVEL, feature)!
  return new StoreError(code, message, { definite: true })
}

/**
 * The same value as a dead letter's would never run, although its caller has no other sign of that.
 * @throws {StoreError} CONDITION_FAILED; the error of `onDuplicate`
 */
export async function reportDuplicate(
  queue: string,
  existing: DuplicateJob,
  options: JobOptions | undefined
): Promise<void> {
  if (options?.onDuplicate !== undefined) await options.onDuplicate(existing)
  else if (existing.state === 'dead')
    throw new StoreError(
      'CONDITION_FAILED',
      `the job '${existing.id}' was not added to the queue '${queue}', because a dead letter has its ID: retry or delete the dead letter`
    )
}
