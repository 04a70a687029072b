/**
 * Notices a cluster that has too few partitions for its nodes. The sizing page has the figures behind the threshold.
 *
 * Pure.
 */
import { count } from '../../membership/base/index.ts'
import type { Placement } from '../../ring/index.ts'

/** With fewer, some nodes lead twice as many partitions as others, or none at all. */
const PARTITIONS_PER_NODE_MIN = 2

/** Returns undefined if there are enough partitions for the nodes that hold data. */
export function partitionShortage(
  placement: Pick<Placement, 'partitions' | 'stores' | 'weightOf'>
): { readonly message: string; readonly next: string } | undefined {
  const { partitions, stores } = placement
  const nodes = stores.filter(store => placement.weightOf(store) > 0).length
  if (nodes === 1 || partitions >= PARTITIONS_PER_NODE_MIN * nodes) return undefined
  return {
    message: `${count(partitions, 'partition')} for ${count(nodes, 'node')} is fewer than ${PARTITIONS_PER_NODE_MIN} per node, which can spread the load unevenly`,
    next: 'if some nodes are too busy, restore a backup into a new cluster with more partitions'
  }
}
