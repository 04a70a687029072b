/**
 * Lists the schedules of some queues for the dashboard. It never reads their values, which the permission to monitor
 * does not cover.
 *
 * Owns the reads of one listing.
 */
import { INTERNALS } from '../../client/internals.ts'
import type { CallOptions } from '../../client/base/options.ts'
import { readHeads } from '../../client/queue/occupancy.ts'
import { schedulePages } from '../../client/queue/schedules.ts'
import { SCHEDULE_LEVEL } from '../../protocol/cluster/levels.ts'
import { REPORTED_SCHEDULES_MAX, type ScheduleReport } from '../../protocol/queue/queue-count.ts'
import type { ByteClient } from '../data/keys.ts'

const compare = (a: string, b: string): number => Number(a > b) - Number(a < b)

/**
 * Returns undefined if the queues have no schedules.
 * @param onFailure receives the error of each shard that cannot be read
 */
export async function reportSchedules(
  client: ByteClient,
  names: readonly string[],
  options: CallOptions,
  onFailure: (error: unknown) => void
): Promise<ScheduleReport | undefined> {
  const { runner } = client[INTERNALS]()
  if (runner.router.level < SCHEDULE_LEVEL) return undefined
  const shards = (await readHeads(runner, names, options, onFailure)).sort((a, b) => compare(a.prefix, b.prefix))
  const pages: Promise<ScheduleReport['listed'] | void>[] = []
  let total = 0
  for (const { name: queue, prefix, head } of shards) {
    if (head.timetable === undefined) continue
    if (total < REPORTED_SCHEDULES_MAX) {
      const first = schedulePages(runner, prefix, options).next()
      pages.push(first.then(({ value }) => value?.map(schedule => ({ queue, ...schedule })), onFailure))
    }
    total += head.timetable.count
  }
  const listed = (await Promise.all(pages))
    .flatMap(page => page ?? [])
    .sort((a, b) => compare(a.queue, b.queue) || compare(a.id, b.id))
    .slice(0, REPORTED_SCHEDULES_MAX)
  return total === 0 ? undefined : { listed, omitted: Math.max(0, total - listed.length) }
}
