/**
 * Gives a simulated cluster a past, because a cluster in production is rarely as it was founded. Its partitions have
 * former holders, its groups are in later generations, and its nodes are not their stores' first processes.
 *
 * Whatever the past, the cluster ends up at rest with the nodes 0 to `size - 1`, as after `StoreCluster.form`.
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { StoreCluster } from '../harness/cluster.ts'

export const PAST_EVENTS = ['growth', 'replacement', 'rolling restart'] as const
export type Past = readonly (typeof PAST_EVENTS)[number][]

/** Added to the index of a node to get that of the node which it replaces. Both are then in the same shared zone. */
const REPLACED_OFFSET = 120
const JOINERS_MAX = 3

/** Half of all seeds have a past, of one to three events. */
export function pastOf(seed: number): Past {
  const random = new SeededRandom(seed).fork('past')
  const events = random.chance(0.5) ? 1 + random.below(2 ** PAST_EVENTS.length - 1) : 0
  return PAST_EVENTS.filter((_, bit) => (events & (1 << bit)) !== 0)
}

/** @param onFounded called before the first event, for example to connect a client that lives through them */
export async function formWithPast(
  cluster: StoreCluster,
  past = pastOf(cluster.options.seed),
  onFounded: () => Promise<void> = async () => {}
): Promise<void> {
  const { simulation } = cluster
  const { size, seed } = cluster.options
  const replaced = past.includes('replacement') ? 1 + (seed % (size - 1)) : undefined
  const indexes = Array.from({ length: size }, (_, index) => (index === replaced ? index + REPLACED_OFFSET : index))
  const joiners = past.includes('growth') ? indexes.splice(size > 3 ? 3 : 1) : []
  await cluster.form(indexes)
  await onFounded()
  if (past.length === 0) return
  simulation.trace('test', `past: ${past.join(', ')}`)
  await cluster.rest()
  while (joiners.length > 0) await start(cluster, joiners.splice(0, JOINERS_MAX))
  if (replaced !== undefined) {
    cluster.crash(replaced + REPLACED_OFFSET, seed % 2 === 0, { losesUnsynced: false })
    cluster.starts.delete(replaced + REPLACED_OFFSET)
    await start(cluster, [replaced])
  }
  if (past.includes('rolling restart')) {
    for (let index = 0; index < size; index++) {
      await simulation.settle(cluster.nodes.get(index)!.close())
      cluster.crash(index, false, { losesUnsynced: false })
      await start(cluster, [index])
    }
  }
}

async function start(cluster: StoreCluster, indexes: readonly number[]): Promise<void> {
  for (const index of indexes) cluster.start(index)
  await cluster.simulation.settle(Promise.all(indexes.map(index => cluster.starts.get(index)!)))
  await cluster.rest()
}
