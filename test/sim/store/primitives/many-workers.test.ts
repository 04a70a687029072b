/** Rule Q7: a job costs the same however many workers are idle, and starts promptly whichever of them fail. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { ShardLink } from '../../../../store/client/queue/shard-link.ts'
import type { Client, Job } from '../../../../store/index.ts'
import { NodeStream } from '../../../../store/server/node/watch/stream.ts'
import { shardOfJob, shardPrefix } from '../../../../store/protocol/queue/queue-records.ts'
import { SimulatedNetwork } from '../../../../store/testing/world/network.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { isBundle } from '../../../../store/protocol/packed-requests.ts'
import { requestsIn } from '../../../unit/store/client/fixture.ts'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

afterEach(() => void vi.restoreAllMocks())

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

interface Task {
  readonly dueAtMs: number
  readonly runMs: number
}

/** Workers with one slot each, on hosts of their own, and a producer. */
class Fleet {
  readonly cluster: StoreCluster
  readonly producer: Client
  readonly hosts: string[] = []
  readonly starts: { readonly worker: number; readonly lateMs: number }[] = []
  readonly traffic = { messages: 0, commands: 0 }

  constructor(cluster: StoreCluster) {
    this.cluster = cluster
    this.producer = cluster.client()
    const { network } = cluster.simulation
    network.send = (...args) => {
      this.traffic.messages++
      if (isBundle(args[2])) this.traffic.commands += requestsIn(args[2]).filter(({ kind }) => kind === 'run').length
      return SimulatedNetwork.prototype.send.apply(network, args)
    }
  }

  static async of(workers: number, { seed = 1, size = 3, partitions = 8 } = {}): Promise<Fleet> {
    const fleet = new Fleet(await StoreCluster.formed({ seed, size, partitions, replicas: Math.min(3, size) }))
    await fleet.cluster.rest()
    await fleet.hire(workers)
    return fleet
  }

  async hire(workers: number): Promise<void> {
    const { cluster, hosts, starts } = this
    const { simulation } = cluster
    for (const _ of range(workers)) {
      const client = cluster.client()
      const worker = hosts.push(cluster.clientHosts.at(-1)!) - 1
      const handler = ({ value }: Job<Task>): Promise<void> | undefined => {
        starts.push({ worker, lateMs: simulation.nowMs - value.dueAtMs })
        return value.runMs > 0
          ? new Promise(resolve => simulation.schedule(value.runMs, undefined, resolve))
          : undefined
      }
      void client.queue<Task>('jobs').work(handler, { leaseMs: 600_000 })
    }
    await simulation.runFor(1500)
  }

  add({ delayMs = 0, runMs = 0, id, inTransaction = false }: AddOptions = {}): Promise<unknown> {
    const task: Task = { dueAtMs: this.cluster.simulation.nowMs + delayMs, runMs }
    const options = { delayMs, ...(id !== undefined && { id }) }
    if (inTransaction) return this.producer.transaction(tx => tx.enqueue('jobs', task, options))
    return this.producer.queue<Task>('jobs').add(task, options)
  }

  /** Runs until this many more jobs have started, and returns their starts. */
  async started(count: number): Promise<Fleet['starts']> {
    const { simulation } = this.cluster
    const until = (): boolean => this.starts.length >= count
    expect(await simulation.run({ untilMs: simulation.nowMs + 60_000, until })).toBe('condition')
    return this.starts.splice(0)
  }

  /** The traffic per job beyond that of an idle cluster, at 20 jobs per second. */
  async cost(options: AddOptions = {}, jobs = 60): Promise<{ messages: number; commands: number }> {
    const { simulation } = this.cluster
    const measure = async (work: () => Promise<unknown>) => {
      const [before, fromMs] = [{ ...this.traffic }, simulation.nowMs]
      await work()
      await simulation.runFor(fromMs + 5000 - simulation.nowMs)
      return { messages: this.traffic.messages - before.messages, commands: this.traffic.commands - before.commands }
    }
    const idle = await measure(async () => {})
    const busy = await measure(async () => {
      for (const _ of range(jobs)) {
        void this.add(options)
        await simulation.runFor(simulation.random.between(0, 3000 / jobs))
      }
      await this.started(jobs)
    })
    return { messages: (busy.messages - idle.messages) / jobs, commands: busy.commands / jobs }
  }
}

interface AddOptions {
  readonly delayMs?: number
  readonly runMs?: number
  readonly id?: string
  readonly inTransaction?: boolean
}

extendedTest(
  'with 200 workers, a job takes at most 4 commands and twice the messages that it takes with 3',
  async () => {
    const kinds: Record<string, AddOptions> = {
      plain: {},
      delayed: { delayMs: 1000 },
      'in a transaction': { inTransaction: true },
      'delayed, in a transaction': { delayMs: 1000, inTransaction: true }
    }
    const fleet = await Fleet.of(3, { size: 5 })
    const few: Record<string, number> = {}
    for (const [kind, options] of Object.entries(kinds)) few[kind] = (await fleet.cost(options)).messages
    await fleet.hire(197)
    const check = async (kind: string): Promise<void> => {
      const { messages, commands } = await fleet.cost(kinds[kind])
      expect(commands, kind).toBeLessThanOrEqual(4)
      expect(messages, kind).toBeLessThanOrEqual(2 * few[kind]!)
    }
    for (const kind of Object.keys(kinds)) await check(kind)

    // The nodes still take most of these workers for idle.
    for (const _ of range(180)) void fleet.add({ runMs: 120_000 })
    await fleet.started(180)
    await check('plain')
  }
)

test('a job that waits for a slot costs no more messages the longer it waits', async () => {
  const fleet = await Fleet.of(20)
  for (const _ of range(20)) void fleet.add({ runMs: 60_000 })
  await fleet.started(20)
  await fleet.cluster.simulation.settle(fleet.add())
  await fleet.cluster.simulation.runFor(1000)
  const wakes = vi.spyOn(NodeStream.prototype, 'wake')
  await fleet.cluster.simulation.runFor(4000)
  expect(wakes).not.toHaveBeenCalled()
})

test('workers that start after the delayed jobs were added do not all claim the first ones', async () => {
  const fleet = await Fleet.of(0)
  await fleet.cluster.simulation.settle(
    Promise.all(range(32).map(id => fleet.add({ id: `${id}`, delayMs: 2000 + 50 * id })))
  )
  await fleet.hire(50)
  fleet.traffic.commands = 0
  const starts = await fleet.started(32)
  expect(fleet.traffic.commands).toBeLessThanOrEqual(2 * 32)
  expect(Math.max(...starts.map(({ lateMs }) => lateMs))).toBeLessThan(200)
})

test('workers that have reported to a shard with a delayed job do not all claim it', async () => {
  const fleet = await Fleet.of(20)
  void fleet.add({ id: '{tenant}late', delayMs: 5000 })
  for (const id of range(20)) void fleet.add({ id: `{tenant}${id}`, runMs: 1500 })
  await fleet.started(20)
  await fleet.cluster.simulation.runFor(2500)
  fleet.traffic.commands = 0
  await fleet.started(1)
  await fleet.cluster.simulation.runFor(500)
  expect(fleet.traffic.commands).toBeLessThanOrEqual(4)
})

describe('the converse', () => {
  test.each(seedsToRun(3))('a job starts within a second while any worker is idle, seed %i', async seed => {
    const fleet = await Fleet.of(40, { seed })
    const { simulation } = fleet.cluster
    const { random } = simulation
    const healthy = new Set(range(40))
    while (healthy.size > 1) {
      const victims = random.shuffle([...healthy]).slice(0, random.pick([1, 3, Math.ceil(healthy.size / 2), 39]))
      const fault = random.pick(['dead', 'paused', 'busy'])
      const count = Math.min(victims.length, healthy.size - 1)
      if (fault === 'busy') {
        for (const _ of range(count)) void fleet.add({ runMs: 300_000 })
        for (const { worker } of await fleet.started(count)) healthy.delete(worker)
      } else
        for (const victim of victims.slice(0, count)) {
          const host = simulation.host(fleet.hosts[victim]!)
          if (fault === 'dead') host.crash({ silent: true })
          else host.pause()
          healthy.delete(victim)
        }
      for (const _ of range(5)) {
        void fleet.add({ delayMs: random.pick([0, 0, 300]), inTransaction: random.chance(0.3) })
        expect((await fleet.started(1))[0]!.lateMs).toBeLessThan(1000)
        // The worker reports the job, and its free slot.
        await simulation.runFor(50)
      }
    }
  })

  test.each([
    { where: 'all shards', tag: '' },
    { where: 'one shard', tag: '{tenant}' }
  ])('a burst in $where spreads over all workers', async ({ tag }) => {
    const fleet = await Fleet.of(60)
    for (const delayMs of [0, 500]) {
      fleet.traffic.commands = 0
      for (const id of range(60)) void fleet.add({ id: `${tag}${delayMs}/${id}`, runMs: 3000, delayMs })
      const starts = await fleet.started(60)
      expect(new Set(starts.map(({ worker }) => worker)).size).toBe(60)
      expect(Math.max(...starts.map(({ lateMs }) => lateMs))).toBeLessThan(1000)
      await fleet.cluster.simulation.runFor(4000)
      expect(fleet.traffic.commands / 60).toBeLessThanOrEqual(4)
    }
  })

  test('a worker with a backlog in one shard gives the others their turn, while the rest are busy', async () => {
    const fleet = await Fleet.of(21)
    const { simulation } = fleet.cluster
    for (const id of range(20)) void fleet.add({ id: `{long}${id}`, runMs: 60_000 })
    await fleet.started(20)
    await simulation.settle(Promise.all(range(100).map(id => fleet.add({ id: `{tenant}${id}`, runMs: 150 }))))
    await simulation.runFor(1000)
    const ids = range(6).map(String)
    for (const id of ids.filter(id => shardOfJob(id) !== shardOfJob('{tenant}'))) {
      await simulation.settle(fleet.add({ id }))
      await simulation.runFor(1000)
      expect(await simulation.settle(fleet.producer.queue('jobs').get(id))).toBeUndefined()
    }
  })

  test('a round that runs just before a timer is due, and commits after it, does not cancel the wake', async () => {
    const fleet = await Fleet.of(1, { size: 1, partitions: 1 })
    const { cluster } = fleet
    void fleet.add({ id: '{tenant}late', delayMs: 300 })
    void fleet.add({ id: '{tenant}first', runMs: 200 })
    await cluster.simulation.runFor(100)
    // The round that ends the first job waits for the disk.
    cluster.simulation.host(addressOf(0)).disk('data').stall(400)
    expect((await fleet.started(2))[1]!.lateMs).toBeLessThan(1000)
  })

  test('workers whose wakes end before they are sent still count as idle', async () => {
    const fleet = await Fleet.of(20, { size: 1 })
    const { simulation } = fleet.cluster
    for (const id of range(300)) {
      void fleet.add({ id: `{t${id % 2}}${id}`, delayMs: id % 3 === 0 ? 3 : 0, runMs: simulation.random.between(0, 4) })
      await simulation.runFor(simulation.random.between(0, 4))
    }
    await fleet.started(300)
    await simulation.runFor(1000)
    for (const id of range(20)) void fleet.add({ id: `{t0}long${id}`, runMs: 100_000 })
    expect(Math.max(...(await fleet.started(20)).map(({ lateMs }) => lateMs))).toBeLessThan(1000)
  })

  test('a leader that starts a new term does not wake workers too early', async () => {
    const fleet = await Fleet.of(10)
    const { cluster } = fleet
    await cluster.simulation.settle(
      Promise.all(range(16).map(id => fleet.add({ id: `${id}`, delayMs: 9000 + 100 * id })))
    )
    await cluster.simulation.runFor(3000)
    cluster.start(3)
    await cluster.rest()
    const rounds = vi.spyOn(ShardLink.prototype, 'nextRound')
    await fleet.started(16)
    expect(rounds.mock.calls.filter(([, , { limit }]) => limit > 0).length).toBeLessThanOrEqual(16)
  })

  test('a new leader keeps the timers of its shards', async () => {
    const fleet = await Fleet.of(20)
    const { cluster } = fleet
    await cluster.simulation.settle(fleet.add({ id: 'x', delayMs: 10_000 }))
    const partition = partitionOf(Buffer.from(shardPrefix('jobs', shardOfJob('x'))), 8)
    cluster.crash([...cluster.nodes].find(([, node]) => node.replicas.get(partition)!.isLeading)![0])
    await cluster.simulation.runFor(9000)
    fleet.traffic.commands = 0
    await fleet.started(1)
    expect(fleet.traffic.commands).toBeLessThanOrEqual(4)
  })
})
