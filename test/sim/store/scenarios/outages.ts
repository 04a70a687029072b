/**
 * Short absences of several nodes at once: a zone or any other nodes stop, and return one by one within the grace
 * period. The other faults of a random run rarely overlap like that.
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import type { Victims } from './victims.ts'

/** A shorter grace period leaves no time for a removal and several returns. */
const GRACE_MS_MIN = 6000
const REMOVAL_MS_MAX = 2000
/** All nodes are restarted within this time after their removal. */
const RETURNS_MS = 2000

/** Picks a zone or any of the nodes, in random order. They are a minority, or else none would be removed. */
export function pickOutage({ options }: StoreCluster, indexes: readonly number[], random: SeededRandom): number[] {
  const { zones = 1000 } = options
  const turns = new Map(indexes.map(index => [index, random.next()]))
  const all = indexes.toSorted((a, b) => turns.get(a)! - turns.get(b)!)
  const zone = all.filter(index => index % zones === all[0]! % zones)
  return (zone.length > 1 && random.chance(0.7) ? zone : all).slice(0, Math.max(1, Math.ceil(all.length / 2) - 1))
}

/** Takes a cluster at rest through one outage, unless its grace period is too short. */
export async function runOutage(cluster: StoreCluster, victims: Victims): Promise<void> {
  const { simulation, nodes, options } = cluster
  if ((options.replication?.rereplicateAfterMs ?? Infinity) < GRACE_MS_MIN) return
  const random = new SeededRandom(options.seed).fork(`outage ${Math.round(simulation.nowMs)}`)
  const stopped = pickOutage(cluster, [...nodes.keys()], random)
  const [, witness] = [...nodes].find(([index]) => !stopped.includes(index))!
  victims.count('outage')
  for (const index of stopped) victims.crash(index)
  const until = (): boolean => witness.status().members === nodes.size
  const end = await simulation.run({ untilMs: simulation.nowMs + REMOVAL_MS_MAX, until, everyMs: 50 })
  if (end === 'condition' && stopped.length > 1) victims.count('short absence of several nodes')
  for (const index of stopped) {
    await simulation.runFor(random.between(0, RETURNS_MS / stopped.length))
    victims.restart(index)
  }
  await simulation.settle(Promise.all(stopped.map(index => cluster.starts.get(index)!)))
  await cluster.rest()
}
