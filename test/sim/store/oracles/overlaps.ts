/**
 * Joins and leaves that start while a rebalance is running, at random times between the other faults of a random run.
 *
 * They have their own random stream and timer, so a seed without them runs as if this module did not exist.
 */
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import type { Victims } from '../scenarios/victims.ts'

/** Tests and mutants rely on the runs of the seeds up to this one. */
const PINNED_SEED_MAX = 60
/** Virtual time between two attempts. Most rebalances of these runs take less than a second. */
const PAUSE_MS = [10, 200] as const
/** The probability that an attempt changes the cluster: at rest, and during a rebalance. */
const FIRST_PROBABILITY = 0.04
const FURTHER_PROBABILITY = 0.3
/** The most changes per run. Without a limit, each change would cause the next. */
const CHANGES_MAX = 12

/** True for about half of the seeds. No other choice of the scenario depends on the remainder by 11. */
export const hasOverlaps = (seed: number): boolean => seed > PINNED_SEED_MAX && seed % 11 < 6

export class Overlaps {
  readonly #cluster: StoreCluster
  readonly #victims: Victims
  readonly #random: SeededRandom
  readonly #sizeMax: number
  #changes = 0

  /** @param sizeMax the largest cluster that joins may create */
  constructor(cluster: StoreCluster, victims: Victims, sizeMax: number) {
    this.#cluster = cluster
    this.#victims = victims
    this.#random = cluster.simulation.random.fork('overlaps')
    this.#sizeMax = sizeMax
  }

  /** Changes the cluster from now until the faults heal. */
  start(): void {
    this.#victims.later(this.#random.between(...PAUSE_MS), () => {
      if (this.#victims.healed || this.#changes === CHANGES_MAX) return
      this.#attempt()
      this.start()
    })
  }

  #attempt(): void {
    const [victims, random, { nodes }] = [this.#victims, this.#random, this.#cluster]
    const members = victims.up.filter(index => nodes.get(index)!.followsCluster)
    if (members.length === 0) return
    const isRebalancing = members.some(index =>
      nodes
        .get(index)!
        .status()
        .rebalances.some(({ planned, done, superseded }) => planned > done + superseded)
    )
    if (!random.chance(isRebalancing ? FURTHER_PROBABILITY : FIRST_PROBABILITY)) return
    const leaver = random.pick(members)
    const mayLeave = members.length > nodes.get(leaver)!.membership.state.replicas && victims.affordable(leaver)
    const mayJoin = nodes.size < this.#sizeMax
    if (!mayLeave && !mayJoin) return
    const leaves = mayLeave && (!mayJoin || random.chance(0.6))
    this.#changes++
    if (isRebalancing) victims.count(`${leaves ? 'leave' : 'join'} during a rebalance`)
    if (leaves) victims.leave(leaver, { keepsData: true })
    else victims.join()
  }
}
