/**
 * Any two of three nodes serve every key, whatever happened before (rule M19). Nodes and clients have their default
 * timing, and the oracle checks safety throughout.
 */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import type { NodeStatus } from '../../../../store/health/status.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { Client } from '../../../../store/client/client.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedDescribe, ifExtended } from '../../../extended.ts'
import {
  allSequences,
  cutOff,
  describeSteps,
  reconnect,
  randomGapMs,
  randomSequence,
  type Step
} from '../../membership/outage-sequences.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { Disaster } from '../scenarios/disaster.ts'
import { planWithoutAbsentVoters } from '../scenarios/old-recovery.ts'

const FAULTS = ['stop', 'kill', 'pause', 'power', 'cut off'] as const
type Fault = (typeof FAULTS)[number]

const SERVED_WITHIN_MS = 30_000
/** Long enough for the others to remove a silent node. */
const SETTLED_MS = 9000
const KEYS = Array.from({ length: 8 }, (_, index) => `key ${index}`)

class Trio {
  readonly cluster: StoreCluster
  readonly #client: Client
  /** The latest fault of each node. */
  readonly #faults = new Map<number, Fault>()
  /** The round of each key's latest acknowledged write. */
  readonly #acknowledged = new Map<string, number>()
  #round = 0

  private constructor(cluster: StoreCluster, client: Client) {
    this.cluster = cluster
    this.#client = client
  }

  static async form(seed: number, options: Partial<StoreClusterOptions> = {}): Promise<Trio> {
    return await Trio.of(await StoreCluster.formed({ seed, size: 3, partitions: 2, ...options }))
  }

  static async of(cluster: StoreCluster): Promise<Trio> {
    const trio = new Trio(cluster, await cluster.connect(SERVED_WITHIN_MS))
    await trio.expectToServe()
    await cluster.rest()
    return trio
  }

  async run(steps: readonly Step<Fault>[], gapMs: () => number): Promise<void> {
    for (const [index, step] of steps.entries()) {
      if (index > 0) await this.cluster.simulation.runFor(gapMs())
      // The write races with the step, and may fail.
      this.#write(KEYS[index % KEYS.length]!, ++this.#round, 2000).catch((error: unknown) => {
        if (!(error instanceof StoreError)) throw error
      })
      await this.#take(step)
    }
  }

  async #take({ node, action }: Step<Fault>): Promise<void> {
    const { cluster } = this
    const host = cluster.simulation.host(cluster.addressOf(node))
    if (action === 'stop') await cluster.simulation.settle(cluster.nodes.get(node)!.close())
    if (action === 'stop' || action === 'kill') cluster.crash(node, false, { losesUnsynced: false })
    else if (action === 'power') cluster.crash(node, true)
    else if (action === 'pause') host.pause()
    else if (action === 'cut off') cutOff(cluster.simulation, host.name, cluster.options.seed)
    else if (this.#faults.get(node) === 'pause') host.resume()
    else if (this.#faults.get(node) === 'cut off') reconnect(cluster.simulation, host.name)
    else cluster.start(node, { seeds: [] })
    if (action !== 'return') this.#faults.set(node, action)
  }

  async #write(key: string, round: number, deadlineMs: number): Promise<void> {
    await this.#client.put(key, String(round), { deadlineMs })
    this.#acknowledged.set(key, Math.max(round, this.#acknowledged.get(key) ?? 0))
  }

  /** Reads and writes every key. */
  async expectToServe(): Promise<void> {
    const { simulation } = this.cluster
    const [startMs, round] = [simulation.nowMs, ++this.#round]
    const serve = async (key: string): Promise<void> => {
      const acknowledged = this.#acknowledged.get(key) ?? 0
      expect(Number((await this.#client.get(key)) ?? 0), key).toBeGreaterThanOrEqual(acknowledged)
      await this.#write(key, round, SERVED_WITHIN_MS)
    }
    await simulation.settle(Promise.all(KEYS.map(serve)))
    expect(simulation.nowMs - startMs).toBeLessThan(SERVED_WITHIN_MS)
  }
}

extendedDescribe('every short sequence', () => {
  test.each(allSequences(FAULTS, 3).map((steps, index) => [describeSteps(steps), steps, index] as const))(
    '%s',
    async (_, steps, index) => {
      for (const seed of seedsToRun(1, index + 1)) {
        const trio = await Trio.form(seed)
        await trio.run(steps, () => SETTLED_MS)
        await trio.expectToServe()
      }
    }
  )
})

test.each(seedsToRun(ifExtended(24, 4)))('a long sequence with random timing, seed %i', async seed => {
  const random = new SeededRandom(seed)
  // With durability 'os', a power loss on two nodes may lose writes.
  const durability = seed % 4 === 0 ? 'os' : 'sync'
  const faults = FAULTS.filter(fault => durability === 'sync' || fault !== 'power')
  const trio = await Trio.form(seed, { durability })
  await trio.run(randomSequence(faults, 4 + random.below(12), random), () => randomGapMs(random))
  await trio.expectToServe()
})

const REBOOT_AND_DEATH: readonly Step<Fault>[] = [
  { node: 0, action: 'kill' },
  { node: 2, action: 'power' },
  { node: 0, action: 'return' }
]

test('a node still has its vote long after the grace period', async () => {
  const trio = await Trio.form(1, { replication: { rereplicateAfterMs: 5000 } })
  await trio.run(REBOOT_AND_DEATH, () => 40_000)
  await trio.expectToServe()
})

test('a node that was removed often votes without waiting out its backoff', async () => {
  const trio = await Trio.form(1)
  const { cluster } = trio
  const pauseUntilRemoved = async (): Promise<void> => {
    await trio.run([{ node: 0, action: 'pause' }], () => 0)
    const until = (): boolean => cluster.nodes.get(1)!.status().members === 2
    await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 60_000, until, everyMs: 100 })
  }
  for (let removals = 0; removals < 7; removals++) {
    await pauseUntilRemoved()
    await trio.run([{ node: 0, action: 'return' }], () => 0)
    await cluster.rest()
  }
  await pauseUntilRemoved()
  await trio.run(REBOOT_AND_DEATH.slice(1), () => SETTLED_MS)
  const startMs = cluster.simulation.nowMs
  await trio.expectToServe()
  expect(cluster.simulation.nowMs - startMs).toBeLessThan(SERVED_WITHIN_MS / 2)
})

test('a node that leaves keeps no vote, so the last node admits a joiner alone', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 2, replicas: 1 })
  const { simulation } = cluster
  for (const index of [2, 1]) {
    await simulation.settle(cluster.nodes.get(index)!.leave())
    cluster.crash(index)
    expect(cluster.nodes.get(0)!.membership.configuration).not.toHaveProperty('absent')
  }
  cluster.start(3)
  await cluster.rest()
})

describe('a forced recovery of the last node', () => {
  async function loseTwoInTurn(disaster: Disaster): Promise<void> {
    for (const index of [1, 2]) {
      disaster.crash(index)
      await disaster.simulation.runFor(SETTLED_MS)
    }
  }

  /** Starts nodes that cannot reach node 0, and waits until they have formed a quorum. */
  async function startRivals(disaster: Disaster, indexes: readonly number[]): Promise<void> {
    const { cluster, simulation } = disaster
    const seeds = indexes.map(index => cluster.addressOf(index))
    simulation.network.faults.partition([cluster.addressOf(0)], seeds)
    const rivals = indexes.map(index => disaster.startUnobserved(index, { seeds }))
    await disaster.until('they have a quorum', () => rivals.every(node => node.status().membership === 'member'))
  }

  test('is not needed once the absent voter is back, and status names both nodes that would do', async () => {
    const disaster = await Disaster.form(1, 3)
    await loseTwoInTurn(disaster)
    const [first, second] = [1, 2].map(index => disaster.cluster.addressOf(index))
    expect(await disaster.advice(0)).toContain(`a quorum needs 1 of ${first} and ${second}: restart`)
    disaster.start(1)
    await disaster.simulation.runFor(100)
    expect(await disaster.recommendation(0)).toBeUndefined()
    await disaster.simulation.runFor(SERVED_WITHIN_MS)
    await disaster.writeAll()
  })

  test('stops an abandoned absent voter, even if it has formed a quorum with the lost member', async () => {
    const disaster = await Disaster.form(1, 3)
    const { cluster, simulation } = disaster
    await loseTwoInTurn(disaster)
    const plan = await disaster.followAdvice(0)
    await simulation.settle(disaster.apply(plan))
    await disaster.writeAll()
    const { absent, recovery } = disaster.nodes.get(0)!.membership.configuration
    expect(absent).toBeUndefined()
    expect(recovery!.fenced.map(({ storeId }) => storeId).sort()).toEqual(plan.order.abandoned)

    await startRivals(disaster, [1, 2])
    simulation.network.faults.heal()
    await disaster.until('both have stopped', () => disaster.stopped.size === 2)
    await disaster.writeAll()
    expect(cluster.nodes.get(0)!.status().members).toBe(1)
  })

  test('is refused while the absent voter is neither surveyed nor named', async () => {
    const disaster = await Disaster.form(1, 3)
    const [absent, lost] = [1, 2].map(index => disaster.nodes.get(index)!.storeId) as [StoreId, StoreId]
    await loseTwoInTurn(disaster)
    const node = disaster.nodes.get(0)!
    expect(() => planForce([node.survey()], [lost])).toThrow(`make sure that it is stopped and add --store ${absent}`)
    const plan = planForce([node.survey()], [absent, lost])
    const applying = disaster.apply({ ...plan, order: { ...plan.order, abandoned: [lost] } })
    await expect(disaster.simulation.settle(applying)).rejects.toMatchObject({ code: 'STORE_FORCE_REFUSED' })
  })

  /** Forces node 0 as 0.7.0 did, without naming the absent voter, node 1. */
  async function forceWithSilentVoter(disaster: Disaster, lost: StoreId): Promise<void> {
    const plan = planWithoutAbsentVoters(disaster.nodes.get(0)!, lost)
    expect(plan).toMatchObject({ partitions: [], refused: [] })
    await disaster.simulation.settle(disaster.apply(plan))
  }

  test('lets an absent voter that 0.7.0 left out return with its data', async () => {
    const disaster = await Disaster.form(1, 3)
    const lost = disaster.nodes.get(2)!.storeId
    await loseTwoInTurn(disaster)
    await forceWithSilentVoter(disaster, lost)
    disaster.start(1)
    await disaster.simulation.runFor(5000)
    expect(new Set(await disaster.rounds())).toEqual(new Set([disaster.round]))
    await disaster.writeAll()
  })

  test('ends the history that such a voter has continued with a new node', async () => {
    const disaster = await Disaster.form(1, 3)
    const { simulation } = disaster
    const lost = disaster.nodes.get(2)!.storeId
    await loseTwoInTurn(disaster)
    // The oracle cannot follow two histories.
    disaster.crash(0)
    disaster.startUnobserved(0)
    await startRivals(disaster, [1, 2, 3])
    await disaster.writeAll()
    disaster.crash(2)
    await simulation.runFor(SETTLED_MS)
    await forceWithSilentVoter(disaster, lost)
    simulation.network.faults.heal()
    const statuses = (): NodeStatus[] => [...disaster.nodes.values()].map(node => node.status())
    await disaster.until('all are in one cluster', () => statuses().every(({ members }) => members === 3))
    expect(new Set(statuses().map(({ configurationId }) => configurationId)).size).toBe(1)
    await simulation.runFor(SERVED_WITHIN_MS)
    expect(new Set(await disaster.rounds())).toEqual(new Set([disaster.round]))
    await disaster.writeAll()
    expect(disaster.stopped).toEqual(new Map())
  })
})

// Membership runs at the stored level until the nodes have raised it (rule U8).
test('at level 3 a removed node has no vote, and the waiting nodes name the node that they need', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 3, partitions: 2, levels: { min: 1, max: 3 } })
  await cluster.form()
  for (const index of [0, 2]) {
    cluster.crash(index)
    await cluster.simulation.runFor(SETTLED_MS)
  }
  const returned = cluster.start(0)
  await cluster.simulation.runFor(SERVED_WITHIN_MS)
  expect(cluster.nodes.get(1)!.membership.configuration).not.toHaveProperty('absent')
  expect(returned.status().membership).toBe('joining')
  expect(returned.status().waitsFor).toContain(cluster.addressOf(2))
})
