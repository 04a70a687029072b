/** Spreads the hosts of a random scenario over sites, with links of random delay and bandwidth between them. */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { addressOf, type StoreCluster } from './cluster.ts'

export type Range = readonly [min: number, max: number]

/** More than any scenario starts. */
export const HOSTS = 200

/** Draws a number whose logarithm is uniform. */
export const drawScale = (random: SeededRandom, [min, max]: Range): number => min * (max / min) ** random.next()

/** Puts the nodes and clients in turn on two or three sites. Returns the links' bandwidth in bytes per millisecond. */
export function drawSites({ simulation }: StoreCluster, roundTripMs: Range, megabits: Range): number {
  const random = new SeededRandom(simulation.seed).fork('sites')
  const sites = Array.from({ length: 2 + random.below(2) }, (): string[] => [])
  for (let index = 0; index < HOSTS; index++) sites[index % sites.length]!.push(addressOf(index), `client ${index + 1}`)
  const bandwidthBytesPerMs = 125 * drawScale(random, megabits)
  for (const [index, one] of sites.entries())
    for (const other of sites.slice(0, index))
      simulation.network.link(one, other, { latencyMs: drawScale(random, roundTripMs) / 2, bandwidthBytesPerMs })
  return bandwidthBytesPerMs
}

/** Gives a third of the seeds of a scenario with faults several sites. Their links can carry its workload. */
export function maybeDrawSites(cluster: StoreCluster): void {
  if (new SeededRandom(cluster.simulation.seed).fork('has sites').chance(1 / 3)) drawSites(cluster, [2, 60], [20, 500])
}
