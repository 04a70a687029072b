/**
 * The records of a queue's schedules, the inputs that change them, and the time that they follow (rules Q17 to Q21 of
 * ../../docs/internals/queues.md). They need cluster level 7.
 *
 * A schedule belongs to the shard of its jobs, and has these keys there:
 *
 *     schedule/<id>           its settings and its progress
 *     value/<id>\0schedule    the value of its jobs
 *     timetable/<due>/<id>    an item of the list that orders the shard's schedules by their next occurrence
 *
 * The head of the shard has a summary of that list. All times are wall-clock times, in milliseconds since the epoch.
 *
 * Pure.
 */
import { type JobSettings, shardOfJob } from './queue-records.ts'

export const SCHEDULE_LIMITS = Object.freeze({
  /** The ID of a job has room for it, and for a time. */
  idLengthMax: 160,
  cronLengthMax: 256,
  timeZoneLengthMax: 64,
  /** Each occurrence copies the value, and one command does so for many schedules. */
  valueBytesMax: 64 * 1024
})

export const SCHEDULE_PATHS = Object.freeze({
  record: (id: string): string => `schedule/${id}`,
  timetable: 'timetable/'
})

/** The ID under which the value of a schedule is stored. No ID of a user has a control character. */
export const valueIdOf = (id: string): string => `${id}\0schedule`

/** The ID becomes the tag of the schedule's jobs, so it has no braces. */
export const isScheduleId = (id: unknown): id is string =>
  typeof id === 'string' && id !== '' && id.length <= SCHEDULE_LIMITS.idLengthMax && !/[{}\p{Cc}\p{Cs}]/u.test(id)

export const shardOfSchedule = (id: string): number => shardOfJob(`{${id}}`)

/** A time as users see it, such as `2027-01-10T03:00:00Z`. Occurrences are whole seconds. */
export const occurrenceText = (time: number): string => new Date(time).toISOString().replace('.000', '')

export const jobIdOf = (id: string, occurrence: number): string => `{${id}}${occurrenceText(occurrence)}`

export interface ScheduleSettings extends Omit<JobSettings, 'delayMs'> {
  readonly cron: string
  readonly timeZone: string
}

/** A range of times, inclusive. */
export type Span = readonly [from: number, to: number]

export interface ScheduleRecord extends ScheduleSettings {
  /** When it got this expression and time zone. */
  readonly declaredAt: number
  /** The first occurrence that has no job yet. Invariant: it is in no span of `done`. */
  readonly nextAt: number
  /** The path of its item in the timetable. */
  readonly item: string
  /** In ascending order, the times whose occurrences must not get a job again. */
  readonly done: readonly Span[]
  /** The occurrence of the latest job, and the position at which that job entered the waiting list. */
  readonly last?: { readonly at: number; readonly position: number }
}

/** Clocks agree if they are this close. */
export const CLOCK_TOLERANCE_MS = 2000

/** A leader compares the clocks with a timetable at least this often, because they may be set. */
export const CLOCK_CHECK_MS = 10_000

export interface Declaration extends ScheduleSettings {
  readonly id: string
  readonly value: Uint8Array
  /** The caller's clock. It only decides between the clocks of nodes, for a shard's first schedule. */
  readonly nowMs: number
  /** Set if the caller will ask again after the result `unsure`. */
  readonly canWait?: true
}

export type ScheduleStep =
  | ({ readonly kind: 'declare' } & Declaration)
  | { readonly kind: 'delete'; readonly id: string }
  /** Adds the jobs of some schedules that are due. The shard's leader sends it. */
  | { readonly kind: 'advance' }

/** An input of the queue's command, instead of a `QueueInput`. */
export interface ScheduleInput {
  readonly schedule: ScheduleStep
}

export interface ScheduleResults {
  /** `unsure`: the leader knows only its own clock so far, and the caller's differs. `invalid` has the reason. */
  readonly declare: 'done' | 'unsure' | { readonly invalid: string }
  /** False if there was no such schedule. */
  readonly delete: boolean
  readonly advance: null
}
