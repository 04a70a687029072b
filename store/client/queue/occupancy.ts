/** Finds the queues that have jobs or schedules among many, with one read per partition instead of a scan per shard. */
import { Semaphore } from '../../../membership/base/index.ts'
import { type Head, PATHS, shardPrefix, SHARDS } from '../../protocol/queue/queue-records.ts'
import type { Runner } from '../calls/runner.ts'
import type { CallOptions } from '../base/options.ts'
import { RECORDS } from '../calls/call.ts'
import { readMany } from '../requests/requests.ts'

/** The reads are small, and each unavailable partition holds its turn until the deadline. */
const CONCURRENT_READS_MAX = 128

interface QueueShard {
  /** The name of the queue. */
  readonly name: string
  readonly prefix: string
}

/**
 * Returns the shards that have a head, in no particular order.
 * @param onFailure receives the error of each partition that is skipped because it cannot be read
 */
export async function readHeads(
  runner: Runner,
  names: readonly string[],
  options: CallOptions,
  onFailure: (error: unknown) => void
): Promise<(QueueShard & { readonly head: Head })[]> {
  const byPartition = new Map<number, QueueShard[]>()
  for (const name of names)
    for (let shard = 0; shard < SHARDS; shard++) {
      const prefix = shardPrefix(name, shard)
      byPartition.getOrInsert(runner.router.partitionOf(Buffer.from(prefix)), []).push({ name, prefix })
    }
  const found: (QueueShard & { head: Head })[] = []
  const read = async (shards: readonly QueueShard[]): Promise<void> => {
    const keys = shards.map(({ prefix }) => Buffer.from(prefix + PATHS.head))
    for (const [index, head] of (await readMany(runner, keys, { ...options, ...RECORDS })).values.entries())
      if (head !== undefined) found.push({ ...shards[index]!, head: JSON.parse(head.toString()) as Head })
  }
  const turns = new Semaphore(CONCURRENT_READS_MAX)
  await Promise.all([...byPartition.values()].map(shards => turns.use(() => read(shards)).catch(onFailure)))
  return found
}

/** Returns the queues whose heads count a job. A job in the inbox is not among those. */
export async function occupiedQueues(...args: Parameters<typeof readHeads>): Promise<Set<string>> {
  const hasJobs = ({ waiting, delayed, running, dead }: Head): boolean => waiting + delayed + running + dead > 0
  return new Set((await readHeads(...args)).filter(({ head }) => hasJobs(head)).map(({ name }) => name))
}
