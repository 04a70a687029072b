/**
 * The steps that purge and remove one shard of a queue (../../../protocol/queue/queue-removal.ts).
 *
 * The client lists the jobs, and a step reads them by ID. A step that read a range of jobs would conflict with every
 * transaction that adds or completes one.
 *
 * Pure, given the command's store.
 */
import { isSuccessor, predecessorOf } from '../../../protocol/queue/queue-duplicates.ts'
import { PATHS, type WorkerRecord } from '../../../protocol/queue/queue-records.ts'
import type { PurgeState, RemovalResults, RemovalStep } from '../../../protocol/queue/queue-removal.ts'
import { withdraw } from './additions.ts'
import { endExpiredLeases, forgetLapses } from './endings.ts'
import type { Shard } from './shard.ts'

/** The record of a worker may list `batchMax` IDs, and a command reads at most 16 MiB from ranges. */
const DISMISSED_WORKERS_MAX = 32

export async function removalStep(shard: Shard, step: RemovalStep): Promise<RemovalResults[RemovalStep['kind']]> {
  switch (step.kind) {
    case 'expire':
      await endExpiredLeases(shard, '')
      await shard.save()
      return null
    case 'purge':
      return await purge(shard, [...new Set(step.ids)], step.state)
    case 'seal':
      return await seal(shard)
  }
}

async function purge(shard: Shard, ids: readonly string[], only: PurgeState | undefined): Promise<number> {
  let deleted = 0
  await shard.jobs(ids)
  for (const id of ids) {
    // An earlier step may have deleted it, together with its successor.
    const [job] = await shard.jobs([id])
    if (job === undefined || (only !== undefined && (await shard.stateOf(id, job)) !== only)) continue
    if (isSuccessor(id)) await withdraw(shard, predecessorOf(id), job)
    else shard.discard(id, job)
    deleted++
  }
  await shard.save()
  return deleted
}

async function seal(shard: Shard): Promise<RemovalResults['seal']> {
  if (shard.head.timetable !== undefined) return 'hasJobs'
  if ((await shard.first(PATHS.job(''), 1)).length > 0) return 'hasJobs'
  const workers = shard.head.running > 0 ? await shard.first<WorkerRecord>(PATHS.worker(''), DISMISSED_WORKERS_MAX) : []
  for (const [path, { item, jobs }] of workers) {
    shard.del(path)
    shard.del(item)
    shard.head.running -= Object.keys(jobs).length
  }
  if (workers.length === DISMISSED_WORKERS_MAX) {
    await shard.save()
    return 'again'
  }
  await forgetLapses(shard)
  shard.seal()
  return 'sealed'
}
