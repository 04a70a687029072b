/**
 * The records of a queue, and the input and result of the command that changes them. ../../docs/internals/queues.md
 * describes the protocol.
 *
 * A queue has `SHARDS` independent shards, each with its own tag. The ID of a job determines its shard. These are the
 * keys of a shard, after its prefix:
 *
 *     h/a                     the head: counts and positions
 *     h/c/<end>               the lease clock, which stops during downtime. Its TTL runs out when it shows `end`
 *     h/d/<end>               the delay clock, which is the same but for counting downtime
 *     h/n/due                 when a worker should next claim, written only if that changes
 *     h/n/inbox/<id>          a job that a transaction has added, and that is in no list yet
 *     h/z                     stops a scan of `h/`, which would otherwise step over the deleted keys after it
 *     h/z/sealed              marks a shard of a removed queue (queue-removal.ts)
 *     job/<id>                the state of a job
 *     value/<id>              its value
 *     timer/<id>              has a TTL that measures its delay while it is in the inbox
 *     waiting/<position>      the lists of jobs. Each item names one job
 *     delayed/<due>/<serial>
 *     dead/<serial>
 *     worker/<id>             the jobs that a worker has claimed
 *     expiry/<due>/<serial>   when to look whether a worker's lease has expired
 *     lapsed/<id>             the jobs that a worker lost with its lease, in case it comes back
 *     lapses                  the latest workers with such a record
 *
 * The successor of a job is a job in the inbox, under an ID of its own (queue-duplicates.ts). Schedules have further
 * keys (queue-schedules.ts).
 *
 * One scan of `h/` gives the state of the shard, and `h/n/` has the news for workers. All values except those of jobs
 * are JSON.
 *
 * Pure.
 */
import { h32Raw } from '../../../membership/base/index.ts'
import { routingKey } from '../../../ring/index.ts'
import { BUILT_IN } from '../records/built-in-inputs.ts'
import { listedPath, listedPrefix } from '../records/internal-keys.ts'
import { QUEUE_SHARDS } from '../records/wire-limits.ts'

export const QUEUE_COMMAND = `${BUILT_IN}queue`

/** Part of the format: it determines where each job is stored. */
export const SHARDS: number = QUEUE_SHARDS

export const QUEUE_LIMITS = Object.freeze({
  nameLengthMax: 128,
  idLengthMax: 200,
  /** A W3C `traceparent` has 55 characters. */
  traceContextLengthMax: 128,
  valueBytesMax: 4 * 1024 * 1024,
  /** Five years. The clock of a shard is a TTL, and must outlast the delay. */
  delayMsMax: 5 * 365 * 24 * 3_600_000,
  attemptsMax: 1_000_000,
  /** The longest delay before a retry, unless a job's `backoffMs` is longer. */
  backoffMsMax: 3_600_000,
  /** The most jobs that one command adds, takes from the inbox or promotes, and that one worker holds in a shard. */
  batchMax: 256,
  /** A claim has room for this many jobs even if they have the longest IDs, but no trace contexts. */
  claimedAtLeast: 64
})

/** The name of a queue ends with a character that it cannot contain, so no name is a prefix of another's keys. */
const pathOf = (queue: string): string => `queue/${queue}\0`

/** Every queue that has been used has a record here, for listings. */
export const NAMES_PREFIX: string = listedPrefix('queues', 'queue/')
export const nameKey = (queue: string): string => listedPrefix('queues', pathOf(queue))
/** A watch of this prefix sees the keys under `h/n/` of all shards. */
export const newsPrefix = (queue: string): string => `${nameKey(queue)}h/n/`

export const isNewsPrefix = (prefix: Uint8Array): boolean => /^queue\/[^\0]+\0h\/n\/$/.test(listedPath(prefix) ?? '')

/** The name of the queue that a key belongs to. */
export function queueOfKey(key: Uint8Array): Buffer | undefined {
  const name = /^queue\/([^\0]+)\0/.exec(listedPath(key) ?? '')?.[1]
  return name === undefined ? undefined : Buffer.from(name, 'latin1')
}

export const isJobValueKey = (key: Uint8Array): boolean => listedPath(key)?.includes('\0value/') === true

export const shardOfJob = (id: string): number => h32Raw(Buffer.from(routingKey(id))) % SHARDS

export const shardPrefix = (queue: string, shard: number): string =>
  listedPrefix(`q${h32Raw(Buffer.from(queue)).toString(36)}-${shard}`, pathOf(queue))

/** The keys of all shards start with this, as do the names of queues. */
export const SHARD_KEYS_PREFIX: Uint8Array = Buffer.from(listedPrefix('q', '').split('}')[0]!)

/** Numbers in keys have a fixed width, so that they sort. */
export const sortable = (number: number): string => number.toString(16).padStart(12, '0')

/** An internal key has no braces after its tag. */
const escape = (id: string): string => id.replace(/[%{}]/g, encodeURIComponent)

/** The keys of a shard, relative to its prefix. */
export const PATHS = Object.freeze({
  state: 'h/',
  stateEnd: 'h/z',
  head: 'h/a',
  leaseClock: (end: number): string => `h/c/${end}`,
  delayClock: (end: number): string => `h/d/${end}`,
  due: 'h/n/due',
  inbox: (id: string): string => `h/n/inbox/${escape(id)}`,
  job: (id: string): string => `job/${escape(id)}`,
  value: (id: string): string => `value/${escape(id)}`,
  timer: (id: string): string => `timer/${escape(id)}`,
  worker: (id: string): string => `worker/${id}`,
  lapsed: (id: string): string => `lapsed/${id}`,
  lapses: 'lapses'
})

/** The ID of a job, if this is the path of its record in the inbox. */
export function inboxId(path: string): string | undefined {
  const prefix = PATHS.inbox('')
  return path.startsWith(prefix) ? path.slice(prefix.length).replace(/%(?:25|7B|7D)/g, decodeURIComponent) : undefined
}

export type ListName = 'waiting' | 'delayed' | 'dead'

/** The position or the due time in the path of an item. */
export const numberIn = (path: string): number => Number.parseInt(path.split('/')[1]!, 16)

/** The summary of a shard's schedules. Its times are wall-clock times. */
export interface Timetable {
  /** The number of schedules. */
  count: number
  /** No schedule is due before this time. */
  dueAt: number
  /** The latest time at which a command has planned an occurrence. */
  plannedAt: number
  /** After the clocks have gone back: the schedules from this ID on have yet to be planned again. */
  replanFrom?: string
}

export interface Head {
  waiting: number
  delayed: number
  /** The number of deliveries in the records of workers. */
  running: number
  dead: number
  /** Invariant: the positions of all waiting jobs are from `first` up to, but not including, `next`. */
  first: number
  next: number
  /** Makes the keys of the other lists unique. */
  serial: number
  /** A clock shows `clockEnd` minus its remaining TTL. It stands still once it has expired. */
  clockEnd: number
  /** Without a delay clock, the lease clock measures delays too. */
  hasDelayClock?: true
  /** Set when a successor has to wait for a running job, until no job is running. Other shards look for none. */
  hasSuccessors?: true
  /** Set while the shard has schedules. */
  timetable?: Timetable
  /** No item of the list is due before this time. Null if the list is empty. */
  readonly earliest: Record<'delayed' | 'expiry', number | null>
}

export const emptyHead = (): Head => ({
  waiting: 0,
  delayed: 0,
  running: 0,
  dead: 0,
  first: 0,
  next: 0,
  serial: 0,
  clockEnd: 0,
  earliest: { delayed: null, expiry: null }
})

/** What the clocks of a shard show, in milliseconds. Invariant: `leaseNow <= now`. */
export interface ShardTime {
  /** The shard time, by which jobs become due. */
  readonly now: number
  /** The time by which leases end. */
  readonly leaseNow: number
}

/** Takes the remaining TTL of each clock, or 0 if its record is absent. */
export function shardTime({ clockEnd, hasDelayClock }: Head, leaseLeftMs: number, delayLeftMs: number): ShardTime {
  // Reads stored data: a restore by release 0.2.0 rounded TTLs up, so the clock may have more than its end left.
  const leaseNow = Math.max(0, clockEnd - leaseLeftMs)
  return { now: hasDelayClock === true ? Math.max(leaseNow, clockEnd - delayLeftMs) : leaseNow, leaseNow }
}

/** The shard time from which a claim has something to do: 0 while jobs are waiting, and null if it never has. */
export function dueTime({ waiting, earliest: { delayed, expiry } }: Head, { now, leaseNow }: ShardTime): number | null {
  if (waiting > 0) return 0
  return expiry === null ? delayed : Math.min(expiry + now - leaseNow, delayed ?? Infinity)
}

/** What a worker needs to know about a shard. It is part of each result. */
export interface Due {
  /** Null if the shard has no jobs that could become due. */
  readonly inMs: number | null
  readonly waiting: number
}

/** The value of `h/n/due`. The wall-clock time shows how late a worker receives it. */
export interface DueRecord extends Due {
  readonly writtenAt: number
}

export function dueOf(head: Head, time: ShardTime): Due {
  const due = dueTime(head, time)
  return { inMs: due === null ? null : Math.max(0, due - time.now), waiting: head.waiting }
}

export interface JobSettings {
  readonly delayMs: number
  readonly attempts: number
  readonly backoffMs: number
  /** What a subscriber has supplied for tracing. It is no part of the value, and only workers look at it. */
  readonly traceContext?: string
}

/** Printable ASCII takes one byte per character, and is safe in logs and headers. */
export const isTraceContext = (given: unknown): given is string =>
  typeof given === 'string' && given.length <= QUEUE_LIMITS.traceContextLengthMax && /^[ -~]+$/.test(given)

/** Why an attempt failed. */
export interface JobError {
  /** The name of the error, such as `TypeError`. */
  readonly name: string
  /** Its message, cut to 2,000 characters, or to 500 for a cause. */
  readonly message: string
  /** Its `code`, as text. */
  readonly code?: string
  /** The `cause` of the error. */
  readonly cause?: JobError
  /** The first `errors` of an `AggregateError`. */
  readonly errors?: readonly JobError[]
}

/** How the earlier deliveries of a job ended. */
export interface JobHistory {
  /** The handler threw an error of its own. Invariant: failures < attempts. */
  readonly failures: number
  /** The lease expired, and the worker has not come back. */
  readonly lost: number
  /** The handler outlasted the lease of a live worker. */
  readonly overruns: number
  /** The store failed a call of the handler. */
  readonly refusals: number
}

export interface JobRecord extends JobSettings {
  /** A `new` job is in the inbox. */
  readonly state: ListName | 'new' | 'running'
  /** The size of the value. */
  readonly bytes: number
  /** The number of the latest attempt, as its handler saw it. */
  readonly attempt: number
  /** The occurrence that it stands for, if a schedule has added it. */
  readonly scheduledAt?: number
  /** The path of its item in a list. A running job remembers it, so that it can be handed back. */
  readonly item?: string
  /** While running: `<worker>/<token>`. */
  readonly delivery?: string
  /** Why the last attempt failed. */
  readonly error?: JobError
  /** Absent as long as every attempt has ended with an error of the handler. */
  readonly history?: JobHistory
  /** If the latest delivery was lost: the fields of the running job, for continuing it. */
  readonly lapse?: readonly [delivery: string, item: string, attempt: number]
  /**
   * The workers that have failed or postponed the job, latest first, and the shard time from which it waits for others.
   */
  readonly tried?: { readonly by: readonly string[]; readonly dueAt: number }
}

export const holderOf = (running: JobRecord): [worker: string, token: string] =>
  running.delivery!.split('/') as [string, string]

/** An item of a list. `since` is the wall-clock time at which the job entered it, or became due. */
export type ListItem = readonly [id: string, since: number]

/** How far a delivery has come. Its stage only increases. */
export const STAGES = Object.freeze({
  claimed: 0,
  started: 1,
  /** The last attempt has started, so a crash buries the job. */
  liable: 2,
  /** The job no longer runs alone, so a crash may be the fault of another. */
  shared: 3
} as const)
export type Stage = (typeof STAGES)[keyof typeof STAGES]

/** A delivery in the record of its worker. `history` replaces that of the job. */
export type HeldJob = readonly [id: string, since: number, stage?: Stage, history?: JobHistory]

/** It exists only while the worker has jobs of the shard. */
export interface WorkerRecord {
  readonly round: number
  /** The end of the lease, by the lease clock. */
  readonly until: number
  /** The path of its item in the list of leases. Renewals do not move it, so it may be due before `until`. */
  readonly item: string
  /** By token. */
  readonly jobs: Record<string, HeldJob>
}

/** Invariant: a worker has at most one of this record and a `WorkerRecord`. */
export interface LapsedRecord {
  readonly round: number
  /** The IDs of the jobs, by token. */
  readonly ids: Readonly<Record<string, string>>
}

/** The value of a record in the inbox. Without a timer, the delay starts when the job is listed. */
export type InboxItem = readonly [delayMs: number, since: number, hasTimer?: true]

/**
 * A timer outlasts its delay by this much. A job that is listed within this time gets its whole delay from then, so
 * jobs with the same delay stay in order.
 */
export const TIMER_SLACK_MS = 1000

/** The `code` of the error of an attempt whose worker stopped renewing its lease. */
export const WORKER_LOST = 'WORKER_LOST'

export interface NewJob extends JobSettings {
  readonly id: string
  readonly value: Uint8Array
  /** True for a generated ID, which no other job can have. */
  readonly isUnique: boolean
  /** Replaces a job that has this ID and another value. Without it, any job with the ID prevents the add. */
  readonly replaces?: true
}

/** The record of a job that is in no list yet. */
export function newRecord({ value, delayMs, attempts, backoffMs, traceContext }: NewJob): JobRecord {
  const record: JobRecord = { state: 'new', attempt: 0, bytes: value.length, delayMs, attempts, backoffMs }
  return traceContext === undefined ? record : { ...record, traceContext }
}

/**
 * How a handler ended. An error of null completes the job. `manner` marks an error that is no ordinary failure: the
 * handler gave up, lost its lease, met an outage of the store, missed a deadline for an unknown reason, or asked
 * for a retry after a delay.
 */
export type Outcome = readonly [
  token: string,
  error: JobError | null,
  manner?: 'final' | 'interrupted' | 'refused' | 'late' | number
]

/**
 * One round of a worker. It reports the worker's whole state in the shard, renews the lease, and claims jobs. The shard
 * takes back any job of the worker that is neither held nor finished.
 */
export interface WorkRound {
  readonly worker: string
  /** Increases with each round. A round that arrives after a later one is ignored. */
  readonly round: number
  readonly leaseMs: number
  /** A token identifies one delivery to this worker. */
  readonly held: readonly string[]
  /** The stage of each held job. */
  readonly stages: readonly Stage[]
  readonly finished: readonly Outcome[]
  /** The number of jobs that the worker can start at once. */
  readonly limit: number
  /** The number of further jobs. A claim has none if it includes a last attempt, or a job that was lost before. */
  readonly ahead: number
  /** Asks for small values however many jobs the claim has. */
  readonly wantsValues?: true
  /** Set if the worker has failed many jobs in a row. */
  readonly isFailing?: true
  /** The longest time for which the handler of a held job has been running, from `LONG_RUN_MS` on. For status only. */
  readonly longestRunMs?: number
}

/** A handler that has been running for this long appears in the log and in status. */
export const LONG_RUN_MS = 60_000

/** Unlike a round, it can be sent at any time, and the worker does not rely on its arrival. */
export interface Notice {
  readonly worker: string
  /** The token of a delivery that becomes `liable`. */
  readonly liable?: string
  /** Renews the lease. */
  readonly leaseMs?: number
}

/** The tag of the command is the prefix of the shard. Every command also promotes the delayed jobs that are due. */
export interface QueueInput {
  /** The IDs of jobs to take from the inbox. */
  readonly inbox?: readonly string[]
  readonly add?: readonly NewJob[]
  readonly change?: { readonly act: 'cancel' | 'retry' | 'delete'; readonly id: string }
  readonly work?: WorkRound
  readonly notice?: Notice
}

/** A delivery is `alone` if it is the last attempt only on the suspicion that the job has killed its workers. */
export type DeliveryKind = 'early' | 'last' | 'alone'

/** Only a small claim includes the values, because the log stores the result. Otherwise the worker reads them. */
export type Delivery = readonly [
  token: string,
  id: string,
  attempt: number,
  kind: DeliveryKind,
  value: Uint8Array | null,
  past?: readonly [lost: number, overruns: number, spareAttempts: number],
  scheduledAt?: number | null,
  traceContext?: string
]

export interface QueueResult {
  /** For each added job or the change: whether it had an effect. */
  readonly done: readonly boolean[]
  readonly deliveries: readonly Delivery[]
  /** The held tokens whose jobs the worker no longer has, and the finished ones that came too late. */
  readonly lost: readonly string[]
  readonly due: Due
}
