/**
 * A simulated cluster with an operator, for the tests of forced recovery without a quorum and of file-system snapshots.
 *
 * The operator uses the code of `coterie status` and `coterie force`. Nodes that continue a discarded history would
 * contradict the oracle, so `startUnobserved` runs them outside of it.
 */
import { expect } from 'vitest'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { reportCluster } from '../../../../store/health/cluster-report.ts'
import { type Inquiry, inquireForce } from '../../../../store/server/admin/force-inquiry.ts'
import type { ForcePlan } from '../../../../store/server/admin/force.ts'
import type { NodeReport } from '../../../../store/health/member-states.ts'
import { summarizeReplicas } from '../../../../store/server/admin/own-status.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { encodeAgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { StoreCluster } from '../harness/cluster.ts'

export const PARTITIONS = 8
export const KEYS = Array.from({ length: 24 }, (_, index) => `key ${index}`)

export class Disaster {
  readonly cluster: StoreCluster
  readonly simulation: Simulation
  readonly client: Client
  readonly unobserved = new Map<number, StoreNode>()
  /** The error with which each unobserved node has stopped. */
  readonly stopped = new Map<number, Error>()
  /** The highest version that a write of each key has returned. */
  readonly versions = new Map<string, number>()
  readonly #voters: number
  #round = 0

  private constructor(seed: number, size: number, voters: number, replicas: number, durability: 'sync' | 'os') {
    this.cluster = new StoreCluster({ seed, size, replicas, durability, partitions: PARTITIONS })
    this.simulation = this.cluster.simulation
    this.client = this.cluster.client(4000)
    this.#voters = voters
  }

  /** Forms a cluster in which the first `voters` nodes vote, and writes every key. */
  static async form(
    seed: number,
    size: number,
    voters = size,
    replicas = 3,
    durability: 'sync' | 'os' = 'sync'
  ): Promise<Disaster> {
    const disaster = new Disaster(seed, size, voters, replicas, durability)
    const { cluster, simulation, client } = disaster
    cluster.start(0, { found: true, expect: size, partitions: PARTITIONS, replicas, seeds: [] })
    for (let index = 1; index < size; index++) disaster.start(index)
    await simulation.settle(Promise.all(cluster.starts.values()))
    await simulation.settle(client.open())
    await disaster.writeAll()
    await cluster.rest()
    await simulation.runFor(1000)
    return disaster
  }

  get nodes(): Map<number, StoreNode> {
    return new Map([...this.cluster.nodes, ...this.unobserved])
  }

  #roleOf(index: number): 'voter' | 'agent' {
    return index < this.#voters || index >= this.cluster.options.size ? 'voter' : 'agent'
  }

  start(index: number): StoreNode {
    return this.cluster.start(index, { role: this.#roleOf(index) })
  }

  startUnobserved(index: number, options: Partial<NodeOptions> = {}): StoreNode {
    const listen = this.cluster.addressOf(index)
    const host = this.simulation.host(listen)
    const node = new StoreNode(
      { environment: host.running ? host.environment : host.restart(), bootId: host.bootId },
      { directory: 'data', listen, role: this.#roleOf(index), membership: { joinTimeoutMs: 600_000 }, ...options }
    )
    const stop = (error: unknown): void => {
      if (this.unobserved.get(index) === node) this.stopped.set(index, error as Error)
    }
    this.stopped.delete(index)
    this.unobserved.set(index, node)
    node.on('failed', stop).start().catch(stop)
    return node
  }

  crash(index: number, silent = false): void {
    this.unobserved.delete(index)
    this.cluster.crash(index, silent)
  }

  async until(what: string, holds: () => boolean, limitMs = 60_000): Promise<void> {
    const { simulation } = this
    const end = await simulation.run({ untilMs: simulation.nowMs + limitMs, until: holds, everyMs: 50 })
    if (end !== 'condition') throw new Error(`timed out until ${what}\n${simulation.failureReport()}`)
  }

  /** Writes every key once, and checks that no version falls. Returns the errors of the writes that failed. */
  async write(client = this.client): Promise<unknown[]> {
    const round = ++this.#round
    const results = await Promise.allSettled(KEYS.map(key => client.putEntry(key, String(round))))
    return results.flatMap((result, index) => {
      if (result.status === 'rejected') return [result.reason as unknown]
      const key = KEYS[index]!
      expect(result.value, key).toBeGreaterThan(this.versions.get(key) ?? 0)
      this.versions.set(key, result.value)
      return []
    })
  }

  async writeAll(client = this.client): Promise<void> {
    expect(await this.simulation.settle(this.write(client))).toEqual([])
  }

  /** The round in which each key was last written; 0 if it does not exist. */
  async rounds(client = this.client): Promise<number[]> {
    return (await this.simulation.settle(client.getMany(KEYS))).map(value => Number(value ?? 0))
  }

  get round(): number {
    return this.#round
  }

  #nodeAt(address: string): StoreNode | undefined {
    return [...this.nodes.values()].find(node => node.address === address)
  }

  readonly #statuses = (addresses: readonly string[]): Promise<NodeReport[]> =>
    Promise.resolve(
      addresses.map(address => {
        const node = this.#nodeAt(address)
        if (node === undefined) return { node: address, error: { code: 'STORE_DEADLINE_EXCEEDED', message: 'silent' } }
        return { node: address, status: { ...node.status(), inventory: summarizeReplicas(node.replicas) } }
      })
    )

  /** The next steps that `coterie status` prints for a node. */
  async advice(index: number): Promise<string> {
    const node = this.nodes.get(index)!
    // A restarted node does not remember the addresses of removed nodes, so the operator has to list all nodes.
    const isMember = node.status().epoch > 0
    const named = await this.#statuses((isMember ? [node] : [...this.nodes.values()]).map(({ address }) => address))
    let view
    if (isMember) {
      const { configuration, state } = node.membership
      const addresses = Object.fromEntries(configuration.members.map(({ storeId, address }) => [storeId, address]))
      view = { ...configuration, configurationId: configuration.id, addresses, state: encodeAgreedState(state) }
    }
    const { simulation } = this
    const { health } = await simulation.settle(reportCluster(view, named, this.#statuses, simulation.clock))
    return health.findings.map(({ next }) => next).join('\n')
  }

  /** The `coterie force` command in that advice, if any. */
  async recommendation(index: number): Promise<Omit<Inquiry, 'addresses' | 'patienceMs'> | undefined> {
    const command = /coterie force.*/.exec(await this.advice(index))?.[0]
    if (command === undefined) return undefined
    const values = (flag: string): string[] => [...command.matchAll(RegExp(`${flag} (\\S+)`, 'g'))].map(([, x]) => x!)
    const stores = values('--store') as StoreId[]
    return { stores, nodes: values('--node'), isRestored: command.includes('--restored') }
  }

  /** Runs `coterie force` without `--accept-loss`. */
  plan(inquiry: Partial<Inquiry> & Pick<Inquiry, 'nodes'>): Promise<ForcePlan> {
    const components = {
      clock: this.simulation.clock,
      statuses: this.#statuses,
      surveys: (addresses: readonly string[]) => Promise.resolve(addresses.map(one => this.#nodeAt(one)!.survey()))
    }
    const defaults = { stores: [], addresses: [], isRestored: false, patienceMs: 10_000 }
    return this.simulation.settle(inquireForce(components, { ...defaults, ...inquiry }))
  }

  /** Starts to apply a plan, and tells the oracle which partitions may lose the entries of the lost stores. */
  apply(plan: ForcePlan): Promise<void> {
    const others = [...this.cluster.nodes.values()].map(({ storeId }) => storeId)
    for (const { partition } of plan.partitions) this.cluster.oracle.givenUp.set(partition, { others })
    return this.#nodeAt(plan.node)!.force(plan.order)
  }

  /** Follows the advice of `coterie status`, as soon as it recommends a forced recovery. */
  async followAdvice(index: number): Promise<ForcePlan> {
    for (let attempt = 0; attempt < 60; attempt++) {
      const command = await this.recommendation(index)
      if (command !== undefined) return await this.plan(command)
      await this.simulation.runFor(1000)
    }
    throw new Error(`status recommends no forced recovery\n${this.simulation.failureReport()}`)
  }
}
