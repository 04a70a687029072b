/**
 * The steps that declare and delete the schedules of one shard, and that add their jobs
 * (../../../protocol/queue/queue-schedules.ts).
 *
 * No other step of the queue's command touches a schedule. A job's value is new data, so a nearly full disk would
 * otherwise refuse the rounds of workers.
 *
 * Pure, given the command's store.
 */
import { wire } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { featureRefusal, SCHEDULE_LEVEL } from '../../../protocol/cluster/levels.ts'
import { isSameValue } from '../../../protocol/queue/queue-duplicates.ts'
import {
  type JobRecord,
  numberIn,
  QUEUE_LIMITS,
  queueOfKey,
  shardPrefix,
  sortable,
  type Timetable
} from '../../../protocol/queue/queue-records.ts'
import {
  CLOCK_CHECK_MS,
  CLOCK_TOLERANCE_MS,
  type Declaration,
  isScheduleId,
  jobIdOf,
  SCHEDULE_LIMITS,
  SCHEDULE_PATHS,
  type ScheduleRecord,
  type ScheduleResults,
  type ScheduleStep,
  shardOfSchedule,
  valueIdOf
} from '../../../protocol/queue/queue-schedules.ts'
import { medianNear } from '../clock-median.ts'
import type { BuiltInStore } from '../command.ts'
import { InvalidSchedule, Occurrences } from './occurrences.ts'
import { doneForNewExpression, hasGoneBack, isOwed, nextOpen, timeFor, withDone } from './schedule-time.ts'
import { Shard } from './shard.ts'

/** The most schedules that one command advances. A larger batch would hold up the node's other requests. */
const ADVANCED_MAX = 16

/** A schedule that this node cannot step is tried again after this time, by when another node may lead. */
const UNUSABLE_RETRY_MS = 60_000

const NO_POSITION = -1

const { bytes, flag, integer, natural, number, object, text, union } = wire

const id = text(SCHEDULE_LIMITS.idLengthMax)
const { decode: checkedStep } = wire.codec(
  union({
    declare: object({
      id,
      value: bytes(SCHEDULE_LIMITS.valueBytesMax),
      cron: text(SCHEDULE_LIMITS.cronLengthMax),
      timeZone: text(SCHEDULE_LIMITS.timeZoneLengthMax),
      attempts: integer(1, QUEUE_LIMITS.attemptsMax),
      backoffMs: natural(QUEUE_LIMITS.delayMsMax),
      nowMs: number(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER),
      canWait: flag
    }),
    delete: object({ id }),
    advance: object({})
  }),
  problem => new StoreError('STORE_INVALID_MESSAGE', problem)
)

/** A record whose item in the timetable is about to be replaced. */
type Plan = Omit<ScheduleRecord, 'item'> & Partial<Pick<ScheduleRecord, 'item'>>

/** @throws {StoreError} STORE_INVALID_MESSAGE or STORE_UPGRADE_REQUIRED, for a step that no client would send */
export async function scheduleStep(
  store: BuiltInStore,
  given: ScheduleStep
): Promise<ScheduleResults[ScheduleStep['kind']]> {
  const refusal = featureRefusal({ level: store.level }, SCHEDULE_LEVEL, 'a schedule')
  if (refusal !== undefined) throw new StoreError(refusal.code, refusal.message)
  const step = checkedStep(given) as ScheduleStep
  if (step.kind !== 'advance' && !belongsTo(store.tag, step.id))
    throw new StoreError('STORE_INVALID_MESSAGE', 'the ID of the schedule is invalid, or belongs to another shard')
  const shard = await Shard.open(store)
  switch (step.kind) {
    case 'declare':
      try {
        return await declare(shard, step, store.nodeClocks())
      } catch (error) {
        if (error instanceof InvalidSchedule) return { invalid: error.message }
        throw error
      }
    case 'delete':
      return await remove(shard, step.id)
    case 'advance':
      await advance(shard, store.nodeClocks())
      return null
  }
}

const belongsTo = (tag: Uint8Array, id: string): boolean =>
  isScheduleId(id) && Buffer.from(shardPrefix(String(queueOfKey(tag)), shardOfSchedule(id))).equals(tag)

const recordOf = async (shard: Shard, id: string): Promise<ScheduleRecord | undefined> =>
  (await shard.read<ScheduleRecord>([SCHEDULE_PATHS.record(id)]))[0]

/** @throws {InvalidSchedule} before it has written anything */
async function declare(shard: Shard, input: Declaration, clocks: readonly number[]): Promise<'done' | 'unsure'> {
  const { id, cron, timeZone, attempts, backoffMs, nowMs } = input
  const old = await recordOf(shard, id)
  // The next occurrence stays as it is, even if it is due.
  if (old?.cron === cron && old.timeZone === timeZone) {
    if (old.attempts !== attempts || old.backoffMs !== backoffMs)
      shard.put(SCHEDULE_PATHS.record(id), { ...old, attempts, backoffMs } satisfies ScheduleRecord)
    await putValue(shard, input)
    return 'done'
  }
  const occurrences = new Occurrences(cron, timeZone)
  // One caller must not move the shard's other schedules to a wrong clock.
  const now = medianNear(clocks, shard.head.timetable?.plannedAt ?? nowMs)
  const first = occurrences.after(now)
  if (clocks.length === 1 && Math.abs(now - nowMs) > CLOCK_TOLERANCE_MS && input.canWait === true) return 'unsure'
  await putValue(shard, input)
  const timetable = (shard.head.timetable ??= { count: 0, dueAt: first, plannedAt: now })
  timetable.plannedAt = Math.max(timetable.plannedAt, now)
  if (old === undefined) timetable.count++
  // What was due under the old expression must not be lost.
  const past = old && ((await catchUp(shard, id, { ...old, attempts, backoffMs }, now)) ?? old)
  const done = doneForNewExpression(past?.done ?? [], now)
  const nextAt = nextOpen(occurrences, done, now)
  enter(shard, id, { ...past, cron, timeZone, attempts, backoffMs, declaredAt: now, done, nextAt })
  await shard.save()
  return 'done'
}

async function putValue(shard: Shard, { id, value }: Declaration): Promise<void> {
  const [old] = await shard.values([valueIdOf(id)])
  if (old === undefined || !isSameValue(old, value)) shard.putValue(valueIdOf(id), value)
}

async function remove(shard: Shard, id: string): Promise<boolean> {
  const record = await recordOf(shard, id)
  if (record === undefined) return false
  shard.del(SCHEDULE_PATHS.record(id))
  shard.del(record.item)
  shard.deleteValue(valueIdOf(id))
  if (--shard.head.timetable!.count === 0) delete shard.head.timetable
  await shard.save()
  return true
}

/** Writes the record of a schedule, and moves its item in the timetable. */
function enter(shard: Shard, id: string, plan: Plan, dueAt = plan.nextAt): void {
  const timetable = shard.head.timetable!
  const item = `${SCHEDULE_PATHS.timetable}${sortable(dueAt)}/${id}`
  if (plan.item !== undefined) shard.del(plan.item)
  shard.put(item, id)
  shard.put(SCHEDULE_PATHS.record(id), { ...plan, item } satisfies ScheduleRecord)
  timetable.dueAt = Math.min(timetable.dueAt, dueAt)
}

async function advance(shard: Shard, clocks: readonly number[]): Promise<void> {
  const { timetable } = shard.head
  if (timetable === undefined) return
  const now = timeFor(timetable, clocks)
  if (hasGoneBack(timetable, clocks)) {
    timetable.plannedAt = now
    timetable.replanFrom = ''
  }
  if (timetable.replanFrom !== undefined) await replan(shard, timetable)
  else if (timetable.dueAt <= now) await addDueJobs(shard, timetable, now)
  await shard.save()
}

async function addDueJobs(shard: Shard, timetable: Timetable, now: number): Promise<void> {
  const items = await shard.first<string>(SCHEDULE_PATHS.timetable, ADVANCED_MAX + 1, sortable(timetable.dueAt))
  const due = items.filter(([path]) => numberIn(path) <= now).slice(0, ADVANCED_MAX)
  const [following] = items[due.length] ?? []
  // If no item follows, the ones that are entered below lower it.
  timetable.dueAt = following === undefined ? Number.MAX_SAFE_INTEGER : numberIn(following)
  timetable.plannedAt = Math.max(timetable.plannedAt, now)
  for (const [, id] of due) {
    const record = (await recordOf(shard, id))!
    const plan = await catchUp(shard, id, record, now)
    enter(shard, id, plan ?? record, plan?.nextAt ?? now + UNUSABLE_RETRY_MS)
  }
}

/** Moves the next occurrences of some schedules forward, because they were planned by clocks that were ahead. */
async function replan(shard: Shard, timetable: Timetable): Promise<void> {
  const under = SCHEDULE_PATHS.record('')
  const records = await shard.first<ScheduleRecord>(under, ADVANCED_MAX + 1, timetable.replanFrom)
  for (const [path, record] of records.slice(0, ADVANCED_MAX)) {
    const occurrences = usableOccurrences(record)
    // The clocks may have gone back this long before the leader has noticed.
    const nextAt = occurrences && nextOpen(occurrences, record.done, timetable.plannedAt - CLOCK_CHECK_MS)
    if (nextAt !== undefined && nextAt < record.nextAt) enter(shard, path.slice(under.length), { ...record, nextAt })
  }
  const [following] = records[ADVANCED_MAX] ?? []
  if (following === undefined) delete timetable.replanFrom
  else timetable.replanFrom = following.slice(under.length)
}

/** Returns undefined if this node lacks the time zone, for example. That must not stop the shard's other schedules. */
function usableOccurrences({ cron, timeZone }: ScheduleRecord): Occurrences | undefined {
  try {
    return new Occurrences(cron, timeZone)
  } catch (error) {
    if (error instanceof InvalidSchedule) return undefined
    throw error
  }
}

/**
 * Adds one job for all occurrences that are due. It stands for the latest of them.
 * @returns the new state of the schedule, or undefined if this node cannot step it
 */
async function catchUp(shard: Shard, id: string, record: ScheduleRecord, now: number): Promise<Plan | undefined> {
  if (record.nextAt > now) return record
  const occurrences = usableOccurrences(record)
  if (occurrences === undefined) return undefined
  const at = occurrences.latest(record.nextAt, now)
  const nextAt = nextOpen(occurrences, record.done, now)
  if (!isOwed(record, at, now)) return { ...record, nextAt }
  const position = await addJob(shard, id, record, at)
  return { ...record, nextAt, done: withDone(occurrences, record.done, at), last: { at, position } }
}

/** A job that has never started gives its place to the new one (rule Q21). @returns the position of the job */
async function addJob(shard: Shard, id: string, record: ScheduleRecord, scheduledAt: number): Promise<number> {
  const { attempts, backoffMs, last } = record
  const jobId = jobIdOf(id, scheduledAt)
  const [taken] = await shard.jobs([jobId])
  // A user has chosen this ID, or an earlier schedule with the same one has added the job.
  if (taken !== undefined) return NO_POSITION
  const value = (await shard.values([valueIdOf(id)]))[0]!
  const job: JobRecord = { state: 'new', attempt: 0, bytes: value.length, delayMs: 0, attempts, backoffMs, scheduledAt }
  shard.putValue(jobId, value)
  const previous = last && (await untouchedJob(shard, id, last))
  if (previous === undefined) {
    const position = shard.head.next
    shard.append(jobId, job, record.nextAt)
    return position
  }
  shard.discard(previous.id, previous.job)
  shard.handBack(jobId, { ...job, item: previous.job.item! }, previous.since)
  return last!.position
}

/**
 * Returns the latest job of a schedule if it has never started. A job that has failed or was postponed has another
 * position, and one that was lost or interrupted has a history.
 */
async function untouchedJob(
  shard: Shard,
  scheduleId: string,
  { at, position }: NonNullable<ScheduleRecord['last']>
): Promise<{ id: string; job: JobRecord; since: number } | undefined> {
  const id = jobIdOf(scheduleId, at)
  // The list comes first, because the record of a running job may be locked throughout an outage (rule Q14).
  const item = position === NO_POSITION ? undefined : await shard.waitingAt(position)
  if (item?.[0] !== id) return undefined
  const job = (await shard.jobs([id]))[0]!
  return job.scheduledAt === at && job.history === undefined ? { id, job, since: item[1] } : undefined
}
