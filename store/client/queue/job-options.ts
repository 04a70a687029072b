/**
 * The options of a new job, and the checks of names, IDs and values.
 *
 * Pure.
 */
import type { Random } from '../../../membership/environment/index.ts'
import { optionChecks } from '../../checks.ts'
import { StoreError } from '../../errors.ts'
import { type NewJob, QUEUE_LIMITS } from '../../protocol/queue-records.ts'
import { encodeUserValue } from '../../protocol/user-values.ts'
import type { WarnOnce } from '../../warnings.ts'

/** The options of a new job. */
export interface JobOptions {
  /**
   * Identifies the job, with 1 to 200 characters. While a job with this ID exists, adding it again has no effect. Jobs
   * whose IDs have the same `{tag}` start in the order in which they become due.
   * @default a random ID
   */
  readonly id?: string | undefined
  /**
   * The job is not delivered before this many milliseconds have passed, up to five years.
   * @default 0
   */
  readonly delayMs?: number | undefined
  /**
   * How often the job is delivered before it becomes a dead letter, from 1 to 1,000,000.
   * @default 5
   */
  readonly attempts?: number | undefined
  /**
   * The delay before the second attempt, in milliseconds. It doubles with each further attempt, up to an hour.
   * @default 1000
   */
  readonly backoffMs?: number | undefined
}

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
    `the name of a queue is a string of 1 to ${nameLengthMax} characters, without braces or control characters`
  )
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkJobId(id: unknown): string {
  const { idLengthMax } = QUEUE_LIMITS
  if (isText(id, idLengthMax)) return id
  return optionChecks.fail(`the ID of a job is a string of 1 to ${idLengthMax} characters, without control characters`)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS; STORE_INVALID_VALUE */
export function newJob(value: unknown, options: JobOptions | undefined, random: Random, warn: WarnOnce): NewJob {
  const { delayMsMax, attemptsMax, valueBytesMax } = QUEUE_LIMITS
  const setting = (name: keyof typeof JOB_DEFAULTS, min: number, max: number): number =>
    optionChecks.integer(options?.[name] ?? JOB_DEFAULTS[name], name, min, max)
  if (value instanceof Promise || typeof value === 'function') {
    const problem = value instanceof Promise ? 'a promise: await it first' : 'a function: pass the handler to work()'
    throw new StoreError('STORE_INVALID_VALUE', `the value of the job is ${problem}`)
  }
  return {
    id: options?.id === undefined ? random.id() : checkJobId(options.id),
    isUnique: options?.id === undefined,
    delayMs: setting('delayMs', 0, delayMsMax),
    attempts: setting('attempts', 1, attemptsMax),
    backoffMs: setting('backoffMs', 0, delayMsMax),
    value: encodeUserValue(value ?? null, 'the value of the job', valueBytesMax, warn)
  }
}
