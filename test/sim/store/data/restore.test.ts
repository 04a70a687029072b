/**
 * The part of a restore that the nodes enforce (rules B7 and B8), under crashes and joins. The simulator has no
 * files, so these tests send the changes and the writes of a restore themselves.
 */
import { describe, expect, test } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import { RestoreControl } from '../../../../store/backup/restore-control.ts'
import { checkOptions, repeatIfExpired } from '../../../../store/backup/work.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import type { RestoreChange, RestoreState } from '../../../../store/protocol/cluster/restore-state.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const PARTITIONS = 8
const BASE = 2 ** 42 + 12_345
const KEYS = Array.from({ length: 24 }, (_, index) => `key ${index}`)

class Target {
  readonly cluster: StoreCluster
  readonly client: Client

  private constructor(cluster: StoreCluster) {
    this.cluster = cluster
    this.client = cluster.client(120_000)
  }

  static async form(seed: number, size: number, options: Partial<StoreClusterOptions> = {}): Promise<Target> {
    const replication = { rereplicateAfterMs: 2000, logEntriesMax: 24 }
    const target = new Target(new StoreCluster({ seed, size, partitions: PARTITIONS, replication, ...options }))
    await target.cluster.form()
    await target.settle(target.client.open())
    return target
  }

  settle<T>(promise: Promise<T>): Promise<T> {
    return this.cluster.simulation.settle(promise)
  }

  get #control(): RestoreControl {
    return new RestoreControl(this.client[INTERNALS](), checkOptions({ deadlineMs: 120_000 }, ['deadlineMs']))
  }

  change(change: RestoreChange): Promise<RestoreState> {
    return this.#control.change(change)
  }

  async start(number = 1): Promise<number> {
    const { epoch } = await this.change({ kind: 'restoreCheck', number, backup: 'backup' })
    await this.#control.flush(epoch)
    return (await this.change({ kind: 'restoreStart', number, base: BASE, tokenEpoch: 1000 })).epoch
  }

  async write(epoch: number, keys: readonly string[] = KEYS): Promise<void> {
    const { runner } = this.client[INTERNALS]()
    for (const text of keys) {
      const key = Buffer.from(text)
      const payload = { kind: 'write', operations: [{ kind: 'put', key, value: key }], restore: epoch } as const
      await repeatIfExpired(() => runner.perform(payload, partitionOf(key, PARTITIONS), 0, undefined))
    }
  }

  async expectRestored(): Promise<void> {
    const entries = await this.settle(this.client.getEntries(KEYS))
    expect(entries.map(entry => entry?.value)).toEqual(KEYS)
    expect(Math.min(...entries.map(entry => entry!.version))).toBeGreaterThan(BASE)
    await this.cluster.rest()
    await this.cluster.compareData()
  }
}

describe('a restore', () => {
  test.each(seedsToRun(2))('hides its keys until it has finished, through crashes and joins (seed %i)', async seed => {
    const target = await Target.form(seed, 5)
    const { cluster } = target
    const { simulation } = cluster
    const random = simulation.random.fork('faults')
    const below = (limit: number): number => Math.floor(random.next() * limit)
    const reader = await cluster.connect(300)
    let phase = 'restoring' as 'restoring' | 'finishing' | 'finished'
    const seen: string[] = []
    const reading = (async () => {
      while (phase === 'restoring') {
        const consistency = below(2) === 0 ? 'stale' : 'linearizable'
        const value = await reader.get(KEYS[below(KEYS.length)]!, { consistency }).catch(() => undefined)
        if (value !== undefined && phase === 'restoring') seen.push(value)
        await delay(reader[INTERNALS]().clock, 20)
      }
    })()
    const restoring = (async () => {
      await target.write(await target.start(1), KEYS.slice(0, 10))
      await target.change({ kind: 'restoreAbort', number: 1 })
      const epoch = await target.start(2)
      await target.write(epoch)
      phase = 'finishing'
      await target.change({ kind: 'restoreFinish', epoch })
    })().finally(() => {
      phase = 'finished'
    })
    for (let faults = 0, joiner = 5; faults < 6 && phase !== 'finished'; faults++) {
      await simulation.runFor(below(400))
      const victim = below(5)
      cluster.crash(victim, below(2) === 0)
      if (below(3) === 0) cluster.start(joiner++)
      await simulation.runFor(below(1500))
      cluster.start(victim)
      await target.settle(cluster.starts.get(victim)!)
    }
    await target.settle(Promise.all([restoring, reading]))
    expect(seen).toEqual([])
    await target.expectRestored()
  })

  test('is the reported cause for writes that wait in the client', async () => {
    const target = await Target.form(1, 3)
    await target.settle(target.start())
    const client = await target.cluster.connect(2000)
    const batch = KEYS.map(key => ({ type: 'del', key }) as const)
    const codesOf = async (writes: Promise<unknown>[]): Promise<Set<unknown>> =>
      new Set(await target.settle(Promise.all(writes.map(write => write.catch((error: StoreError) => error.code)))))
    const expected = new Set(['STORE_RESTORING'])
    // They wait for an earlier write to the same key, whose deadline passes before, with or after theirs.
    for (const deadlineMs of [undefined, 1000, 2000, 2001, 3000]) {
      const first = client.batch(batch)
      expect(await codesOf([first, client.batch(batch, { deadlineMs })])).toEqual(expected)
      const again = client.batch(batch)
      expect(await codesOf([again, client.put(KEYS[0]!, 'value', { deadlineMs })])).toEqual(expected)
      const put = client.put(KEYS[0]!, 'value')
      expect(await codesOf([put, client.batch(batch, { deadlineMs })])).toEqual(expected)
    }
    // They wait for room in the queue of batches.
    const many = Array.from({ length: 200 }, (_, index) =>
      client.batch(batch.map(({ type, key }) => ({ type, key: `${key} ${index}` })))
    )
    expect(await codesOf(many)).toEqual(expected)

    await target.settle(target.change({ kind: 'restoreAbort', number: 1 }))
    await target.cluster.simulation.runFor(5000)
    const late = [client.batch(batch, { deadlineMs: 1 }), client.batch(batch, { deadlineMs: 1 })]
    expect(await codesOf(late)).toEqual(new Set(['STORE_DEADLINE_EXCEEDED']))
  })

  test('is the reported cause for a transaction that cannot read', async () => {
    const target = await Target.form(1, 3)
    await target.settle(target.start())
    const client = await target.cluster.connect(2000)
    await expect(target.settle(client.transaction(tx => tx.get('key')))).rejects.toMatchObject({
      code: 'STORE_RESTORING'
    })
  })

  test('keeps the cluster closed through a restart of all nodes, and an abort discards its keys', async () => {
    const target = await Target.form(1, 3)
    const { cluster, client } = target
    const epoch = await target.settle(target.start())
    await target.settle(target.write(epoch))
    for (const index of [0, 1, 2]) cluster.crash(index)
    for (const index of [0, 1, 2]) cluster.start(index)
    await cluster.rest()
    await expect(target.settle(client.get('key 1', { deadlineMs: 2000 }))).rejects.toMatchObject({
      code: 'STORE_RESTORING'
    })
    await target.settle(target.change({ kind: 'restoreAbort', number: 1 }))
    const refused = { code: 'STORE_CHANGE_REFUSED' }
    await expect(target.settle(target.write(epoch))).rejects.toMatchObject(refused)
    await expect(target.settle(target.change({ kind: 'restoreFinish', epoch }))).rejects.toMatchObject(refused)
    // A delayed duplicate must not close the cluster again.
    const duplicate = { kind: 'restoreCheck', number: 1, backup: 'backup' } as const
    await expect(target.settle(target.change(duplicate))).rejects.toMatchObject(refused)
    expect(await target.settle(client.keys().all())).toEqual([])
    await cluster.rest()
    await cluster.compareData()
  })

  test("loses no key in a power loss with durability 'os'", async () => {
    const target = await Target.form(1, 3, { durability: 'os' })
    const { cluster } = target
    const epoch = await target.settle(target.start())
    await cluster.rest()
    await target.settle(target.write(epoch))
    for (const index of [0, 1, 2]) cluster.crash(index)
    for (const index of [0, 1, 2]) cluster.start(index)
    await cluster.rest()
    await target.settle(target.change({ kind: 'restoreFinish', epoch }))
    await target.expectRestored()
  })

  test('cannot finish after a forced recovery, and starts over when it is repeated', async () => {
    const target = await Target.form(2, 5)
    const { cluster } = target
    const { simulation, oracle } = cluster
    const epoch = await target.settle(target.start())
    await target.settle(target.write(epoch))
    await cluster.rest()
    const lost = [...cluster.nodes.get(0)!.replicas.values()]
      .find(({ isMember }) => isMember)!
      .group!.members.slice(0, 2)
    for (const [index, { storeId }] of cluster.nodes) if (lost.includes(storeId)) cluster.crash(index)
    await simulation.runFor(20_000)
    const survivors = [...cluster.nodes.values()]
    const { order } = planForce(
      survivors.map(node => node.survey()),
      lost
    )
    const others: StoreId[] = survivors.map(({ storeId }) => storeId)
    for (const { partition } of order.survivors) oracle.givenUp.set(partition, { others })
    await target.settle(survivors[0]!.force(order))
    await expect(target.settle(target.change({ kind: 'restoreFinish', epoch }))).rejects.toThrow(/forced recovery/)
    const again = await target.settle(target.start())
    expect(again).toBeGreaterThan(epoch)
    await target.settle(target.write(again))
    await target.settle(target.change({ kind: 'restoreFinish', epoch: again }))
    await target.expectRestored()
  })
})
