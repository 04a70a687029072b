/** A steady leader gets no ticks for its writes (rule S17). Whatever else needs a tick must still happen on time. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { PartitionHost } from '../../../../store/server/partitions/host.ts'
import { TickSchedule } from '../../../../store/server/partitions/tick-schedule.ts'
import { PeerChannel } from '../../../../store/server/peers/channel.ts'
import { LOCK_WAIT_MS_MAX } from '../../../../store/server/replication/leader/guards/locks.ts'
import { EffectQueue } from '../../../../store/server/replication/protocol/effects.ts'
import { Replica } from '../../../../store/server/replication/replica.ts'
import type { ReplicaInput } from '../../../../store/server/replication/state/inputs.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 4
const TICK_MS = 100
const RETRY_MS = 300
/** Allows for a round trip, the disk, and the drift of clocks. */
const SLACK_MS = 50
const KEY = 'key'
const PARTITION = partitionOf(KEY, PARTITIONS)

afterEach(() => {
  vi.restoreAllMocks()
})

class Steady {
  readonly cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS, driftPercent: 0 })
  readonly simulation = this.cluster.simulation
  client!: Client
  /** The pause between writes. A tick that finds a run in flight wakes the leader, which is rare with long pauses. */
  pauseMs = 37

  static async start(): Promise<Steady> {
    const steady = new Steady()
    const { cluster } = steady
    await cluster.form()
    await cluster.rest()
    steady.client = await cluster.connect(60_000)
    await steady.writeUntil(1000)
    expect(steady.leader.awaitsOnlyAcks).toBe(true)
    return steady
  }

  get leader(): Replica {
    return [...this.cluster.nodes.values()]
      .map(node => node.replicas.get(PARTITION)!)
      .find(replica => replica.isLeading)!
  }

  /** Writes again and again, for up to `limitMs`. Returns the time until `isDone`. */
  async writeUntil(limitMs: number, isDone = (): boolean => false, keys = [KEY]): Promise<number> {
    const { simulation } = this
    const start = simulation.nowMs
    while (!isDone() && simulation.nowMs < start + limitMs) {
      await simulation.settle(Promise.all(keys.map(key => this.client.put(key, 'value'))))
      await simulation.run({ untilMs: simulation.nowMs + this.pauseMs, until: isDone })
    }
    return simulation.nowMs - start
  }
}

test('a write costs its leader two inputs and its followers none, apart from a few ticks', async () => {
  const steady = await Steady.start()
  const apply = vi.spyOn(Replica.prototype, 'apply')
  const touch = vi.spyOn(TickSchedule.prototype, 'touch')
  await steady.writeUntil(10_000)
  const count = (kind: ReplicaInput['kind']): number =>
    apply.mock.calls.filter(
      ([, input], index) =>
        input.kind === kind && (apply.mock.contexts[index] as Replica).state.view!.partition === PARTITION
    ).length
  const writes = count('write')
  expect(writes).toBeGreaterThan(200)
  expect([count('flush'), count('advance'), count('message')]).toEqual([0, writes, 0])
  expect(count('tick'), 'of 100 ticks, for three replicas').toBeLessThan(50)
  expect(touch.mock.calls.length, 'few inputs make a replica active').toBeLessThan(writes / 2)
})

describe.each(['block', 'ack'])('a lost %s is repaired at the first tick after the retry delay', kind => {
  test.each([0, 5130, 5470, 5810])('%i ms after the previous write', async pauseMs => {
    const { simulation, client } = await Steady.start()
    await simulation.runFor(pauseMs)
    const { sendBlock } = PeerChannel.prototype
    vi.spyOn(PeerChannel.prototype, 'sendBlock').mockImplementation(function (this: PeerChannel, to, message) {
      if (message.kind !== kind) sendBlock.call(this, to, message)
    })
    const start = simulation.nowMs
    await simulation.settle(client.put(KEY, 'new'))
    expect(simulation.nowMs - start).toBeGreaterThanOrEqual(RETRY_MS)
    expect(simulation.nowMs - start).toBeLessThan(RETRY_MS + TICK_MS + SLACK_MS)
  })
})

test.each([
  [300, 'stop'],
  [650, 'stop'],
  [300, 'continue'],
  [2500, 'continue']
])('a value with a TTL of %i ms is removed on time if writes %s', async (ttlMs, writes) => {
  const steady = await Steady.start()
  const { cluster, simulation, client } = steady
  let isRemoved = false
  cluster.onMessage = (_, message) => {
    if (message.kind === 'append')
      isRemoved ||= message.entries.some(({ body }) => body.kind === 'write' && body.swept !== undefined)
  }
  const start = simulation.nowMs
  await simulation.settle(client.put(`{${KEY}}brief`, 'value', { ttlMs }))
  if (writes === 'continue') await steady.writeUntil(10_000, () => isRemoved)
  else await simulation.run({ untilMs: start + 10_000, until: () => isRemoved })
  expect(simulation.nowMs - start).toBeGreaterThanOrEqual(ttlMs)
  expect(simulation.nowMs - start).toBeLessThan(ttlMs + 2 * TICK_MS + SLACK_MS)
})

describe('while other writes continue', () => {
  const BOTH = [KEY, ['a', 'b', 'c', 'd'].find(key => partitionOf(key, PARTITIONS) !== PARTITION)!]
  const writeBoth = (client: Client): Promise<void> =>
    client.transaction(async tx => {
      for (const key of BOTH) await tx.put(key, 'both')
    })

  /** Runs a transaction whose participant never learns the outcome. Returns the key that it keeps locked. */
  async function lockOn(steady: Steady, onInput: (input: ReplicaInput) => void = () => {}): Promise<string> {
    const { simulation, client } = steady
    let locked: string | undefined
    steady.pauseMs = 470
    const { apply } = PartitionHost.prototype
    vi.spyOn(PartitionHost.prototype, 'apply').mockImplementation(function (this: PartitionHost, partition, input) {
      onInput(input)
      if (input.kind === 'twoPhase' && input.message.kind === 'finish') locked = BOTH[partition === PARTITION ? 0 : 1]
      else apply.call(this, partition, input)
    })
    writeBoth(client).catch(() => {})
    await simulation.run({ untilMs: simulation.nowMs + 1000, until: () => locked !== undefined })
    return locked!
  }

  /** Another key of the same partition, with another tag. */
  const besides = (key: string): string =>
    [...'stuvwxyz'].find(other => partitionOf(other, PARTITIONS) === partitionOf(key, PARTITIONS))!

  test('a participant asks about its lock every second', async () => {
    const steady = await Steady.start()
    let questions = 0
    const locked = await lockOn(steady, input => {
      if (input.kind === 'twoPhase' && input.message.kind === 'resolve') questions++
    })
    for (let round = 1; round <= 4; round++) {
      const waitedMs = await steady.writeUntil(10_000, () => questions === round, [besides(locked)])
      expect(waitedMs).toBeLessThan(1000 + TICK_MS + SLACK_MS)
    }
  })

  test.each([200, 500, 800])('it asks on time although its alarm was set by a transaction %i ms before', async ms => {
    const steady = await Steady.start()
    await steady.simulation.settle(writeBoth(steady.client))
    await steady.writeUntil(ms, undefined, BOTH)
    let hasAsked = false
    const locked = await lockOn(steady, input => {
      hasAsked ||= input.kind === 'twoPhase' && input.message.kind === 'resolve'
    })
    expect(await steady.writeUntil(10_000, () => hasAsked, [besides(locked)])).toBeLessThan(1000 + SLACK_MS)
  })

  test('a request that waits for a lock times out on time', async () => {
    const steady = await Steady.start()
    const locked = await lockOn(steady)
    let isRefused = false
    const { respond } = EffectQueue.prototype
    vi.spyOn(EffectQueue.prototype, 'respond').mockImplementation(function (this: EffectQueue, ticket, response) {
      isRefused ||= response.kind === 'error' && response.message.startsWith('a key is locked')
      respond.call(this, ticket, response)
    })
    steady.client.put(locked, 'waits').catch(() => {})
    const waitedMs = await steady.writeUntil(10_000, () => isRefused, [besides(locked)])
    expect(waitedMs).toBeGreaterThanOrEqual(LOCK_WAIT_MS_MAX)
    expect(waitedMs).toBeLessThan(LOCK_WAIT_MS_MAX + TICK_MS + SLACK_MS)
  })

  test('leadership moves to a restarted node, and replicas move to a new node', async () => {
    const steady = await Steady.start()
    const { cluster, simulation } = steady
    const keys = Array.from({ length: 4 * PARTITIONS }, (_, index) => `key ${index}`)
    const leads = (index: number) => (): boolean =>
      [...cluster.nodes.get(index)!.replicas.values()].some(({ leader }) => leader?.serving === true)
    await simulation.settle(cluster.nodes.get(0)!.close())
    cluster.crash(0)
    await steady.writeUntil(1000, undefined, keys)
    for (const index of [0, 3]) {
      cluster.start(index)
      expect(await steady.writeUntil(20_000, leads(index), keys)).toBeLessThan(10_000)
    }
    await cluster.rest()
    await cluster.compareData()
  })
})
