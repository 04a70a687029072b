/**
 * A preview's count of moves, and the health's count of waiting repairs, equal the transfers that then cross the
 * network. The clusters have missing nodes, lost quorums, held repairs and paused rebalances.
 */
import { expect, test } from 'vitest'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../../store/client/client.ts'
import { reportCluster } from '../../../../store/health/cluster-report.ts'
import type { NodeReport } from '../../../../store/health/member-states.ts'
import type { ByteClient } from '../../../../store/http/data/keys.ts'
import { type Forecast, forecast } from '../../../../store/http/reports/forecast.ts'
import { fetchClusterReport } from '../../../../store/http/reports/members.ts'
import type { ClusterChange } from '../../../../store/protocol/cluster/cluster-change.ts'
import { summarizeReplicas } from '../../../../store/server/admin/own-status.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const GRACE_MS = 30_000
/** Longer than the removal of a member and an election. */
const REMOVAL_MS = 8000
/** Longer than a grace period and the transfers after it. */
const SETTLE_MS = GRACE_MS + 20_000
const VALUE = 'v'.repeat(1000)

const occurrences = (partitions: readonly number[], partition: number): number =>
  partitions.filter(other => other === partition).length

/** A cluster, and what the simulator sees of its data. Node 0 takes the operator's commands, and never crashes. */
class Scene {
  readonly cluster: StoreCluster
  readonly #client: Client
  /** The full transfers that have been sent. A repeated one counts once. */
  readonly #transfers = new Map<string, { readonly partition: number; readonly to: string }>()
  /** The partition of each replica that has been lost in a crash. */
  readonly lost: number[] = []
  #started: number

  static async create(seed: number, size: number, replicas = 3): Promise<Scene> {
    const replication = { rereplicateAfterMs: GRACE_MS }
    const options = { seed, size, replicas, zones: 1, partitions: PARTITIONS, replication }
    const cluster = await StoreCluster.filled(options, 128, VALUE)
    // Nodes measure their data every few seconds.
    await cluster.simulation.runFor(REMOVAL_MS)
    return new Scene(cluster, await cluster.connect())
  }

  constructor(cluster: StoreCluster, client: Client) {
    this.cluster = cluster
    this.#client = client
    this.#started = cluster.nodes.size
    cluster.onSent = (to, partition, message) => {
      if (message.kind === 'chunk' && message.done) this.#transfers.set(`${partition} to ${to}`, { partition, to })
    }
  }

  get random(): SeededRandom {
    return this.cluster.simulation.random
  }

  /** Draws running nodes. */
  pick(count: number): number[] {
    const others = [...this.cluster.nodes.keys()].slice(1)
    return Array.from({ length: count }, () => others.splice(others.indexOf(this.random.pick(others)), 1)[0]!)
  }

  configure(change: ClusterChange): Promise<void> {
    return this.cluster.simulation.settle(this.cluster.nodes.get(0)!.configure(change))
  }

  async crash(indexes: readonly number[], waitMs = REMOVAL_MS): Promise<void> {
    for (const index of indexes) {
      for (const [partition, { data }] of this.cluster.nodes.get(index)!.replicas) if (data) this.lost.push(partition)
      this.cluster.crash(index, waitMs === 0)
    }
    if (waitMs > 0) await this.cluster.simulation.runFor(waitMs)
  }

  async join(count: number): Promise<number[]> {
    const indexes = Array.from({ length: count }, () => this.#started++)
    for (const index of indexes) this.cluster.start(index)
    await this.cluster.simulation.runFor(REMOVAL_MS)
    return indexes
  }

  /** Returns the partition of each transfer that is sent from the start of `action` until all is quiet. */
  async transfersAfter(action: () => Promise<unknown>): Promise<number[]> {
    this.#transfers.clear()
    await action()
    await this.cluster.simulation.runFor(SETTLE_MS)
    const { replicas } = this.cluster.options
    // The last holder of a partition may still send it to the substitutes, but without a quorum they never join.
    const isStuck = (partition: number): boolean => 2 * occurrences(this.lost, partition) > replicas!
    const sent = [...this.#transfers.values()]
    for (const { partition, to } of sent.filter(({ partition }) => isStuck(partition)))
      expect(this.#nodeAt(to)!.replicas.get(partition)!.isMember).toBe(false)
    return sent.map(({ partition }) => partition).filter(partition => !isStuck(partition))
  }

  #nodeAt(address: string): StoreNode | undefined {
    return this.cluster.nodes.values().find(node => node.address === address)
  }

  #reports(addresses: readonly string[]): NodeReport[] {
    return addresses.map(address => {
      const node = this.#nodeAt(address)
      return node === undefined
        ? { node: address, error: { code: 'STORE_DEADLINE_EXCEEDED', message: '' } }
        : { node: address, status: { ...node.status(), inventory: summarizeReplicas(node.replicas) } }
    })
  }

  preview({ remove = [], drain = [], join = 0 }: Change): Forecast {
    const view = this.#client.view!
    expect(view.epoch).toBe(this.cluster.nodes.get(0)!.status().epoch)
    const query = new URLSearchParams({ join: String(join) })
    for (const index of remove) query.append('remove', this.cluster.addressOf(index))
    for (const index of drain) query.append('drain', this.cluster.addressOf(index))
    return forecast(view, query, this.#reports(Object.values(view.addresses)))
  }

  async make({ remove = [], drain = [], join = 0 }: Change): Promise<string[]> {
    const refusals: string[] = []
    await this.crash(remove, 0)
    for (const index of drain)
      this.cluster.nodes
        .get(index)!
        .drain()
        .catch((error: Error) => refusals.push(error.message))
    await this.join(join)
    return [...refusals]
  }

  /** The number of repairs that the banner announces. */
  async repairs(): Promise<number> {
    const { simulation } = this.cluster
    const query = (nodes: readonly string[]): Promise<NodeReport[]> => Promise.resolve(this.#reports(nodes))
    const { clock } = this.cluster.host(0).environment
    const { health } = await simulation.settle(reportCluster(this.#client.view, [], query, clock))
    return Number(/the repair of (\d+) replica/.exec(health.findings.map(({ message }) => message).join())?.[1] ?? 0)
  }
}

interface Change {
  readonly remove?: readonly number[]
  readonly drain?: readonly number[]
  readonly join?: number
}

const pausedJoin = async (scene: Scene): Promise<number[]> => {
  await scene.configure({ kind: 'pauseRebalance' })
  return await scene.join(2)
}

/** Each prepares a cluster of the given size, and returns the change to preview. */
const PREVIEWS: Readonly<Record<string, readonly [size: number, prepare: (scene: Scene) => Promise<Change>]>> = {
  'two crashes': [5, scene => Promise.resolve({ remove: scene.pick(2) })],
  'the crash of half of the voters': [6, scene => Promise.resolve({ remove: scene.pick(3) })],
  'no change beside a missing node': [5, scene => scene.crash(scene.pick(1)).then(() => ({}))],
  'no change beside a member that has just died': [5, scene => scene.crash(scene.pick(1), 0).then(() => ({}))],
  'a crash beside a missing node': [6, scene => scene.crash(scene.pick(1)).then(() => ({ remove: scene.pick(1) }))],
  'a drain beside a missing node': [6, scene => scene.crash(scene.pick(1)).then(() => ({ drain: scene.pick(1) }))],
  'a refused drain beside a missing node': [
    4,
    scene => scene.crash(scene.pick(1)).then(() => ({ drain: scene.pick(1) }))
  ],
  'a join beside a missing node': [4, scene => scene.crash(scene.pick(1)).then(() => ({ join: 1 }))],
  'a crash without a substitute': [3, scene => Promise.resolve({ remove: scene.pick(1) })],
  'no change during a paused join': [3, scene => pausedJoin(scene).then(() => ({}))],
  'the crash of the nodes of a paused join': [3, async scene => ({ remove: await pausedJoin(scene) })],
  'a crash during a paused join': [4, scene => pausedJoin(scene).then(() => ({ remove: scene.pick(1) }))],
  'a drain beside a missing node during a paused join': [
    4,
    async scene => {
      await pausedJoin(scene)
      await scene.crash(scene.pick(1))
      return { drain: scene.pick(1) }
    }
  ]
}

const rowsOf = (situations: object): (readonly [string, number])[] =>
  Object.keys(situations).flatMap((name, at) =>
    seedsToRun(ifExtended(2, 1), 1 + 2 * at).map(seed => [name, seed] as const)
  )

test.each(rowsOf(PREVIEWS))('the preview of %s counts the transfers: seed %i', async (name, seed) => {
  const [size, prepare] = PREVIEWS[name]!
  const scene = await Scene.create(seed, size)
  const change = await prepare(scene)
  const { moves, paused, lowerBound, bytes, drainRefusal } = scene.preview(change)

  const atOnce = await scene.transfersAfter(async () => {
    expect(await scene.make(change)).toHaveLength(drainRefusal === undefined ? 0 : 1)
  })
  const resumed = name.includes('paused')
    ? await scene.transfersAfter(() => scene.configure({ kind: 'resumeRebalance' }))
    : []
  expect({ moves, paused }).toEqual({ moves: atOnce.length + resumed.length, paused: resumed.length })
  expect(lowerBound).toBeLessThanOrEqual(moves)
  // A preview assumes that each replica has an equal part of the 128 values.
  if (moves > 0) expect(bytes! / moves / ((128 * VALUE.length) / PARTITIONS)).toBeCloseTo(1, 0.8)
})

/** Each prepares a cluster with that size and number of replicas. */
const REPAIRS: Readonly<Record<string, readonly [number, number, (scene: Scene) => Promise<unknown>]>> = {
  'one missing node': [5, 3, scene => scene.crash(scene.pick(1))],
  'two nodes that went missing at once': [5, 3, scene => scene.crash(scene.pick(2))],
  'two nodes that went missing in turn': [
    5,
    3,
    async scene => {
      for (const index of scene.pick(2)) await scene.crash([index])
    }
  ],
  'a missing node during a paused join': [
    4,
    3,
    async scene => {
      const victim = scene.pick(1)
      await pausedJoin(scene)
      await scene.crash(victim)
    }
  ],
  'two held nodes that have one substitute': [
    6,
    5,
    async scene => {
      await scene.configure({ kind: 'holdRepairs', durationMs: GRACE_MS })
      await scene.crash(scene.pick(2))
    }
  ]
}

test.each(rowsOf(REPAIRS))('the repairs that wait for %s are then made: seed %i', async (name, seed) => {
  const [size, replicas, prepare] = REPAIRS[name]!
  const scene = await Scene.create(seed, size, replicas)
  await prepare(scene)
  const announced = await scene.repairs()
  const transfers = await scene.transfersAfter(() => Promise.resolve())
  // A repair takes the paused moves of its partition along. They replace no lost replica.
  const repairs = [...new Set(transfers)].map(partition =>
    Math.min(occurrences(transfers, partition), occurrences(scene.lost, partition))
  )
  expect(announced).toBe(repairs.reduce((sum, count) => sum + count, 0))
  expect(announced).toBeGreaterThan(0)
  expect(await scene.repairs()).toBe(0)
})

test.each(seedsToRun(ifExtended(2, 1)))(
  'no partition is said to move after a restart, which transfers none: seed %i',
  async seed => {
    const scene = await Scene.create(seed, 3)
    const { cluster } = scene
    const [victim] = scene.pick(1) as [number]
    await scene.crash([victim])
    const moving = new Set<number>()
    cluster.onMessage = index => {
      for (const partition of cluster.nodes.get(index)?.status().transfers.handovers ?? []) moving.add(partition)
    }
    expect(await scene.transfersAfter(() => Promise.resolve(cluster.start(victim)))).toEqual([])
    expect([cluster.unrest(), [...moving]]).toEqual([undefined, []])
  }
)

test('a report that overlaps the return of a node does not ask for another node', async () => {
  const { cluster } = await Scene.create(1, 3)
  const { simulation } = cluster
  cluster.crash(1)
  await simulation.runFor(REMOVAL_MS)
  const client = (await cluster.connect()) as unknown as ByteClient
  const { epoch } = client.view!
  cluster.start(1)
  const reports = []
  while (client.view!.epoch === epoch) {
    reports.push(fetchClusterReport(client, simulation.clock))
    await simulation.runFor(1)
  }
  const kinds = (await simulation.settle(Promise.all(reports))).flatMap(({ health }) =>
    health.findings.map(({ kind }) => kind)
  )
  expect(kinds).toContain('missing')
  expect(kinds).not.toContain('few-copies')
})
