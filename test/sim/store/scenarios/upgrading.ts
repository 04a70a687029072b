/** A simulated cluster whose nodes run one of two releases, with the invariants of levels checked after every event. */
import { expect } from 'vitest'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { type LevelRange, LEVELS, requiredLevel } from '../../../../store/protocol/cluster/levels.ts'
import { decodeIdentity, identityKey } from '../../../../store/server/storage/base/layout.ts'
import { checkHistory } from '../../../../store/testing/verify/checker.ts'
import { runWorkload, type WorkloadResult } from '../../../../store/testing/verify/workload.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

/** The previous release, and this one. */
export const OLD: LevelRange = Object.freeze({ min: LEVELS.min, max: LEVELS.min })
export const NEW = LEVELS

export class UpgradingCluster extends StoreCluster {
  /** Forms a cluster with one node for each of the given releases. */
  static async of(
    releases: readonly LevelRange[],
    options: Partial<StoreClusterOptions> = {}
  ): Promise<UpgradingCluster> {
    const cluster = new UpgradingCluster({ seed: 1, size: releases.length, partitions: 4, ...options })
    for (const [index, release] of releases.entries()) cluster.levels.set(index, release)
    await cluster.form()
    await cluster.rest()
    return cluster
  }

  /** The first violation of a rule. */
  #violation: string | undefined
  /** The index of each store. */
  readonly #indexes = new Map<string, number>()

  constructor(options: StoreClusterOptions) {
    super(options)
    this.simulation.addInvariant(() => {
      if (this.#violation !== undefined) throw new Error(this.#violation)
    })
  }

  override start(index: number, options: Partial<NodeOptions> = {}): StoreNode {
    const node = super.start(index, options)
    const { max } = this.levels.get(index) ?? OLD
    let levelSeen = Infinity
    node.on('opened', () => this.#indexes.set(node.storeId, index))
    node.on('view-change', ({ state: { controls }, configuration, previous }) => {
      if (requiredLevel(controls) > max) this.#violation ??= `U5: node ${index} is a member above its level`
      if (this.durableLevel(index) < controls.level) this.#violation ??= `U5: node ${index} uses an unrecorded level`
      // A joiner has no view yet, so it accepts no entries.
      const stayed = configuration.members.filter(({ id }) => previous?.members.some(member => member.id === id))
      const isRaised = controls.revision > 0 && controls.level > levelSeen
      const behind = stayed.find(({ storeId }) => this.durableLevel(this.#indexes.get(storeId)!) < controls.level)
      if (isRaised && behind !== undefined)
        this.#violation ??= `U5: the level rose before ${behind.address} recorded it`
      levelSeen = controls.level
    })
    return node
  }

  /** The level that would be in a node's directory after a power cut. */
  durableLevel(index: number): number {
    const record = this.simulation.host(this.addressOf(index)).disk('data').synced.get(identityKey)
    return (record === undefined ? undefined : decodeIdentity(record).level) ?? 1
  }

  /** The level that each running node reports. */
  get reportedLevels(): number[] {
    return [...this.nodes.values()].map(node => node.status().level)
  }

  /** Shuts a node down gracefully. */
  async stop(index: number): Promise<void> {
    await this.simulation.settle(this.nodes.get(index)!.close())
    this.crash(index, false, { losesUnsynced: false })
  }

  /** Starts a node with a release. Resolves with the error if the start fails, and the node is then gone again. */
  async tryStart(index: number, release: LevelRange): Promise<Error | undefined> {
    this.levels.set(index, release)
    this.start(index)
    try {
      await this.starts.get(index)
      return undefined
    } catch (error) {
      this.crash(index, false, { losesUnsynced: false })
      return error as Error
    }
  }

  /** One step of a rolling upgrade or rollback. */
  async install(index: number, release: LevelRange): Promise<void> {
    await this.stop(index)
    expect(await this.simulation.settle(this.tryStart(index, release))).toBeUndefined()
    await this.rest()
  }

  /** Starts a workload. The returned function stops it, and checks that its history is linearizable. */
  async startTraffic(): Promise<() => Promise<WorkloadResult>> {
    const { simulation } = this
    const client = await this.connect()
    let isOver = false
    const work = runWorkload(
      { clock: simulation.clock, random: simulation.random.fork('traffic') },
      { clients: [client], workers: 3, operationsPerWorker: Infinity, thinkMs: 200, stopped: () => isOver }
    )
    return async () => {
      isOver = true
      const result = await simulation.settle(work)
      expect(checkHistory(result.history)).toMatchObject({ ok: true })
      await this.compareData()
      return result
    }
  }
}
