/**
 * Advises on the number of partitions: when a small cluster is created with more than it needs, and when a cluster has
 * too few for its nodes. The sizing page has the figures behind the thresholds.
 *
 * Pure.
 */
import { count, number } from '../../membership/base/index.ts'
import type { Placement } from '../../ring/index.ts'

/** Enough for 100 nodes. */
export const RECOMMENDED_PARTITIONS = 256
/** A cluster of this size can still grow tenfold with the recommended count. */
const SMALL_CLUSTER_NODES_MAX = 10
/** With fewer, some nodes lead twice as many partitions as others, or none at all. */
const PARTITIONS_PER_NODE_MIN = 2

/** The advice for a cluster that has just been created without a stated count, if there is any. */
export function defaultCountAdvice(partitions: number, nodes: number): string | undefined {
  if (partitions <= RECOMMENDED_PARTITIONS || nodes > SMALL_CLUSTER_NODES_MAX) return undefined
  return (
    `this cluster was created with the default of ${number(partitions)} partitions, and keeps that count; ` +
    `for a new cluster of up to 100 nodes, set the option partitions to ${RECOMMENDED_PARTITIONS}, ` +
    'which makes rebalances and bulk loads cheaper'
  )
}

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
