/** What a node that counts the queues tells the other nodes (../../http/reports/queue-sharing.ts). Pure. */
import { wire } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { QUEUE_LIMITS } from './queue-records.ts'
import { SCHEDULE_LIMITS } from './queue-schedules.ts'

const { list, natural, number, object, optional, text } = wire

const figure = number(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)
const counts = object({ waiting: figure, delayed: figure, running: figure, dead: figure, oldestAgeMs: figure })

export const REPORTED_SCHEDULES_MAX = 100

const schedule = object({
  queue: text(QUEUE_LIMITS.nameLengthMax),
  id: text(SCHEDULE_LIMITS.idLengthMax),
  cron: text(SCHEDULE_LIMITS.cronLengthMax),
  timeZone: text(SCHEDULE_LIMITS.timeZoneLengthMax),
  nextRunAt: figure,
  lastRunAt: optional(figure)
})

/** `omitted` is the number of further schedules. */
const ScheduleReport = object({ listed: list(schedule, REPORTED_SCHEDULES_MAX), omitted: natural() })
export type ScheduleReport = wire.Infer<typeof ScheduleReport>

const QueueReport = object({
  /** In the order of their names. A queue has no `counts` if one of its shards could not be read. */
  queues: list(object({ name: text(QUEUE_LIMITS.nameLengthMax), counts: optional(counts) }), 1000),
  /** The number of further queues. */
  omitted: natural(),
  /** Absent if these queues have none. */
  schedules: optional(ScheduleReport)
})
export type QueueReport = wire.Infer<typeof QueueReport>

export const QueueCount = object({
  /** The node's latest report, and the time since it was finished. */
  latest: optional(object({ report: QueueReport, ageMs: natural() })),
  /** How long the node has been working on the next report. Absent between counts. */
  countingMs: optional(natural())
})
export type QueueCount = wire.Infer<typeof QueueCount>

/** Reads the response to a `status` request with the hint `queueCount`. A node that does not count omits the field. */
export const { decode: decodeQueueCount } = wire.codec(
  object({ queueCount: optional(QueueCount) }),
  problem => new StoreError('STORE_INVALID_MESSAGE', problem)
)
