/**
 * The cluster level of a random run. Most seeds run at the highest level. Of every 13 seeds, two stay at an old
 * level, and three are upgraded in the middle of the faults. For one of each kind, the old level is the previous one.
 */
import { FIRST_LEVEL, LEVELS } from '../../../store/protocol/levels.ts'
import type { StoreCluster } from './cluster.ts'
import { formWithPast } from './past.ts'
import type { Victims } from './victims.ts'

export type LevelPlanKind = 'highest' | 'old' | 'upgraded'

export function levelPlanOf(seed: number): LevelPlanKind {
  if ([5, 11].includes(seed % 13)) return 'old'
  return [4, 7, 12].includes(seed % 13) ? 'upgraded' : 'highest'
}

/** The level at which a run starts. */
export function startLevelOf(seed: number, oldLevel = FIRST_LEVEL): number {
  if (levelPlanOf(seed) === 'highest') return LEVELS.max
  return [11, 12].includes(seed % 13) ? LEVELS.max - 1 : oldLevel
}

/** The part of the time under faults in which the upgrade is first requested. */
const UPGRADE_WINDOW = [0.2, 0.6] as const

export class LevelPlan {
  readonly #cluster: StoreCluster
  readonly #victims: Victims
  readonly #kind: LevelPlanKind
  readonly #oldLevel: number
  /** The virtual time from which the upgrade is requested. */
  #upgradeAtMs = Infinity

  constructor(cluster: StoreCluster, victims: Victims, oldLevel = FIRST_LEVEL) {
    this.#oldLevel = startLevelOf(cluster.options.seed, oldLevel)
    this.#cluster = cluster
    this.#victims = victims
    this.#kind = levelPlanOf(cluster.options.seed)
  }

  /** Forms the cluster. To start it at the old level, the founder runs an old release and is then restarted. */
  async form(faultsMs: number): Promise<void> {
    const cluster = this.#cluster
    const { simulation } = cluster
    if (this.#kind === 'highest') return await formWithPast(cluster)
    cluster.levels.set(0, { min: FIRST_LEVEL, max: this.#oldLevel })
    await formWithPast(cluster)
    await cluster.rest()
    await simulation.settle(cluster.nodes.get(0)!.close())
    cluster.crash(0, false, { losesUnsynced: false })
    cluster.levels.delete(0)
    cluster.start(0)
    await simulation.settle(cluster.starts.get(0)!)
    if (this.#kind === 'upgraded')
      this.#upgradeAtMs = simulation.nowMs + faultsMs * simulation.random.between(...UPGRADE_WINDOW)
  }

  /** Once the upgrade is due, requests it before each fault, until a node has seen the order. */
  beforeFault(): void {
    const { nodes, simulation } = this.#cluster
    const { up } = this.#victims
    if (simulation.nowMs < this.#upgradeAtMs || up.length === 0) return
    const node = nodes.get(simulation.random.pick(up))!
    const { level, nextLevel = level } = node.status()
    if (nextLevel === LEVELS.max) return
    this.#victims.count('upgrade')
    node.upgrade().catch((error: unknown) => {
      // A fault may end the request. `finish` repeats it, and then it must succeed.
      simulation.trace(node.address, `upgrade failed: ${String(error)}`)
    })
  }

  /** Completes the upgrade of a cluster at rest. @throws if a node then has another level than planned */
  async finish(): Promise<void> {
    const cluster = this.#cluster
    const { nodes, simulation } = cluster
    if (this.#kind === 'upgraded') {
      await simulation.settle([...nodes.values()][0]!.upgrade())
      await cluster.rest()
    }
    const planned = this.#kind === 'old' ? this.#oldLevel : LEVELS.max
    const levels = [...nodes.values()].map(node => node.status().level)
    if (levels.some(level => level !== planned))
      throw new Error(`the nodes are at levels ${levels.join(', ')}, not ${planned}\n${simulation.failureReport()}`)
  }
}
