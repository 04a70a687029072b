/**
 * Divides the ties of an ended session among the transactions that delete them with their keys (session-reaper.ts).
 *
 * Pure.
 */
import { partitionOf } from '../../../../ring/index.ts'
import type { TransactionStep } from '../../../protocol/client-messages.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'

/** The limits of one transaction. */
const BYTES_MAX = 2 * 2 ** 20
const TIES_MAX = 4000

export type Tie = readonly [record: Buffer, key: Buffer]

/** Ties whose keys are in one partition, and that fit into a transaction. */
export interface TieGroup {
  readonly partition: number
  readonly ties: Tie[]
  bytes: number
}

export function groupTies(ties: readonly Tie[], partitions: number): TieGroup[] {
  const groups: TieGroup[] = []
  const latest = new Map<number, TieGroup>()
  for (const tie of ties) {
    const [partition, bytes] = [partitionOf(tie[1], partitions), tie[0].length + tie[1].length]
    let group = latest.get(partition)
    if (group === undefined || group.bytes + bytes > BYTES_MAX || group.ties.length === TIES_MAX) {
      latest.set(partition, (group = { partition, ties: [], bytes: 0 }))
      groups.push(group)
    }
    group.ties.push(tie)
    group.bytes += bytes
  }
  return groups
}

/** Puts up to `size` groups together, as long as they fit into a transaction. */
export function batchGroups(groups: readonly TieGroup[], size: number): TieGroup[][] {
  const batches: TieGroup[][] = []
  let [bytes, ties] = [Infinity, 0]
  for (const group of groups) {
    if (bytes + group.bytes > BYTES_MAX || ties + group.ties.length > TIES_MAX || batches.at(-1)!.length === size) {
      batches.push([])
      bytes = ties = 0
    }
    batches.at(-1)!.push(group)
    bytes += group.bytes
    ties += group.ties.length
  }
  return batches
}

export function deletionSteps(session: number, groups: readonly TieGroup[], keyBytesMax: number): TransactionStep[] {
  const steps: TransactionStep[] = []
  for (const [record, key] of groups.flatMap(({ ties }) => ties)) {
    steps.push({ kind: 'del', key: record })
    // Clients write the ties, so a value need not be a valid key.
    if (key.length <= keyBytesMax && !isInternalKey(key)) steps.push({ kind: 'del', key, session })
  }
  return steps
}
