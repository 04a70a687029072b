/**
 * Splits a transaction into one part per partition, and chooses its home and its age. Clients and nodes must agree
 * on the parts and the age. The client chooses the home, and a node accepts any.
 *
 * Pure.
 */
import { partitionOf } from '../../ring/index.ts'
import { isIncrement, isWrite, stepBytes, stepsBytes, type TransactionStep, WIRE_LIMITS } from './client-messages.ts'
import { isLockKey } from './records/lock-records.ts'

/** Maximum bytes of a participant's part, whose record must fit into one value. Only the largest part can exceed it. */
export const PART_BYTES_MAX: number = WIRE_LIMITS.transactionBytesMax / 2

/** From this size on, a transaction costs too much to be sent again only because it is slow. */
export const LARGE_TRANSACTION_BYTES = 4096

export const transactionBytes = (local: TransactionPart, remote: readonly TransactionPart[]): number =>
  remote.reduce((sum, { steps }) => sum + stepsBytes(steps), stepsBytes(local.steps))

export const isLargeTransaction = (local: TransactionPart, remote: readonly TransactionPart[]): boolean =>
  transactionBytes(local, remote) >= LARGE_TRANSACTION_BYTES

/** Transactions that started in the same millisecond are ordered by a rank below this number. */
export const AGE_RANKS = 1024

/** Orders transactions that contend for keys. Lower is older, and wins. */
export const ageOf = (startedAt: number, rank: number): number => startedAt * AGE_RANKS + rank

/** A `reserve` request waits this long for older transactions. It is then rejected, and its client sends it again. */
export const RESERVE_WAIT_MS_MAX = 2000

/** The number of partitions for which the limits and timeouts that use `weightOf` were chosen. */
const WEIGHED_PARTITIONS = 1024

/** The steps of a transaction that concern one partition, in their original order. */
export interface TransactionPart {
  readonly partition: number
  readonly steps: readonly TransactionStep[]
  /** The index of each step in the whole transaction. */
  readonly indexes: readonly number[]
}

/** A part, with its size. */
export interface SizedPart extends TransactionPart {
  /** The bytes of its keys and values. */
  readonly bytes: number
  /** The number of its checks. */
  readonly reads: number
  readonly writes: number
}

interface OpenPart extends SizedPart {
  readonly steps: TransactionStep[]
  readonly indexes: number[]
  bytes: number
  reads: number
  writes: number
}

const largestFirst = (a: SizedPart, b: SizedPart): number => b.bytes - a.bytes

/**
 * Returns the parts, the home's first. The home is the partition with the most bytes, because its part is logged once
 * and the other parts twice. The partition of a counter comes before that, because the home's keys are never locked.
 *
 * A small write under a lock has its home at the lock. The written partition would be a faster home (rule X7), but
 * if it failed, the lock could not pass to its next holder.
 */
export function splitTransaction(steps: readonly TransactionStep[], partitions: number): SizedPart[] {
  const parts: OpenPart[] = []
  const byPartition = new Map<number, OpenPart>()
  let counting: OpenPart | undefined
  for (let index = 0; index < steps.length; index++) {
    const step = steps[index]!
    const partition = partitionOf(step.key, partitions)
    let part = byPartition.get(partition)
    if (part === undefined) {
      part = { partition, steps: [step], indexes: [index], bytes: 0, reads: 0, writes: 0 }
      byPartition.set(partition, part)
      parts.push(part)
    } else {
      part.steps.push(step)
      part.indexes.push(index)
    }
    part.bytes += stepBytes(step)
    if (isWrite(step)) part.writes++
    else part.reads++
    if (isIncrement(step)) counting ??= part
  }
  parts.sort(largestFirst)
  if (counting === undefined || parts[0]!.bytes > PART_BYTES_MAX || steps.some(({ key }) => isLockKey(key)))
    return parts
  return [counting, ...parts.filter(part => part !== counting)]
}

/**
 * Estimates the work of some parts: their number in a cluster of at least `WEIGHED_PARTITIONS` partitions. With fewer
 * partitions a transaction has fewer parts, but just as many keys.
 */
export function weightOf(parts: readonly TransactionPart[]): number {
  let weight = 0
  for (const { steps } of parts)
    weight += steps.length === 1 ? 1 : new Set(steps.map(({ key }) => partitionOf(key, WEIGHED_PARTITIONS))).size
  return weight
}
