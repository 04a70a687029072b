/**
 * A simulated cluster for directed scenarios, which time their faults by the state of one partition's replicas.
 *
 * The cluster's oracle checks every event. At the end, every disk must equal the history.
 */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { type ForcePlan, planForce } from '../../../../store/server/admin/force.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import type { LinkFaults } from '../../../../store/testing/world/faults.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

/** Longer than any fault of a scenario. */
const DEADLINE_MS = 120_000

export class Stage {
  readonly cluster: StoreCluster
  readonly simulation: Simulation
  readonly client: Client
  /** The writes that `write` has started. None may fail. */
  readonly #writes: Promise<unknown>[] = []

  private constructor(cluster: StoreCluster, client: Client) {
    this.cluster = cluster
    this.simulation = cluster.simulation
    this.client = client
  }

  /** Forms a cluster that has a key in each partition, and is at rest. */
  static async form(options: StoreClusterOptions): Promise<Stage> {
    return await Stage.formOn(new StoreCluster(options))
  }

  /** Like `form`, for a cluster that has observers already. */
  static async formOn(cluster: StoreCluster): Promise<Stage> {
    await cluster.form()
    const stage = new Stage(cluster, await cluster.connect(DEADLINE_MS))
    await stage.writeEverywhere()
    await cluster.rest()
    await stage.simulation.runFor(2000)
    return stage
  }

  get partitions(): number[] {
    return [...Array(this.cluster.options.partitions).keys()]
  }

  /** A key in the partition. */
  key(partition: number, name: number | string = ''): string {
    let tag = 0
    while (partitionOf(`{${tag}}`, this.cluster.options.partitions) !== partition) tag++
    return `{${tag}}${name}`
  }

  /** The indexes of the running members of a partition's group. The preferred leader comes first. */
  members(partition: number): number[] {
    const nodes = [...this.cluster.nodes]
    const { members } = this.cluster.oracle.latestGroup(partition)!
    return members.flatMap(member => nodes.filter(([, node]) => node.storeId === member).map(([index]) => index))
  }

  replica(index: number, partition: number): Replica | undefined {
    return this.cluster.nodes.get(index)?.replicas.get(partition)
  }

  disk(index: number): Disk {
    return this.cluster.host(index).disk('data')
  }

  /** Sets the faults of the links from some nodes to others. An empty object clears them. */
  link(from: readonly number[], to: readonly number[], faults: Partial<LinkFaults>): void {
    const { cluster, simulation } = this
    for (const one of from)
      for (const other of to)
        simulation.network.faults.setLink(cluster.addressOf(one), cluster.addressOf(other), faults)
  }

  /** Starts `count` puts of different keys. `finish` waits for them. */
  write(partition: number, count = 1, value = 'value'): Promise<unknown> {
    const puts = Array.from({ length: count }, (_, name) => this.client.put(this.key(partition, name), value))
    const all = Promise.all(puts)
    // `finish` reports the failure.
    all.catch(() => {})
    this.#writes.push(all)
    return all
  }

  async writeEverywhere(): Promise<void> {
    await this.simulation.settle(Promise.all(this.partitions.map(partition => this.write(partition))))
  }

  /** Changes the number of replicas, through the preferred leader of partition 0. */
  async setReplicas(replicas: number): Promise<void> {
    const node = this.cluster.nodes.get(this.members(0)[0]!)!
    await this.simulation.settle(node.configure({ kind: 'replicas', replicas }))
  }

  /** Runs until the condition holds, which is tested after every event. */
  async until(what: string, holds: () => boolean): Promise<void> {
    const { simulation } = this
    const end = await simulation.run({ untilMs: simulation.nowMs + DEADLINE_MS, until: holds, everyMs: 0 })
    if (end !== 'condition') throw new Error(`timed out until ${what}\n${simulation.failureReport()}`)
  }

  /** Runs until all running nodes agree that they are the members. */
  async untilAgreed(): Promise<void> {
    const { nodes } = this.cluster
    await this.until('the members are the running nodes', () =>
      nodes.values().every(({ membership }) => membership.configuration.members.length === nodes.size)
    )
  }

  /** Kills nodes for good, and returns their stores once the cluster has removed them. */
  async lose(indexes: readonly number[]): Promise<StoreId[]> {
    const stores = indexes.map(index => this.cluster.nodes.get(index)!.storeId)
    for (const index of indexes) this.cluster.crash(index, true)
    await this.untilAgreed()
    return stores
  }

  /** Gives up lost stores, and tells the oracle which partitions may lose their entries. */
  async force(lost: readonly StoreId[]): Promise<void> {
    const nodes = [...this.cluster.nodes.values()]
    const plan = (): ForcePlan => {
      const surveys = nodes.map(node => node.survey())
      return planForce(surveys, lost)
    }
    // A plan leaves out a partition while one of its replicas is writing to disk.
    await this.until('every partition can be forced', () => plan().refused.length === 0)
    const { partitions, order } = plan()
    const others = nodes.map(({ storeId }) => storeId)
    for (const { partition } of partitions) this.cluster.oracle.givenUp.set(partition, { others })
    await this.simulation.settle(nodes[0]!.force(order))
  }

  /** Heals links and disks, and restarts these nodes. Then every partition must take writes, and match its history. */
  async finish(restarted: readonly number[] = []): Promise<void> {
    const { cluster, simulation } = this
    simulation.network.faults.heal()
    for (const index of [...cluster.nodes.keys(), ...restarted])
      Object.assign(this.disk(index), { slowness: 1, readSlowness: 1, syncSlowness: 1 })
    for (const index of restarted) cluster.start(index)
    await simulation.settle(Promise.all(this.#writes))
    await this.writeEverywhere()
    await cluster.rest()
    await cluster.compareData()
  }
}
