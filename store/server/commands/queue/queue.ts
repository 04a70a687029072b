/**
 * The command behind queues. Each run works on one shard, and does a bounded amount of work whatever the backlog. The
 * client side is in ../../../client/queue/.
 *
 *     new --inbox--> waiting <--due-- delayed
 *                       |                ^
 *                     claim            error
 *                       v                |
 *     deleted <-done- running -----------+--last attempt--> dead --retry--> waiting
 *
 * Pure, given the command's store.
 */
import { type ListItem, QUEUE_LIMITS, type QueueInput } from '../../../protocol/queue/queue-records.ts'
import { type AddResult, successorOf } from '../../../protocol/queue/queue-duplicates.ts'
import type { RemovalInput } from '../../../protocol/queue/queue-removal.ts'
import type { ScheduleInput } from '../../../protocol/queue/queue-schedules.ts'
import type { BuiltInStore } from '../command.ts'
import { add, takeFromInbox, withdraw } from './additions.ts'
import { notice, work } from './deliveries.ts'
import { endExpiredLeaseOf, endExpiredLeases } from './endings.ts'
import { type InboxJob, readInbox } from './inbox.ts'
import { removalStep } from './removal.ts'
import { scheduleStep } from './schedules.ts'
import { Shard } from './shard.ts'

export async function queue(store: BuiltInStore, input: QueueInput | RemovalInput | ScheduleInput): Promise<unknown> {
  if ('schedule' in input) return await scheduleStep(store, input.schedule)
  if ('removal' in input) return await removalStep(await Shard.open(store), input.removal)
  if (input.work !== undefined) store.longRuns?.record(store.tag, input.work)
  // Any client that hears of a job in the inbox names it, so it may have been taken already.
  const named = input.change === undefined ? input.inbox : [...(input.inbox ?? []), input.change.id]
  const inbox = named && (await readInbox(store, named))
  return await apply(await Shard.open(store), input, inbox)
}

async function apply(shard: Shard, input: QueueInput, inbox: readonly InboxJob[] | undefined): Promise<AddResult> {
  await promoteDue(shard)
  // This waits if a dead worker's transaction is in doubt, so a command does it only if its result depends on it.
  if (input.work !== undefined && input.work.limit + input.work.ahead > 0)
    await endExpiredLeases(shard, input.work.worker)
  if (input.notice !== undefined) await notice(shard, input.notice)
  if (inbox !== undefined) await takeFromInbox(shard, inbox)
  const existing = input.add === undefined ? [] : await add(shard, input.add)
  const done = existing.map(state => state === null)
  if (input.change !== undefined) done.push(await change(shard, input.change))
  const { deliveries = [], lost = [], due } = input.work === undefined ? {} : await work(shard, input.work)
  const saved = await shard.save()
  return {
    done,
    deliveries,
    lost,
    due: due ?? saved,
    ...(existing.some(state => state !== null) && { existing })
  }
}

async function promoteDue(shard: Shard): Promise<void> {
  const due = await shard.takeDue<ListItem>('delayed', QUEUE_LIMITS.batchMax)
  const jobs = await shard.jobs(due.map(([, [id]]) => id))
  for (const [index, [time, [id]]] of due.entries()) {
    shard.unlist(jobs[index]!)
    shard.append(id, jobs[index]!, shard.wallNow - (shard.clocks.now - time))
  }
}

async function change(shard: Shard, { act, id }: NonNullable<QueueInput['change']>): Promise<boolean> {
  const [found, successor] = await shard.jobs([id, successorOf(id)])
  if (found?.state === 'running') await endExpiredLeaseOf(shard, found)
  if (successor !== undefined) {
    if (act === 'cancel') await withdraw(shard, id, successor)
    return act === 'cancel'
  }
  const [job] = await shard.jobs([id])
  if (job === undefined || job.state === 'running' || (job.state === 'dead') === (act === 'cancel')) return false
  shard.unlist(job)
  if (act === 'retry') {
    const { error: _error, history: _history, lapse: _lapse, tried: _tried, ...settings } = job
    shard.schedule(id, { ...settings, attempt: 0 }, 0)
  } else shard.deleteJob(id)
  return true
}
