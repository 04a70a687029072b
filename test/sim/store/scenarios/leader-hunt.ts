/**
 * Crashes leaders at the worst moments, which random faults rarely hit. This exercises the comparison of logs in
 * elections, and the re-proposal of stop signs (rule S3).
 */
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import { addressOf, type StoreCluster } from '../harness/cluster.ts'
import type { Victims } from './victims.ts'

export class LeaderHunt {
  readonly #cluster: StoreCluster
  readonly #victims: Victims
  /** If set, the next leader that proposes a stop sign crashes. */
  #lurking = false

  constructor(cluster: StoreCluster, victims: Victims) {
    this.#cluster = cluster
    this.#victims = victims
    cluster.onMessage = (index, message) => {
      this.#ambush(index, message)
    }
  }

  /**
   * Isolates a partition's leader, and crashes its successor during the takeover, just as the first leader returns with
   * entries that no other store has.
   */
  hunt(partition: number): void {
    const victims = this.#victims
    const { simulation, nodes } = this.#cluster
    const first = this.#leaderOf(partition)
    if (first === undefined || !victims.up.includes(first) || !victims.affordable(first)) return
    const others = [...nodes.keys()].filter(index => index !== first).map(addressOf)
    victims.count('hunted leader')
    // Clients still reach the old leader, and keep writing for a while.
    simulation.network.faults.partition([addressOf(first)], others)
    victims.busy.add(first)
    // In half of the runs both believe that they lead for a while, and only the second may serve.
    const grace = simulation.random.chance(0.5)
      ? simulation.random.between(0, 30)
      : simulation.random.between(300, 2000)
    const end = simulation.nowMs + 5000
    const look = (): void => {
      const second = this.#leaderOf(partition, first)
      if (second === undefined && simulation.nowMs < end) {
        victims.later(5, look)
        return
      }
      victims.later(grace, () => {
        victims.busy.delete(first)
        for (const other of others) {
          simulation.network.faults.setLink(addressOf(first), other, {})
          simulation.network.faults.setLink(other, addressOf(first), {})
        }
        if (second === undefined || victims.healed || !victims.up.includes(second) || !victims.affordable(second))
          return
        victims.crash(second)
      })
    }
    look()
  }

  /** Makes the next leader that proposes a stop sign crash about when it reaches the first follower. */
  lurk(): void {
    this.#lurking = true
  }

  #ambush(index: number, message: GroupMessage): void {
    if (!this.#lurking || message.kind !== 'append' || message.entries.at(-1)?.body.kind !== 'stop') return
    this.#lurking = false
    const victims = this.#victims
    victims.later(this.#cluster.simulation.random.between(0, 3), () => {
      if (victims.healed || !victims.up.includes(index) || !victims.affordable(index)) return
      victims.count('crash at a stop sign')
      victims.crash(index)
    })
  }

  /** The partition's leader or candidate, other than `except`. */
  #leaderOf(partition: number, except?: number): number | undefined {
    for (const [index, node] of this.#cluster.nodes) {
      if (index === except) continue
      const phase = node.replicas.get(partition)?.leader?.phase
      if (phase !== undefined && phase !== 'candidate' && phase !== 'deferring') return index
    }
    return undefined
  }
}
