/** A simulated cluster under light traffic, which records its elections and the nodes that it finds slow. */
import { expect } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { StoreCluster, type StoreClusterOptions } from './cluster.ts'
import { formWithPast, type Past } from '../oracles/past.ts'

export const HUNG = 1e9

export class ObservedCluster {
  readonly cluster: StoreCluster
  readonly client: Client
  /** The ballots for which promises were requested. */
  readonly elections = new Set<string>()
  readonly everSlow = new Set<number>()
  /** The codes of the background puts that have failed. */
  readonly errors: string[] = []

  private constructor(cluster: StoreCluster, client: Client) {
    this.cluster = cluster
    this.client = client
  }

  /** @param keys the number of keys that get two puts per second between them */
  static async start(
    { past = [], ...options }: Partial<StoreClusterOptions> & { readonly past?: Past } = {},
    keys = 16
  ): Promise<ObservedCluster> {
    const cluster = new StoreCluster({ seed: 1, size: 3, partitions: 8, ...options })
    let client!: Client
    await formWithPast(cluster, past, async () => void (client = await cluster.connect()))
    const run = new ObservedCluster(cluster, client)
    await run.slowestMs(key => run.client.put(key, 'v'))
    await cluster.simulation.runFor(10_000)
    cluster.onSent = (_to, partition, message) => {
      if (message.kind === 'prepare') run.elections.add(JSON.stringify([partition, message.ballot]))
    }
    let puts = 0
    run.every(500, () => {
      for (const [index, node] of cluster.nodes) if (node.status().slow !== undefined) run.everSlow.add(index)
      if (keys > 0)
        run.client.put(`key ${puts++ % keys}`, 'v').catch((error: { code: string }) => run.errors.push(error.code))
    })
    return run
  }

  node(index: number): StoreNode {
    return this.cluster.nodes.get(index)!
  }

  host(index: number): SimulatedHost {
    return this.cluster.simulation.host(this.cluster.addressOf(index))
  }

  disk(index: number): Disk {
    return this.host(index).disk('data')
  }

  leading(index: number): number {
    return this.node(index).status().partitions.leading
  }

  /** The index of the node that leads a key's partition. */
  leaderOf(key: string): number | undefined {
    const partition = partitionOf(key, this.cluster.options.partitions)
    return [...this.cluster.nodes].find(([, node]) => node.replicas.get(partition)?.isLeading === true)?.[0]
  }

  every(periodMs: number, action: () => void): void {
    action()
    this.cluster.simulation.clock.setTimer(periodMs, () => this.every(periodMs, action))
  }

  pause(index: number, ms: number): void {
    this.host(index).pause()
    this.cluster.simulation.clock.setTimer(ms, () => this.host(index).resume())
  }

  async runFor(ms: number): Promise<void> {
    await this.cluster.simulation.runFor(ms)
  }

  async until(condition: () => boolean, limitMs: number): Promise<void> {
    const { simulation } = this.cluster
    const end = await simulation.run({ untilMs: simulation.nowMs + limitMs, until: condition, everyMs: 100 })
    expect(end, String(condition)).toBe('condition')
  }

  async join(index: number, options: Partial<NodeOptions> = {}): Promise<void> {
    this.cluster.start(index, options)
    await this.cluster.simulation.settle(this.cluster.starts.get(index)!)
  }

  /** Runs an operation for 32 keys at once, and returns the virtual time that they took. */
  async slowestMs(operation: (key: string) => Promise<unknown>): Promise<number> {
    const { simulation } = this.cluster
    const startMs = simulation.nowMs
    await simulation.settle(Promise.all(Array.from({ length: 32 }, (_, key) => operation(`probe ${key}`))))
    return simulation.nowMs - startMs
  }
}
