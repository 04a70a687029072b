/**
 * One random run of restarts, from one seed. Zones and other sets of nodes stop for a moment or for longer than the
 * grace period, while nodes join, drain and die. The waste oracle then judges every full transfer.
 *
 * There are many partitions and few writes, so a run makes far more transfers than one of the other scenarios, and the
 * logs always reach back.
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Durability } from '../../../../store/server/replication/protocol/effects.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { DiskSizes } from '../harness/disk-sizes.ts'
import { LevelPlan } from './level-plan.ts'
import { pickOutage, runOutage } from './outages.ts'
import { zonesOf } from './scenario-options.ts'
import { Victims } from './victims.ts'
import { type Copies, WasteOracle } from '../oracles/waste-oracle.ts'

export interface RestartScenarioResult {
  readonly virtualMs: number
  readonly events: number
  readonly faults: Readonly<Record<string, number>>
  readonly copies: Copies
}

const PARTITIONS = 16
const GRACE_MS = 8000
const SHORT_MS = [200, GRACE_MS / 2] as const
const LONG_MS = [GRACE_MS, 2 * GRACE_MS] as const

class RestartScenario {
  readonly #cluster: StoreCluster
  readonly #victims: Victims
  readonly #disks: DiskSizes
  readonly #random: SeededRandom

  constructor(seed: number, durability: Durability) {
    this.#disks = new DiskSizes(seed)
    this.#random = new SeededRandom(seed).fork('restarts')
    this.#cluster = new StoreCluster({
      seed,
      size: 6 + this.#random.below(4),
      partitions: PARTITIONS,
      replicas: seed % 7 === 0 ? 5 : 3,
      zones: zonesOf(seed),
      ...this.#disks.options,
      durability,
      replication: { rereplicateAfterMs: GRACE_MS }
    })
    this.#victims = new Victims(this.#cluster)
  }

  async run(durationMs: number): Promise<RestartScenarioResult> {
    const [cluster, victims, random] = [this.#cluster, this.#victims, this.#random]
    const { simulation } = cluster
    const waste = new WasteOracle(cluster)
    const levels = new LevelPlan(cluster, victims)
    await levels.form(durationMs)
    const client = await cluster.connect()
    await cluster.fill(client, 2 * PARTITIONS, 'before')
    await cluster.rest()
    if (random.chance(0.4)) await this.#loseNode()
    this.#disks.areCrowded = true
    for (const end = simulation.nowMs + durationMs; simulation.nowMs < end;) {
      levels.beforeFault()
      this.#disturb()
      await simulation.runFor(random.between(500, GRACE_MS / 2))
    }
    victims.heal()
    this.#disks.areCrowded = false
    await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => victims.busy.size === 0, everyMs: 100 })
    await cluster.rest()
    if (victims.unexpected !== undefined) throw victims.unexpected
    await levels.finish()
    await runOutage(cluster, victims)
    await cluster.compareData()
    return { virtualMs: simulation.nowMs, events: simulation.eventCount, faults: victims.counts, copies: waste.check() }
  }

  /** A node dies and is not replaced, so that the nodes which restart later include substitutes. */
  async #loseNode(): Promise<void> {
    this.#victims.count('death')
    this.#cluster.crash(this.#random.pick(this.#victims.up))
    await this.#cluster.rest()
  }

  #disturb(): void {
    const [victims, random] = [this.#victims, this.#random]
    const { up } = victims
    if (up.length === 0) return
    const choice = random.below(10)
    if (choice === 0) victims.join()
    else if (choice === 1) victims.drain(random.pick(up), random.between(...SHORT_MS))
    else if (choice <= 3) this.#stop([random.pick(up)], LONG_MS)
    else this.#stop(pickOutage(this.#cluster, up, random), choice === 4 ? LONG_MS : SHORT_MS)
  }

  #stop(indexes: readonly number[], [minMs, maxMs]: readonly [number, number]): void {
    const victims = this.#victims
    for (const index of indexes) {
      victims.count(minMs < GRACE_MS ? 'short stop' : 'long stop')
      victims.crash(index)
      victims.later(this.#random.between(minMs, maxMs), () => {
        if (!victims.healed) victims.restart(index)
      })
    }
  }
}

/**
 * Runs one seed.
 * @throws if any check fails
 */
export const runRestartScenario = (
  seed: number,
  durationMs: number,
  durability: Durability = 'sync'
): Promise<RestartScenarioResult> => new RestartScenario(seed, durability).run(durationMs)
