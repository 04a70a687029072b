/**
 * Divides the nodes of the liveness scenario into a sound core and the sick, so that it is fair to demand progress.
 *
 * The core needs a majority of every group, also of those that a join or a repair will produce. The placement does not
 * know which nodes are sick, so they are either fewer than half of any group, or all in one zone.
 *
 * Owns the record of when each node last had a fault.
 */
import { membersAndAbsent, type StoreId } from '../../../../membership/model/configuration.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { NO_FAULTS } from '../../../../store/testing/world/faults.ts'
import { addressOf, type StoreCluster } from '../harness/cluster.ts'
import type { Victims } from '../scenarios/victims.ts'

/** For this long after a fault, the cluster may still remove the node because of it. */
const AFTERMATH_MS = 5000
const POLL_MS = 100

const minorityOf = (count: number): number => count - majorityOf(count)

export class Core {
  readonly #cluster: StoreCluster
  readonly #victims: Victims
  readonly #troubledAtMs = new Map<number, number>()
  sick: readonly number[] = []

  constructor(cluster: StoreCluster, victims: Victims) {
    this.#cluster = cluster
    this.#victims = victims
  }

  /** The running nodes that are not sick. */
  get indexes(): number[] {
    return [...this.#cluster.nodes.keys()].filter(index => !this.sick.includes(index))
  }

  get nodes(): StoreNode[] {
    return this.indexes.map(index => this.#cluster.nodes.get(index)!)
  }

  /** Starts to record which nodes have faults. */
  observe(): void {
    const { simulation, nodes } = this.#cluster
    const isBad = (from: number, to: number): boolean => {
      const { blocked, latencyMs } = simulation.network.faults.between(addressOf(from), addressOf(to))
      return blocked || latencyMs > NO_FAULTS.latencyMs
    }
    simulation.addInvariant(() => {
      const { up, down } = this.#victims
      for (const index of [...nodes.keys(), ...down]) {
        const badLinks = up.filter(other => other !== index && (isBad(index, other) || isBad(other, index))).length
        if (!up.includes(index) || badLinks >= up.length / 2) this.#troubledAtMs.set(index, simulation.nowMs)
      }
    }, POLL_MS)
  }

  #isSteady(index: number): boolean {
    return this.#cluster.simulation.nowMs - (this.#troubledAtMs.get(index) ?? -Infinity) > AFTERMATH_MS
  }

  /** Picks as many sick nodes as is fair. Unless any two of three will do, it prefers those with a fault. */
  pickSick(): void {
    const { simulation, nodes, options } = this.#cluster
    const { replicas = 3, zones = Infinity } = options
    const { down, leaving } = this.#victims
    const staying = simulation.random.shuffle([...nodes.keys(), ...down].filter(index => !leaving.has(index)))
    if (!this.#isAnyTwoOfThree)
      staying.sort((one, other) => Number(this.#isSteady(one)) - Number(this.#isSteady(other)))
    const isOnePerZone = new Set(staying.map(index => index % zones)).size >= replicas
    const zone = isOnePerZone ? staying.filter(index => index % zones === staying[0]! % zones) : []
    const few = staying.slice(0, minorityOf(replicas))
    this.sick = (zone.length > few.length ? zone : few).slice(0, minorityOf(staying.length))
  }

  /** The stores in the latest configuration that a running node knows. All of them vote. */
  #voters(): StoreId[] {
    const [latest] = [...this.#cluster.nodes.values()]
      .flatMap(node => (node.followsCluster ? (node.membership.configuration ?? []) : []))
      .sort((one, other) => other.epoch - one.epoch)
    return latest === undefined ? [] : membersAndAbsent(latest).map(({ storeId }) => storeId)
  }

  /** True if the cluster has only ever had its three nodes. Any two of them are then a fair core (rule M19). */
  get #isAnyTwoOfThree(): boolean {
    const { down, leaving } = this.#victims
    const { nodes, starts } = this.#cluster
    return starts.size === 3 && leaving.size === 0 && new Set([...nodes.keys(), ...down]).size === 3
  }

  /** Names the voters or a group, if the core has no majority there. */
  missingMajority(): string | undefined {
    const { oracle, options } = this.#cluster
    const hasMajority = (nodes: readonly StoreNode[], stores: readonly StoreId[]): boolean =>
      nodes.filter(({ storeId }) => stores.includes(storeId)).length >= majorityOf(stores.length)
    if (!this.#isAnyTwoOfThree && !hasMajority(this.nodes, this.#voters())) return 'the voters'
    for (let partition = 0; partition < options.partitions; partition++) {
      // A replica that has lost unsynced entries cannot vouch for the log until it has been repaired.
      const intact = this.nodes.filter(({ replicas }) => replicas.get(partition)?.state.mayLackEntries !== true)
      if (!hasMajority(intact, oracle.latestGroup(partition)!.members)) return `partition ${partition}`
    }
    return undefined
  }

  /**
   * Says why the lasting faults cannot begin yet. The core must keep its majority of the voters even if all sick nodes
   * are members, and all nodes that had a fault recently are removed.
   */
  obstacle(): string | undefined {
    const { nodes } = this.#cluster
    const { busy, leaving } = this.#victims
    const missing = this.missingMajority()
    if (missing !== undefined) return `the core has no majority of ${missing}`
    const changing = [...leaving, ...this.sick].find(index => busy.has(index))
    if (changing !== undefined) return `node ${changing} is starting or stopping`
    if (this.#isAnyTwoOfThree) return undefined
    const voters = this.#voters()
    const steady = this.indexes.filter(index => this.#isSteady(index) && voters.includes(nodes.get(index)!.storeId))
    const votersMax = Math.max(voters.length, this.indexes.length + this.sick.length)
    return steady.length < majorityOf(votersMax) ? `only nodes ${steady.join(', ')} are steady members` : undefined
  }
}
