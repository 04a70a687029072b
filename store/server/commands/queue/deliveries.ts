/**
 * Applies the rounds of workers: takes their outcomes, renews their leases, and delivers waiting jobs to them.
 *
 * A shard remembers the number of a worker's round only while that worker holds jobs (rule Q3). At other times a late
 * claim can succeed unnoticed, and its jobs wait until the lease expires.
 *
 * Pure, given the command's store.
 */
import { asBuffer } from '../../../../membership/base/index.ts'
import { failed, handedBack, kindOf, spareAttempts } from '../../../protocol/queue/job-attempts.ts'
import {
  type Delivery,
  type HeldJob,
  isTraceContext,
  type JobError,
  type JobRecord,
  type LapsedRecord,
  type Notice,
  PATHS,
  QUEUE_LIMITS,
  type QueueResult,
  type Stage,
  STAGES,
  type WorkerRecord,
  type WorkRound
} from '../../../protocol/queue/queue-records.ts'
import { acquit, end } from './endings.ts'
import { passOn, withheldMs } from './retries.ts'
import type { Shard } from './shard.ts'

/** The worker reads the values of a claim before it can renew its lease. */
const CLAIM_BYTES_MAX = QUEUE_LIMITS.valueBytesMax

/** A job that is too new for its worker is postponed by this much, which costs no attempt and favours other workers. */
const TOO_NEW_DELAY_MS = 1000

/** Up to this size, a claim includes the values. That saves an idle worker a round trip. */
const INLINE = Object.freeze({ jobs: 4, bytes: 2048 })
/** The same size in total, for `wantsValues`. It fits into a result beside `DELIVERIES_BYTES_MAX`. */
const INLINE_BYTES_MAX = INLINE.jobs * INLINE.bytes

/** An upper bound for the size of a delivery in a result, without its value and its trace context. */
const deliveryBytes = (idLength: number): number => 3 * idLength + 64
const DELIVERIES_BYTES_MAX = QUEUE_LIMITS.claimedAtLeast * deliveryBytes(QUEUE_LIMITS.idLengthMax)

/** A transaction writes the record of its job unchecked, and too large a result would fail every claim of the shard. */
const traceContextOf = ({ traceContext }: JobRecord): string | undefined =>
  isTraceContext(traceContext) ? traceContext : undefined

/** It has a `due` if the shard is not due for this worker, although jobs are waiting. */
type Claim = Pick<QueueResult, 'deliveries'> & Partial<Pick<QueueResult, 'due'>>

/** Applies one round of a worker. */
export async function work(shard: Shard, input: WorkRound): Promise<Claim & Pick<QueueResult, 'lost'>> {
  const { worker, round, leaseMs, stages } = input
  const [record, lapsed] = (await shard.read([PATHS.worker(worker), PATHS.lapsed(worker)])) as [
    WorkerRecord?,
    LapsedRecord?
  ]
  // The worker has given up on this round. Applying it could hand back jobs that are running.
  if (((record ?? lapsed)?.round ?? 0) >= round) return { deliveries: [], lost: [] }
  const before = new Map(lapsed === undefined ? Object.entries(record?.jobs ?? {}) : await acquit(shard, lapsed, input))
  const outcomes = new Map(input.finished.map(outcome => [outcome[0], outcome]))
  const late = Object.keys(lapsed?.ids ?? {}).filter(token => outcomes.has(token))
  const lost = [...input.held, ...late].filter(token => !before.has(token))
  const jobs: Record<string, HeldJob> = {}
  for (const [index, token] of input.held.entries()) {
    if (before.has(token)) jobs[token] = atStage(before.get(token)!, stages[index]!)
    before.delete(token)
  }
  for (const [token, error] of input.finished) {
    const held = before.get(token)
    if (error?.code === 'STORE_INVALID_MESSAGE' && held !== undefined && (await isTooNew(shard, held, error)))
      outcomes.set(token, [token, error, TOO_NEW_DELAY_MS])
  }
  await end(shard, worker, [...before], (job, [token]) => {
    const [, error, manner] = outcomes.get(token) ?? []
    if (error === undefined) return handedBack(job)
    return error && passOn(shard, failed(job, error, manner), worker, typeof manner === 'number')
  })

  const claimed = await claim(shard, input, jobs)
  if (Object.keys(jobs).length > 0) {
    // The worker may still rely on an earlier, longer lease.
    const until = Math.max(shard.clocks.leaseEnd(leaseMs), record?.until ?? 0)
    const item = record?.item ?? shard.timer('expiry', until)
    if (record === undefined) shard.put(item, worker)
    shard.put(PATHS.worker(worker), { round, until, item, jobs } satisfies WorkerRecord)
  } else if (record !== undefined) {
    shard.del(record.item)
    shard.del(PATHS.worker(worker))
  }
  return { ...claimed, lost }
}

/** True if a worker of release 0.8.0 has failed to decode a job, because it does not know a type in the value. */
async function isTooNew(shard: Shard, [id]: HeldJob, { cause }: JobError): Promise<boolean> {
  const [value] = cause?.name === 'TypeError' ? await shard.values([id]) : []
  return value !== undefined && asBuffer(value).includes(Float16Array.name)
}

export async function notice(shard: Shard, { worker, liable, leaseMs }: Notice): Promise<void> {
  const [record] = await shard.read<WorkerRecord>([PATHS.worker(worker)])
  if (record === undefined) return
  const { jobs } = record
  if (liable !== undefined && Object.hasOwn(jobs, liable)) jobs[liable] = atStage(jobs[liable]!, STAGES.liable)
  const until = Math.max(record.until, leaseMs === undefined ? 0 : shard.clocks.leaseEnd(leaseMs))
  shard.put(PATHS.worker(worker), { ...record, until } satisfies WorkerRecord)
}

/** Rounds and notices of a start can overtake each other, so a stage is never taken back. */
function atStage(held: HeldJob, stage: Stage): HeldJob {
  const [id, since, known = STAGES.claimed, ...history] = held
  return known > stage ? held : [id, since, stage, ...history]
}

/** Delivers the first waiting jobs, and adds them to `jobs`. */
async function claim(shard: Shard, input: WorkRound, jobs: Record<string, HeldJob>): Promise<Claim> {
  const { worker, round, limit, ahead, held } = input
  const listed = await shard.firstWaiting(Math.min(limit + ahead, QUEUE_LIMITS.batchMax - held.length))
  const items = fittingResult(listed, ([id]) => deliveryBytes(id.length))
  const waiting = fittingResult(
    await shard.jobs(items.map(([id]) => id)),
    (job, index) => deliveryBytes(items[index]![0].length) + (traceContextOf(job!)?.length ?? 0)
  )
  const waitMs = waiting.length > 0 ? withheldMs(shard, waiting[0]!, input) : 0
  if (waitMs > 0) return { deliveries: [], due: shard.withhold(waitMs) }
  const first = waiting.map((job, index) => asRunning(job!, `${worker}/${round}-${index}`))
  let [bytes, isDelicate] = [0, false]
  const excess = first.findIndex((job, index) => {
    if (withheldMs(shard, job, input) > 0) return true
    isDelicate ||= spareAttempts(job) <= 0 || (job.history?.lost ?? 0) > 0
    const meetsAlone = index > 0 && (kindOf(job) === 'alone' || kindOf(first[0]!) === 'alone')
    return (bytes += job.bytes) > CLAIM_BYTES_MAX || (index >= limit && isDelicate) || meetsAlone
  })
  const claimed = excess < 0 ? first : first.slice(0, excess)
  const isSmall =
    input.wantsValues === true
      ? claimed.reduce((sum, job) => sum + job.bytes, 0) <= INLINE_BYTES_MAX
      : claimed.length <= INLINE.jobs && claimed.every(job => job.bytes <= INLINE.bytes)
  const values = isSmall ? await shard.values(claimed.map((_, index) => items[index]![0])) : []
  const deliveries = claimed.map((job, index): Delivery => {
    const [[id, since], token, kind] = [items[index]!, `${round}-${index}`, kindOf(job)]
    shard.shift(waiting[index]!)
    shard.head.running++
    shard.put(PATHS.job(id), job)
    // That a job for a free slot starts is a guess. It affects only the number that the next delivery shows.
    jobs[token] = [id, since, index < limit && kind === 'early' ? STAGES.started : STAGES.claimed]
    const delivery = [token, id, job.attempt, kind, values[index] ?? null] as const
    const { history, scheduledAt } = job
    const past = history && ([history.lost, history.overruns, spareAttempts(job)] as const)
    const traceContext = traceContextOf(job)
    if (traceContext !== undefined) return [...delivery, past ?? [0, 0, 0], scheduledAt ?? null, traceContext]
    if (scheduledAt !== undefined) return [...delivery, past ?? [0, 0, 0], scheduledAt]
    return past === undefined ? delivery : [...delivery, past]
  })
  return { deliveries }
}

/** Returns the first items, as far as the result of a command has room for their deliveries. */
function fittingResult<Item>(items: readonly Item[], bytesOf: (item: Item, index: number) => number): readonly Item[] {
  let bytes = 0
  const excess = items.findIndex((item, index) => (bytes += bytesOf(item, index)) > DELIVERIES_BYTES_MAX && index > 0)
  return excess < 0 ? items : items.slice(0, excess)
}

function asRunning({ lapse: _, ...job }: JobRecord, delivery: string): JobRecord {
  return { ...job, state: 'running', attempt: job.attempt + 1, delivery }
}
