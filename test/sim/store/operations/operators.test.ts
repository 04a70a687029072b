/**
 * Several operators at once: random overlapping leaves, drains, weights, announcements, pauses, numbers of replicas and
 * joins, each through any node. No process crashes, so every partition must keep its majority unless all nodes leave
 * (rule C3). Every call must end, and no accepted weight may be forgotten.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { LEAVE_TAG } from '../../../../store/protocol/cluster/leave-tag.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 4
/** One key of each partition. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  for (let number = 0; ; number++)
    if (partitionOf(Buffer.from(`${number}`), PARTITIONS) === partition) return `${number}`
})
/** As nodes and replicas. Most have few nodes to spare. */
const SHAPES = [
  [3, 3],
  [4, 3],
  [3, 3],
  [5, 3],
  [3, 2],
  [2, 1],
  [5, 5],
  [4, 4],
  [3, 1],
  [6, 5]
] as const
/** The time between two calls. A view change takes about 200 ms. */
const PAUSES_MS = [0, 0, 0, 20, 50, 100, 200, 300, 500, 1000, 3000]
const REFUSALS: readonly unknown[] = ['STORE_TOO_FEW_STORES', 'STORE_ABORTED', 'STORE_CLOSED']

class Operators {
  readonly calls: Promise<void>[] = []
  /** By node, the weight of the latest call that has succeeded. */
  readonly weights = new Map<StoreNode, number>()
  readonly #cluster: StoreCluster
  readonly #askedToLeave = new Set<StoreNode>()
  readonly #latestWeighing = new Map<StoreNode, number>()
  #joins = 0

  constructor(cluster: StoreCluster) {
    this.#cluster = cluster
  }

  /** Only then may the cluster dissolve. */
  get haveAskedAllToLeave(): boolean {
    return this.#askedToLeave.size === this.#cluster.options.size + this.#joins
  }

  act(): void {
    const cluster = this.#cluster
    const { random } = cluster.simulation
    const ready = [...cluster.nodes.values()].filter(node => node.status().state === 'ready')
    if (ready.length === 0) return
    const node = random.pick(ready)
    const upTo = (max: number): number => random.pick(Array.from({ length: max }, (_, index) => index + 1))
    const actions = {
      leave: () => this.#leave(node),
      drain: () => node.drain(),
      undrain: () => node.undrain(),
      weight: () => this.#weigh(node, random.pick([0, 0, 1, 2])),
      replicas: () => node.configure({ kind: 'replicas', replicas: upTo(5) }),
      announce: () => node.configure({ kind: 'announce', nodes: upTo(8), leaving: upTo(3), timeoutMs: 1000 * upTo(5) }),
      end: () => node.configure({ kind: 'endAnnouncement' }),
      pause: () => node.configure({ kind: random.pick(['pauseRebalance', 'resumeRebalance'] as const) }),
      join: () => this.#join()
    }
    const often = ['leave', 'leave', 'leave', 'leave', 'replicas', 'weight'] as const
    const name = random.pick([...often, ...(Object.keys(actions) as (keyof typeof actions)[])])
    cluster.simulation.trace(node.address, `operator: ${name}`)
    const call = actions[name]().catch((error: unknown) => {
      const isRefusal = error instanceof StoreError && REFUSALS.includes(error.code)
      const hasLeft = ['leaving', 'closed'].includes(node.membership.status)
      if (!isRefusal && (name === 'leave' || !hasLeft)) throw error
    })
    // The test awaits the calls later.
    call.catch(() => {})
    this.calls.push(call)
  }

  async #leave(node: StoreNode): Promise<void> {
    // The members cannot know of a node that is still joining, and might dissolve the cluster without it.
    const members = [...this.#cluster.nodes.values()].filter(({ followsCluster }) => followsCluster)
    const isLast = members.every(other => other === node || this.#askedToLeave.has(other))
    if (isLast && [...this.#cluster.nodes.values()].some(other => other.status().state === 'joining')) return
    this.#askedToLeave.add(node)
    await node.leave()
  }

  async #weigh(node: StoreNode, weight: number): Promise<void> {
    const call = this.calls.length
    await node.update({ weight })
    if (call < (this.#latestWeighing.get(node) ?? 0)) return
    this.#latestWeighing.set(node, call)
    this.weights.set(node, weight)
  }

  async #join(): Promise<void> {
    if (this.haveAskedAllToLeave) return
    const index = this.#cluster.options.size + this.#joins++
    this.#cluster.start(index)
    await this.#cluster.starts.get(index)
  }
}

test.each(seedsToRun(30))('no mix of operators costs a partition its majority, seed %i', async seed => {
  const [size, replicas] = SHAPES[seed % SHAPES.length]!
  const cluster = await StoreCluster.formed({ seed, size, replicas, partitions: PARTITIONS })
  const { simulation, nodes, oracle } = cluster
  const client = cluster.client()
  await simulation.settle(Promise.all(KEYS.map(key => client.put(key, 'before'))))
  await simulation.settle(client.close())
  simulation.network.faults.setEverywhere({ latencyMs: 1, jitterMs: simulation.random.pick([1, 10, 60]) })
  const operators = new Operators(cluster)
  const gone = new Set<string>()
  simulation.addInvariant(() => {
    for (const [index, node] of nodes) {
      if (node.followsCluster || node.status().state !== 'closed') continue
      gone.add(node.storeId)
      nodes.delete(index)
    }
    if (operators.haveAskedAllToLeave) return
    for (let partition = 0; partition < PARTITIONS; partition++) {
      const { members } = oracle.latestGroup(partition)!
      if (2 * members.filter(store => gone.has(store)).length >= members.length)
        throw new Error(`partition ${partition} has lost its majority\n${cluster.describe()}`)
    }
  })

  for (let calls = simulation.random.pick([3, 6, 12]); calls > 0; calls--) {
    operators.act()
    const pauseMs = simulation.random.pick(PAUSES_MS)
    if (pauseMs > 0) await simulation.runFor(pauseMs)
  }
  // A drain waits for the end of a pause, and a node that is leaving cannot end it.
  let hasEnded = false
  const ended = Promise.allSettled(operators.calls).then(() => (hasEnded = true))
  for (let round = 0; round < 30 && !hasEnded; round++) {
    for (const node of nodes.values()) {
      if (node.status().rebalancePaused === true) void Promise.allSettled([node.configure({ kind: 'resumeRebalance' })])
    }
    await simulation.run({ untilMs: simulation.nowMs + 3000, until: () => hasEnded, everyMs: 100 })
  }
  expect(hasEnded, `a call does not end\n${cluster.describe()}\n${simulation.failureReport()}`).toBe(true)
  await simulation.settle(Promise.all([ended, ...operators.calls]))
  await simulation.runFor(3000)
  if (nodes.size === 0) return

  const remaining = [...nodes.values()]
  const { transport, clock, random, log } = simulation.client('survivor')
  const survivor = new Client({ transport, clock, random, log }, { seeds: remaining.map(({ address }) => address) })
  expect(await simulation.settle(survivor.getMany(KEYS))).toEqual(KEYS.map(() => 'before'))
  await simulation.settle(Promise.all(KEYS.map(key => survivor.put(key, 'after'))))
  await simulation.settle(Promise.all(remaining.map(node => node.undrain())))
  expect(remaining.map(({ membership }) => membership.self.metadata.weight)).toEqual(
    remaining.map(node => operators.weights.get(node) ?? 1)
  )
  expect(remaining.filter(({ membership }) => LEAVE_TAG in membership.self.metadata.tags)).toEqual([])
})
