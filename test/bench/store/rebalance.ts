/**
 * Benchmark: the cost of nodes joining simultaneously. A three-node cluster with 100,000 values of 100 bytes adds 1,
 * then 5, then 20 nodes, while a client keeps reading and writing.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../store/index.ts'
import type { NodeStatus } from '../../../store/admin/status.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { rounded } from '../samples.ts'
import { Traffic, WARM_UP_MS } from './traffic.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface RebalanceRow {
  readonly joined: number
  readonly viewChanges: number
  /** Replica slots that were assigned, including slots that a later view change superseded. */
  readonly moves: number
  readonly lowerBound: number
  readonly done: number
  readonly duplicates: number
  readonly bytes: number
  /** The size of the moved keys and values, if each were sent exactly once. */
  readonly bytesLowerBound: number
  /** From the start of the new processes until the cluster has settled. */
  readonly ms: number
  readonly p99BeforeMs: number
  readonly p99DuringMs: number
  readonly failed: number
}

const FIRST_NODES = 3
const JOINS = [1, 5, 20]
const KEYS = 100_000
const VALUE_BYTES = 100
const BATCH_KEYS = 5000
const WORKERS = 16
const UNDISTURBED_MS = 3000
const SETTLE_TIMEOUT_MS = 120_000

const value = new Uint8Array(VALUE_BYTES).fill(7)
const keyOf = (index: number): string => `key-${String(index).padStart(8, '0')}`

/** Sums the nodes' rebalance stats for the epochs after `after`. */
export function totals(
  statuses: readonly NodeStatus[],
  after: number
): Pick<RebalanceRow, 'viewChanges' | 'moves' | 'lowerBound' | 'done' | 'duplicates' | 'bytes'> {
  const epochs = new Set<number>()
  const sums = { moves: 0, lowerBound: 0, done: 0, duplicates: 0, bytes: 0 }
  for (const { rebalances } of statuses) {
    for (const { epoch, done, duplicates, bytes, moves, lowerBound } of rebalances) {
      if (epoch <= after) continue
      if (!epochs.has(epoch)) {
        epochs.add(epoch)
        sums.moves += moves
        sums.lowerBound += lowerBound
      }
      sums.done += done
      sums.duplicates += duplicates
      sums.bytes += bytes
    }
  }
  return { viewChanges: epochs.size, ...sums }
}

export interface RebalanceBenchOptions {
  /** @default 100,000 */
  readonly keys?: number | undefined
  /**
   * How many nodes join in each step.
   * @default [1, 5, 20]
   */
  readonly joins?: readonly number[]
  /** How long the client runs before the baseline of each step. @default 10,000 */
  readonly warmUpMs?: number
}

/** Takes a few minutes. */
export async function rebalanceBench({
  keys = KEYS,
  joins = JOINS,
  warmUpMs = WARM_UP_MS
}: RebalanceBenchOptions = {}): Promise<RebalanceRow[]> {
  const cluster = await ProcessCluster.form({ nodes: FIRST_NODES, partitions: PARTITIONS })
  const client = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view', deadlineMs: 30_000 })
  const rows: RebalanceRow[] = []
  try {
    for (let from = 0; from < keys; from += BATCH_KEYS) {
      await client.batch(
        Array.from({ length: Math.min(BATCH_KEYS, keys - from) }, (_, index) => ({
          type: 'put' as const,
          key: keyOf(from + index),
          value
        })),
        { atomic: false }
      )
    }
    let turn = 0
    const traffic = new Traffic(() => {
      const key = keyOf((turn += 7919) % keys)
      return turn % 2 === 0 ? client.get(key) : client.put(key, value)
    }, WORKERS)
    try {
      for (const joined of joins) {
        const [{ epoch }] = (await cluster.settled(client, undefined, SETTLE_TIMEOUT_MS)) as [NodeStatus]
        await delay(warmUpMs)
        traffic.take()
        await delay(UNDISTURBED_MS)
        const before = traffic.take()
        const beganMs = performance.now()
        await cluster.grow(joined)
        const statuses = await cluster.settled(client, undefined, SETTLE_TIMEOUT_MS)
        const during = traffic.take()
        const sums = totals(statuses, epoch)
        rows.push({
          joined,
          ...sums,
          bytesLowerBound: Math.round(((sums.moves * keys) / PARTITIONS) * (keyOf(0).length + VALUE_BYTES)),
          ms: Math.round(performance.now() - beganMs),
          p99BeforeMs: rounded(before.p99Ms),
          p99DuringMs: rounded(during.p99Ms),
          failed: during.failed
        })
      }
    } finally {
      await traffic.stop()
    }
  } finally {
    await client.close()
    await cluster.close()
  }
  return rows
}
