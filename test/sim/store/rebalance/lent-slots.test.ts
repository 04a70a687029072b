/** Restores, forced recoveries, announcements and other planned changes work while slots are lent (rule R4). */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { absentOwners } from '../../../../ring/internal.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import { RestoreControl } from '../../../../store/backup/restore-control.ts'
import { checkOptions, repeatIfExpired } from '../../../../store/backup/work.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { type AgreedState, decodeAgreedState, encodeAgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { ClusterChange } from '../../../../store/protocol/cluster/cluster-change.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const PARTITIONS = 16
const GRACE_MS = 30_000
const KEYS = Array.from({ length: 48 }, (_, index) => `key ${index}`)

class Lending {
  readonly cluster: StoreCluster
  /** The full copies that have started, by partition and receiver. */
  readonly copies = new Set<string>()

  private constructor(cluster: StoreCluster) {
    this.cluster = cluster
    cluster.onSent = (to, partition, message) => {
      if (message.kind === 'chunk' && message.after === null) this.copies.add(`${partition} to ${to}`)
    }
  }

  static async form(options: Omit<StoreClusterOptions, 'partitions'>, keys = KEYS.length): Promise<Lending> {
    const all = { partitions: PARTITIONS, replication: { rereplicateAfterMs: GRACE_MS }, ...options }
    return new Lending(await StoreCluster.filled(all, keys, 'value'))
  }

  get node(): StoreNode {
    return this.cluster.nodes.get(0)!
  }

  get state(): AgreedState {
    return this.node.membership.state
  }

  get absent(): StoreId[] {
    return absentOwners(this.state.ownership!)
  }

  slotsOf(store: StoreId): readonly number[] {
    return this.state.placement!.partitionsOf(store)
  }

  settle<Result>(promise: Promise<Result>): Promise<Result> {
    return this.cluster.simulation.settle(promise)
  }

  configure(change: ClusterChange): Promise<void> {
    return this.settle(this.node.configure(change))
  }

  /** Crashes a node, and waits for its removal. Returns its store, and the slots that it had. */
  async crash(index: number): Promise<{ store: StoreId; slots: readonly number[] }> {
    const store = this.cluster.nodes.get(index)!.storeId
    const slots = this.slotsOf(store)
    this.cluster.crash(index)
    const until = (): boolean => this.state.placement!.departures.has(store)
    const { simulation } = this.cluster
    expect(await simulation.run({ untilMs: simulation.nowMs + 20_000, until, everyMs: 10 })).toBe('condition')
    return { store, slots }
  }

  async start(index: number): Promise<StoreId> {
    const node = this.cluster.start(index)
    await this.settle(this.cluster.starts.get(index)!)
    await this.settle(this.node.membership.confirm())
    return node.storeId
  }

  async expectIntact(keys = KEYS): Promise<void> {
    await this.cluster.rest()
    const client = await this.cluster.connect()
    expect(await this.settle(client.getMany(keys))).toEqual(keys.map(() => 'value'))
    await this.cluster.compareData()
    const bytes = encodeAgreedState(this.state)
    expect(Buffer.compare(encodeAgreedState(decodeAgreedState(bytes)), bytes)).toBe(0)
  }
}

const LAYOUTS = [{ size: 6, zones: 3 }, { size: 5 }]

describe.each(seedsToRun(ifExtended(2, 1)))('while slots are lent (seed %i)', seed => {
  const layout = { seed, ...LAYOUTS[seed % LAYOUTS.length]! }
  const joiner = layout.size

  test('a restore finishes, and the owner gets its slots back with the restored data', async () => {
    const lending = await Lending.form(layout, 0)
    const { store, slots } = await lending.crash(1)
    const internals = (await lending.cluster.connect(120_000))[INTERNALS]()
    const control = new RestoreControl(internals, checkOptions({ deadlineMs: 120_000 }, ['deadlineMs']))
    const restore = async (): Promise<void> => {
      await control.flush((await control.change({ kind: 'restoreCheck', number: 1, backup: 'backup' })).epoch)
      const { epoch } = await control.change({ kind: 'restoreStart', number: 1, base: 2 ** 42, tokenEpoch: 1000 })
      for (const key of KEYS.map(text => Buffer.from(text))) {
        const operations = [{ kind: 'put', key, value: Buffer.from('value') }] as const
        const payload = { kind: 'write', operations, restore: epoch } as const
        await repeatIfExpired(() => internals.runner.perform(payload, partitionOf(key, PARTITIONS), 0, undefined))
      }
      await control.change({ kind: 'restoreFinish', epoch })
    }
    await lending.settle(restore())
    expect(lending.absent).toEqual([store])
    await lending.start(1)
    await lending.expectIntact()
    expect(lending.slotsOf(store)).toEqual(slots)
  })

  test('a forced recovery ends the ownership of the lost stores, and of no other', async () => {
    const lending = await Lending.form({ ...layout, size: 7 })
    const { cluster } = lending
    const dead = await lending.crash(6)
    await cluster.rest()
    const group = [...cluster.nodes.values()].flatMap(({ replicas }) => [...replicas.values()])[0]!.group!.members
    const victims = [...cluster.nodes].filter(([index, { storeId }]) => index > 0 && group.includes(storeId))
    const lost: StoreId[] = []
    for (const [index] of victims.slice(0, 2)) lost.push((await lending.crash(index)).store)
    await cluster.simulation.runFor(2000)
    const nodes = [...cluster.nodes.values()]
    const plan = planForce(
      nodes.map(node => node.survey()),
      lost
    )
    expect(plan.partitions).not.toEqual([])
    const others = nodes.map(({ storeId }) => storeId)
    for (const { partition } of plan.partitions) cluster.oracle.givenUp.set(partition, { others })
    await lending.settle(lending.node.force(plan.order))
    expect(lending.absent).toEqual([dead.store])
    await cluster.rest(GRACE_MS / 2)
    await lending.start(6)
    await lending.expectIntact()
    expect(lending.slotsOf(dead.store)).toEqual(expect.arrayContaining([...dead.slots]))
    expect(lending.state.ownership!.loans).toEqual([])
  })

  test('an announcement holds back a joiner, but not the return of an owner', async () => {
    const lending = await Lending.form(layout)
    const { store, slots } = await lending.crash(1)
    await lending.configure({ kind: 'announce', nodes: layout.size + 2, timeoutMs: 600_000 })
    const waiting = await lending.start(joiner)
    expect([lending.absent, lending.slotsOf(waiting)]).toEqual([[store], []])
    await lending.start(1)
    await lending.cluster.rest()
    expect([lending.slotsOf(store), [...lending.copies]]).toEqual([slots, []])
    await lending.start(joiner + 1)
    await lending.expectIntact()
    expect(lending.slotsOf(waiting)).not.toEqual([])
  })

  test('a joiner that an announcement has held back replaces an absent owner when it ends', async () => {
    const lending = await Lending.form(layout)
    await lending.configure({ kind: 'announce', nodes: layout.size + 2, timeoutMs: 600_000 })
    const waiting = await lending.start(joiner)
    const { slots } = await lending.crash(3)
    await lending.configure({ kind: 'endAnnouncement' })
    await lending.cluster.rest(GRACE_MS / 2)
    expect([lending.absent, lending.slotsOf(waiting), lending.copies.size]).toEqual([[], slots, slots.length])
    await lending.expectIntact()
  })

  test('a substitute can be drained, and the number of replicas can change', async () => {
    const lending = await Lending.form(layout)
    const { store } = await lending.crash(1)
    await lending.settle(lending.cluster.nodes.get(4)!.drain())
    await lending.settle(lending.cluster.nodes.get(4)!.undrain())
    for (const replicas of [4, 2, 3]) {
      await lending.configure({ kind: 'replicas', replicas })
      await lending.cluster.rest()
    }
    expect(lending.absent).toEqual([store])
    await lending.start(1)
    await lending.expectIntact()
  })
})

test.each([2, 3, 5])('with %i replicas, substitutes wait for the grace period, and no longer', async replicas => {
  const lending = await Lending.form({ seed: replicas, size: 6, replicas })
  const { simulation } = lending.cluster
  const { slots } = await lending.crash(1)
  await simulation.runFor(GRACE_MS - 2000)
  expect([...lending.copies]).toEqual([])
  await simulation.runFor(10_000)
  // Of two replicas, one is no majority, so only the partitions that have kept their leader start a copy.
  if (replicas === 2) expect(lending.copies.size).toBeGreaterThan(0)
  else expect(lending.copies.size).toBe(slots.length)
  await lending.start(1)
  await lending.expectIntact()
})
