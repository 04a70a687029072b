/**
 * Forced recovery (rule S12): partitions that have permanently lost their majority continue with the most advanced
 * remaining replica, and nothing else is lost. The oracle (oracle.ts) is told which partitions and stores may lose
 * data.
 *
 * Mutations caught: a partition is forced while a possible holder is absent; a replica deletes its data as soon as it
 * learns of the forced group; replacing that data counts as a duplicate transfer.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import { type ForcePlan, planForce } from '../../../../store/server/admin/force.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { extendedCases } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const KEYS = 80
const keys = Array.from({ length: KEYS }, (_, index) => `key ${index}`)

class Life {
  readonly cluster: StoreCluster
  readonly client: Client
  /** For each key, the last acknowledged value and the later writes with an unknown outcome. */
  readonly #acknowledged = new Map<string, string>()
  readonly #attempted = new Map<string, Set<string>>()
  #round = 0

  private constructor(cluster: StoreCluster) {
    this.cluster = cluster
    this.client = cluster.client(4000)
  }

  static async form(seed: number, size: number, replicas: number): Promise<Life> {
    // A grace period long enough that no transfer starts first, and logs short enough to need deltas and snapshots.
    const replication = {
      rereplicateAfterMs: 20_000,
      logEntriesMax: 24,
      logBytesMax: 600,
      logDiskBytes: 4000,
      batchEntriesMax: 8
    }
    const life = new Life(
      new StoreCluster({
        seed,
        size,
        replicas,
        partitions: PARTITIONS,
        replication,
        disk: { rotationProbability: 0.05 }
      })
    )
    await life.cluster.form()
    await life.cluster.simulation.settle(life.client.open())
    await life.write()
    await life.cluster.rest()
    return life
  }

  /** Writes every key once. @returns the errors of those that failed */
  async write(): Promise<StoreError[]> {
    const errors: StoreError[] = []
    const round = ++this.#round
    await this.cluster.simulation.settle(
      Promise.all(
        keys.map(async key => {
          const value = `${round} of ${key}`
          this.#attempted.set(key, (this.#attempted.get(key) ?? new Set()).add(value))
          try {
            // Some values expire long after the test, so that the partition has a time to carry over.
            await this.client.put(key, value, key.endsWith('7') ? { ttlMs: 3_600_000 } : {})
            this.#acknowledged.set(key, value)
          } catch (error) {
            errors.push(error as StoreError)
          }
        })
      )
    )
    return errors
  }

  partitionOf(key: string): number {
    return partitionOf(Buffer.from(key), PARTITIONS)
  }

  store(index: number): StoreId {
    return this.cluster.nodes.get(index)!.storeId
  }

  /** Picks random nodes that include a majority of some group. */
  victims(count: number): number[] {
    const { nodes, simulation } = this.cluster
    const groups = [...nodes.values()].flatMap(({ replicas }) =>
      [...replicas.values()].map(({ group }) => group?.members ?? [])
    )
    for (let attempt = 0; attempt < 100; attempt++) {
      const victims = simulation.random.shuffle([...nodes.keys()]).slice(0, count)
      const stores = victims.map(index => this.store(index))
      if (groups.some(members => members.filter(store => stores.includes(store)).length > members.length / 2))
        return victims
    }
    throw new Error(`found no ${count} nodes that are a majority of a group`)
  }

  /** Kills processes with writes in flight, so that the remaining replicas differ, and waits for the view change. */
  async lose(indexes: readonly number[]): Promise<StoreId[]> {
    const { cluster } = this
    const stores = indexes.map(index => this.store(index))
    const writing = this.write()
    await cluster.simulation.runFor(cluster.simulation.random.between(0, 12))
    for (const index of indexes) cluster.crash(index, true)
    await writing
    await this.noticed()
    return stores
  }

  /** Waits until the cluster has removed the stopped nodes. */
  async noticed(): Promise<void> {
    const { cluster } = this
    const left = cluster.nodes.size
    const gone = (): boolean => [...cluster.nodes.values()].every(node => node.status().members === left)
    expect(await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 60_000, until: gone, everyMs: 50 })).toBe(
      'condition'
    )
    await cluster.simulation.runFor(2000)
  }

  plan(abandoned: readonly StoreId[]): ForcePlan {
    return planForce(
      [...this.cluster.nodes.values()].map(node => node.survey()),
      abandoned
    )
  }

  async carryOut(plan: ForcePlan, at = [...this.cluster.nodes.keys()][0]!): Promise<void> {
    const others = [...this.cluster.nodes.values()].map(({ storeId }) => storeId)
    for (const { partition } of plan.partitions) this.cluster.oracle.givenUp.set(partition, { others })
    await this.cluster.simulation.settle(this.cluster.nodes.get(at)!.force(plan.order))
  }

  /** Checks that no transfer ran twice. Replacing a replica after a force does not count. */
  expectOnce(): void {
    const pages = [...this.cluster.nodes.values()].flatMap(node => node.status().rebalances)
    for (const { epoch, duplicates } of pages) expect([epoch, duplicates]).toEqual([epoch, 0])
  }

  /**
   * Checks that every key has its acknowledged value. Where loss was accepted, any earlier value or none is allowed.
   */
  async expectAll(forced: ReadonlySet<number>): Promise<void> {
    const values = await this.cluster.simulation.settle(this.client.getMany(keys))
    keys.forEach((key, index) => {
      const value = values[index]
      if (!forced.has(this.partitionOf(key)) && this.#attempted.get(key)!.size === this.#round) {
        // A write with an unknown outcome may have been applied.
        expect([this.#acknowledged.get(key), ...this.#attempted.get(key)!].slice(0), key).toContain(value)
        expect(Number(value!.split(' ')[0]), key).toBeGreaterThanOrEqual(
          Number(this.#acknowledged.get(key)!.split(' ')[0])
        )
      } else if (value !== undefined) expect([...this.#attempted.get(key)!], key).toContain(value)
    })
  }
}

/** The partitions that are unavailable for lack of a majority. */
const stopped = (life: Life): number =>
  [...life.cluster.nodes.values()].reduce((sum, node) => sum + node.status().partitions.unavailable, 0)

/** In the first case, with the usual seed, some partitions lose all replicas, so entries are lost. */
const LOSSES: readonly { size: number; replicas: number; lose: number; losesEntries?: boolean }[] = [
  { size: 7, replicas: 3, lose: 3, losesEntries: true },
  ...extendedCases({ size: 8, replicas: 5, lose: 3 }, { size: 6, replicas: 3, lose: 2 })
]

for (const { size, replicas, lose, losesEntries = false } of LOSSES) {
  describe(`${lose} of ${size} stores are lost for good, with ${replicas} replicas`, () => {
    for (const seed of seedsToRun(1)) {
      test(`their partitions continue with the remaining data, and nothing else is lost: seed ${seed}`, async () => {
        const life = await Life.form(seed, size, replicas)
        const { cluster } = life
        const victims = life.victims(lose)
        const lost = await life.lose(victims)
        const stood = stopped(life)
        expect(stood).toBeGreaterThan(0)
        const plan = life.plan(lost)
        expect(plan.refused).toEqual([])
        expect(plan.partitions.length).toBeGreaterThanOrEqual(stood)
        await life.carryOut(plan)
        const forced = new Set(plan.partitions.map(({ partition }) => partition))
        const served = (): boolean => stopped(life) === 0
        expect(
          await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 30_000, until: served, everyMs: 50 })
        ).toBe('condition')
        await life.expectAll(forced)
        expect(await life.write()).toEqual([])
        await life.expectAll(new Set())
        // A store that returns with its old data is refused forever.
        cluster.start(victims[0]!, { membership: { joinTimeoutMs: 5000 } })
        await expect(cluster.simulation.settle(cluster.starts.get(victims[0]!)!)).rejects.toMatchObject({
          code: 'MEMBERSHIP_JOIN_REFUSED'
        })
        cluster.crash(victims[0]!)
        await cluster.rest()
        await life.expectAll(new Set())
        life.expectOnce()
        await cluster.compareData()
        if (losesEntries && HAS_USUAL_SEEDS) expect(cluster.oracle.lost, 'the oracle has seen loss').toBeGreaterThan(0)
        expect(cluster.nodes.size).toBe(size - lose)
      })
    }
  })
}

describe('the chosen store', () => {
  for (const seed of seedsToRun(1, 11)) {
    test(`may crash before it does, and a store that was away meanwhile takes up what it says: seed ${seed}`, async () => {
      const life = await Life.form(seed, 8, 5)
      const { cluster } = life
      const lost = await life.lose(life.victims(3))
      const plan = life.plan(lost)
      expect(plan.partitions.length).toBeGreaterThan(0)
      const survivors = new Set(plan.partitions.map(({ survivor }) => survivor))
      const at =
        [...cluster.nodes.keys()].find(index => !survivors.has(life.store(index))) ?? [...cluster.nodes.keys()][0]!
      const crashing = [...cluster.nodes.keys()].find(index => index !== at && survivors.has(life.store(index)))!
      const other = [...cluster.nodes.keys()].find(index => index !== at && index !== crashing)!
      const carried = life.carryOut(plan, at)
      // Two of the remaining five, so that a majority of members stays.
      cluster.crash(crashing, true)
      cluster.crash(other, true)
      await carried
      await cluster.simulation.runFor(cluster.simulation.random.between(0, 5000))
      for (const index of [crashing, other]) cluster.start(index)
      await cluster.simulation.settle(Promise.all([crashing, other].map(index => cluster.starts.get(index)!)))
      await cluster.rest()
      await life.expectAll(new Set(plan.partitions.map(({ partition }) => partition)))
      expect(await life.write()).toEqual([])
      life.expectOnce()
      await cluster.compareData()
    })
  }
})

describe('the chosen store is lost too', () => {
  for (const seed of seedsToRun(1, 31)) {
    test(`before it has sent any snapshot, a second force continues from the best remaining replica: seed ${seed}`, async () => {
      const life = await Life.form(seed, 8, 5)
      const { cluster } = life
      const lost = await life.lose(life.victims(3))
      const first = life.plan(lost)
      const next = [...cluster.nodes.keys()].find(index =>
        first.partitions.some(({ survivor }) => survivor === life.store(index))
      )!
      const mine = first.partitions
        .filter(({ survivor }) => survivor === life.store(next))
        .map(({ partition }) => partition)
      await life.carryOut(first, [...cluster.nodes.keys()].find(index => index !== next)!)
      const again = [life.store(next)]
      // The others know which store was chosen, but have no data from it yet.
      const heard = (): boolean =>
        mine.every(partition =>
          [...cluster.nodes.values()].some(({ storeId, replicas }) => {
            const replica = replicas.get(partition)
            return storeId !== again[0] && replica?.group?.forced !== undefined && !replica.hasBase
          })
        )
      expect(
        await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 5000, until: heard, everyMs: 0.1 })
      ).toBe('condition')
      cluster.crash(next, true)
      await life.noticed()
      const second = life.plan(again)
      expect(second.refused).toEqual([])
      expect(second.partitions.length).toBeGreaterThan(0)
      for (const { partition, empty, position } of second.partitions) {
        expect([mine.includes(partition), empty, position > 0], String(partition)).toEqual([true, false, true])
      }
      await life.carryOut(second)
      // Four are too few for five replicas.
      cluster.start(8)
      await cluster.simulation.settle(cluster.starts.get(8)!)
      await cluster.rest()
      const forced = new Set([...first.partitions, ...second.partitions].map(({ partition }) => partition))
      await life.expectAll(forced)
      // Data that every replica had is not lost.
      const values = await cluster.simulation.settle(life.client.getMany(keys))
      keys.forEach((key, index) => {
        expect(values[index], key).toBeDefined()
      })
      expect(await life.write()).toEqual([])
      await cluster.rest()
      await life.expectAll(new Set())
      await cluster.compareData()
    })
  }
})

describe('stores are not given up', () => {
  const refused = { code: 'STORE_FORCE_REFUSED' }

  test('while they are members or unknown, or while another possible holder is only absent', async () => {
    const life = await Life.form(21, 8, 3)
    const { cluster } = life
    const group = [...cluster.nodes.values()].flatMap(node => [...node.replicas.values()])[0]!.group!.members
    const victims = [...cluster.nodes.keys()].filter(index => group.includes(life.store(index)))
    expect(() => life.plan([life.store(victims[0]!)])).toThrow(expect.objectContaining(refused) as Error)
    expect(() => life.plan(['nobody' as StoreId])).toThrow(expect.objectContaining(refused) as Error)
    const lost = await life.lose(victims)
    const partial = [...cluster.nodes.values()].slice(1).map(node => node.survey())
    expect(() => planForce(partial, lost)).toThrow(expect.objectContaining(refused) as Error)
    const [away, ...rest] = lost
    const plan = life.plan(rest)
    expect(plan.refused.length).toBeGreaterThan(0)
    for (const { reason } of plan.refused) expect(reason).toContain(away)
  })

  test('when the cluster has changed since the plan', async () => {
    const life = await Life.form(22, 6, 3)
    const { cluster } = life
    const lost = await life.lose([1, 4])
    const plan = life.plan(lost)
    const stood = stopped(life)
    const outcome = life.carryOut(plan).then(
      () => 'done',
      (error: unknown) => {
        expect(error).toMatchObject(refused)
        return 'refused'
      }
    )
    // A node joins at the same time. In some runs its cut comes first.
    cluster.start(6)
    await cluster.simulation.settle(cluster.starts.get(6)!)
    const agreed = await cluster.simulation.settle(outcome)
    await cluster.simulation.runFor(3000)
    if (agreed === 'refused') expect(stopped(life)).toBe(stood)
    const again = cluster.simulation.settle(cluster.nodes.get(0)!.force(plan.order))
    if (agreed === 'refused') await expect(again).rejects.toMatchObject(refused)
    else await again
    if (agreed === 'refused') await life.carryOut(life.plan(lost))
    await cluster.rest()
    await life.expectAll(new Set(plan.partitions.map(({ partition }) => partition)))
    expect(await life.write()).toEqual([])
    await cluster.compareData()
  })
})
