/**
 * Adds jobs to a shard, directly or from its inbox, and lets the latest value of an ID replace the earlier ones (rule
 * Q16 of ../../../docs/internals/queues.md).
 *
 * Invariant: the successor of a job is newer than that job, and stays in the inbox while the job is running.
 *
 * Pure, given the command's store.
 */
import { StoreError } from '../../../base/errors.ts'
import { lost, withHistory } from '../../../protocol/queue/job-attempts.ts'
import {
  isDue,
  isSameValue,
  isSuccessor,
  predecessorOf,
  type ReportedState,
  reportedState,
  successorOf
} from '../../../protocol/queue/queue-duplicates.ts'
import {
  holderOf,
  isTraceContext,
  type JobRecord,
  type NewJob,
  newRecord,
  PATHS,
  QUEUE_LIMITS,
  TIMER_SLACK_MS,
  type WorkerRecord
} from '../../../protocol/queue/queue-records.ts'
import type { InboxJob } from './inbox.ts'
import type { Shard } from './shard.ts'

/** The values of successors that one command moves. It can write them beside the largest add. */
const MOVED_BYTES_MAX = 2 * QUEUE_LIMITS.valueBytesMax

export async function takeFromInbox(shard: Shard, inbox: readonly InboxJob[]): Promise<void> {
  const jobs = await shard.jobs(inbox.map(({ id }) => id))
  const successors: [InboxJob, JobRecord][] = []
  for (const [index, entry] of inbox.entries()) {
    const { id, item, leftMs } = entry
    if (isSuccessor(id)) successors.push([entry, jobs[index]!])
    else {
      shard.del(PATHS.inbox(id))
      if (item[2] === true) shard.del(PATHS.timer(id))
      shard.schedule(id, jobs[index]!, leftMs)
    }
  }
  let bytes = 0
  for (const [{ id: from, item, leftMs }, successor] of successors) {
    const id = predecessorOf(from)
    const [job] = await shard.jobs([id])
    if (job?.state === 'running') shard.head.hasSuccessors = true
    else if ((bytes += successor.bytes) > MOVED_BYTES_MAX) shard.putInInbox(from, item)
    else {
      const [value] = await shard.values([from])
      shard.discard(from, successor)
      replace(shard, id, job, successor, value!, leftMs)
    }
  }
}

/**
 * Returns for each job null if it was added, and otherwise the state of the job that has its ID.
 * @throws {StoreError} STORE_INVALID_MESSAGE, for a trace context that no client would send
 */
export async function add(shard: Shard, added: readonly NewJob[]): Promise<(ReportedState | null)[]> {
  if (added.some(({ traceContext }) => traceContext !== undefined && !isTraceContext(traceContext)))
    throw new StoreError('STORE_INVALID_MESSAGE', 'the trace context of a job is invalid')
  // The store keeps what it has read, so this is the only read for IDs that are free.
  await shard.jobs(added.flatMap(({ id, isUnique }) => (isUnique ? [] : [id, successorOf(id)])))
  const existing: (ReportedState | null)[] = []
  const written = new Set<string>()
  for (const job of added) {
    if (job.isUnique) replace(shard, job.id, undefined, newRecord(job), job.value, job.delayMs)
    existing.push(job.isUnique ? null : await addWithId(shard, job, written))
  }
  return existing
}

/** @param written the successors that this command has written, whose timers cannot be read yet */
async function addWithId(shard: Shard, added: NewJob, written: Set<string>): Promise<ReportedState | null> {
  const { id, value, delayMs, replaces } = added
  const next = successorOf(id)
  const [job, successor] = await shard.jobs([id, next])
  const [latestId, latest] = successor === undefined ? [id, job] : [next, successor]
  if (latest !== undefined && (replaces !== true || (await hasValue(shard, latestId, latest, value))))
    return written.has(latestId) ? reportedState(latest) : await currentState(shard, latestId, latest)
  if (successor !== undefined) shard.discard(next, successor)
  if (job?.state !== 'running') replace(shard, id, job, newRecord(added), value, delayMs)
  else {
    written.add(next)
    shard.head.hasSuccessors = true
    shard.put(PATHS.job(next), newRecord(added))
    shard.putValue(next, value)
    shard.putInInbox(next, delayMs > 0 ? [delayMs, shard.wallNow, true] : [0, shard.wallNow])
    if (delayMs > 0) shard.put(PATHS.timer(next), '', delayMs + TIMER_SLACK_MS)
  }
  return null
}

const hasValue = async (shard: Shard, id: string, { bytes }: JobRecord, value: Uint8Array): Promise<boolean> =>
  bytes === value.length && isSameValue((await shard.values([id]))[0]!, value)

/** A job that is due keeps its place, or an ID whose value changes often would never reach the front. */
function replace(
  shard: Shard,
  id: string,
  old: JobRecord | undefined,
  job: JobRecord,
  value: Uint8Array,
  delayMs: number
): void {
  if (old !== undefined && delayMs === 0 && (old.state === 'waiting' || isDue(old, shard.clocks.now))) {
    shard.put(PATHS.job(id), { ...job, state: old.state, item: old.item! } satisfies JobRecord)
  } else {
    if (old !== undefined) shard.discard(id, old)
    shard.schedule(id, job, delayMs)
  }
  shard.putValue(id, value)
}

/** Sees an expired lease without ending it, because an add must not wait for the other jobs of that worker. */
async function currentState(shard: Shard, id: string, job: JobRecord): Promise<ReportedState> {
  if (job.state !== 'running') return await shard.stateOf(id, job)
  const [worker, token] = holderOf(job)
  const { until, jobs } = (await shard.read<WorkerRecord>([PATHS.worker(worker)]))[0]!
  if (until > shard.clocks.leaseNow) return 'running'
  return lost(withHistory(job, jobs[token]!), jobs[token]!).next === 'dead' ? 'dead' : 'waiting'
}

/** Deletes the successor of a job, and also that job unless it is running, because it has been replaced. */
export async function withdraw(shard: Shard, id: string, successor: JobRecord): Promise<void> {
  const [job] = await shard.jobs([id])
  shard.discard(successorOf(id), successor)
  if (job !== undefined && job.state !== 'running') shard.discard(id, job)
}
