/**
 * Delivers the jobs of a shard to workers, and ends each delivery: by completion, by failure, by handing the job back,
 * or because the worker's lease has expired.
 *
 * Invariant: a running job names one delivery, and the record of that worker lists it. The converse does not hold,
 * because `job.transaction` deletes a job without a command. A delivery that its job does not name is simply dropped.
 *
 * Pure, given the command's store.
 */
import { backoff } from '../../../membership/base/index.ts'
import type { CommandError } from '../../protocol/command-outcome.ts'
import {
  type Delivery,
  type JobRecord,
  type ListItem,
  PATHS,
  QUEUE_LIMITS,
  type QueueResult,
  WORKER_LOST,
  type WorkerRecord,
  type WorkRound
} from '../../protocol/queue-records.ts'
import type { Shard } from './shard.ts'

/** With this many workers, a command stays within its limit of keys even if each has `batchMax` jobs. */
const EXPIRED_WORKERS_MAX = 4

/** The worker reads the values of a claim before it can renew its lease. */
const CLAIM_BYTES_MAX = QUEUE_LIMITS.valueBytesMax

/** Up to this size, a claim includes the values. That saves an idle worker a round trip. */
const INLINE = Object.freeze({ jobs: 4, bytes: 2048 })

const LEASE_EXPIRED: CommandError = Object.freeze({
  name: 'Error',
  message:
    'the worker stopped renewing its lease: it crashed, was closed, blocked its event loop or lost its connection',
  code: WORKER_LOST
})

/** How a delivery ends: null completes the job, an error fails the attempt, and undefined hands the job back. */
type Ending = CommandError | null | undefined

async function end(
  shard: Shard,
  worker: string,
  deliveries: readonly (readonly [token: string, item: ListItem])[],
  endingOf: (token: string) => Ending
): Promise<void> {
  const jobs = await shard.jobs(deliveries.map(([, [id]]) => id))
  for (const [index, [token, [id, since]]] of deliveries.entries()) {
    shard.head.running--
    const job = jobs[index]
    if (job?.delivery !== `${worker}/${token}`) continue
    const error = endingOf(token)
    if (error === null) shard.deleteJob(id)
    else if (error === undefined) shard.handBack(id, { ...job, attempt: job.attempt - 1 }, since)
    else if (job.attempt >= job.attempts) shard.bury(id, { ...job, error })
    // An expired lease has been delay enough.
    else shard.schedule(id, { ...job, error }, error === LEASE_EXPIRED ? 0 : backoffOf(job))
  }
}

const backoffOf = ({ attempt, backoffMs }: JobRecord): number =>
  backoff(attempt - 1, backoffMs, Math.max(backoffMs, QUEUE_LIMITS.backoffMsMax))

/** Fails the attempts of the workers whose leases have expired. @param caller the worker whose round this is */
export async function endExpiredLeases(shard: Shard, caller: string): Promise<void> {
  const workers = (await shard.takeDue<string>('expiry', EXPIRED_WORKERS_MAX)).map(([, worker]) => worker)
  const records = await shard.read<WorkerRecord>(workers.map(PATHS.worker))
  for (const [index, worker] of workers.entries()) {
    const record = records[index]!
    shard.del(record.item)
    if (record.until > shard.now || worker === caller) {
      const item = shard.timer('expiry', Math.max(record.until, shard.after(0)))
      shard.put(item, worker)
      shard.put(PATHS.worker(worker), { ...record, item } satisfies WorkerRecord)
    } else {
      shard.del(PATHS.worker(worker))
      await end(shard, worker, Object.entries(record.jobs), () => LEASE_EXPIRED)
    }
  }
}

/** Applies one round of a worker. */
export async function work(shard: Shard, input: WorkRound): Promise<Pick<QueueResult, 'deliveries' | 'lost'>> {
  const { worker, round, leaseMs, limit, ahead } = input
  const [record] = await shard.read<WorkerRecord>([PATHS.worker(worker)])
  // The worker has given up on this round. Applying it could hand back jobs that are running.
  if (record !== undefined && record.round >= round) return { deliveries: [], lost: [] }
  const [held, finished] = [new Set(input.held), new Map(input.finished)]
  const before = Object.entries(record?.jobs ?? {})
  const jobs = Object.fromEntries(before.filter(([token]) => held.has(token)))
  const lost = input.held.filter(token => !Object.hasOwn(jobs, token))
  await end(
    shard,
    worker,
    before.filter(([token]) => !held.has(token)),
    token => finished.get(token)
  )

  const items = await shard.firstWaiting(
    Math.min(limit + ahead, QUEUE_LIMITS.claimMax, QUEUE_LIMITS.batchMax - held.size)
  )
  const first = await shard.jobs(items.map(([id]) => id))
  let [bytes, hasLast] = [0, false]
  const excess = first.findIndex((job, index) => {
    hasLast ||= job!.attempt + 1 >= job!.attempts
    return (bytes += job!.bytes) > CLAIM_BYTES_MAX || (index >= limit && hasLast)
  })
  const claimed = excess < 0 ? first : first.slice(0, excess)
  const isSmall = claimed.length <= INLINE.jobs && claimed.every(job => job!.bytes <= INLINE.bytes)
  const values = isSmall ? await shard.values(claimed.map((_, index) => items[index]![0])) : []
  const deliveries = claimed.map((waiting, index): Delivery => {
    const [job, item, token] = [waiting!, items[index]!, `${round}-${index}`]
    const attempt = job.attempt + 1
    shard.shift(job)
    shard.head.running++
    shard.put(PATHS.job(item[0]), {
      ...job,
      state: 'running',
      attempt,
      delivery: `${worker}/${token}`
    } satisfies JobRecord)
    jobs[token] = item
    const kind = attempt < job.attempts ? 'early' : job.error?.code === WORKER_LOST ? 'alone' : 'last'
    return [token, item[0], attempt, kind, values[index] ?? null]
  })

  if (Object.keys(jobs).length > 0) {
    const until = shard.after(leaseMs)
    const item = record?.item ?? shard.timer('expiry', until)
    if (record === undefined) shard.put(item, worker)
    shard.put(PATHS.worker(worker), { round, until, item, jobs } satisfies WorkerRecord)
  } else if (record !== undefined) {
    shard.del(record.item)
    shard.del(PATHS.worker(worker))
  }
  return { deliveries, lost }
}
