/**
 * The queue of a lock: its order and its cost in log entries, while waiters die, pause, time out or abort, and while
 * nodes fail.
 *
 * Mutations caught: see the mutants of store/server/commands/built-in/lock.ts and store/client/locks/waiter-group.ts.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import type { LockOptions } from '../../../../store/client/locks/coordination.ts'
import type { Lock } from '../../../../store/client/base/lock-types.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { seedsToRun } from '../../../effort.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { extendedTest } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const NAME = 'printer'
const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

interface Contender {
  readonly client: Client
  readonly host: SimulatedHost
}

class World {
  readonly cluster: StoreCluster
  readonly simulation: Simulation
  /** The labels of the calls that got the lock, in order. */
  readonly served: unknown[] = []
  #probe!: Contender
  #last: { readonly lock: Lock; readonly host: SimulatedHost } | undefined

  private constructor(size: number, seed: number) {
    this.cluster = new StoreCluster({ seed, size, replicas: size, partitions: 1 })
    this.simulation = this.cluster.simulation
  }

  static async form(size = 1, seed = 1): Promise<World> {
    const world = new World(size, seed)
    await world.cluster.form()
    await world.cluster.rest()
    world.#probe = await world.contender()
    return world
  }

  async contender(): Promise<Contender> {
    const client = this.cluster.client()
    const host = this.simulation.host(this.cluster.clientHosts.at(-1)!)
    await this.simulation.settle(client.open())
    return { client, host }
  }

  /** The log position of the partition. Each call adds one entry. */
  position(): Promise<number> {
    return this.simulation.settle(this.#probe.client.putEntry('probe', ''))
  }

  /** Takes the lock, and checks that its last holder is dead or knows that it has lost it. */
  async take({ client, host }: Contender, options?: LockOptions): Promise<Lock> {
    const lock = await client.lock(NAME, options)
    const last = this.#last
    if (last?.host.running === true) expect(last.lock.signal.aborted, 'the last holder has stopped').toBe(true)
    expect(lock.token).toBeGreaterThan(last?.lock.token ?? 0)
    this.#last = { lock, host }
    return lock
  }

  hold(options?: LockOptions): Promise<Lock> {
    return this.simulation.settle(this.take(this.#probe, options))
  }

  async turn(contender: Contender, label: unknown, options?: LockOptions): Promise<void> {
    const lock = await this.take(contender, options)
    this.served.push(label)
    await lock.release()
  }

  /** Lines up one call from each of `count` new clients, labelled 0, 1 and so on. */
  async lineUp(
    count: number,
    call = (contender: Contender, index: number) => this.turn(contender, index)
  ): Promise<Contender[]> {
    const contenders: Contender[] = []
    for (const index of range(count)) {
      contenders.push(await this.contender())
      void call(contenders[index]!, index)
      await this.simulation.runFor(20)
    }
    return contenders
  }

  /** @returns the milliseconds and log entries that it took from `action` until `count` calls had been served in all */
  async cost(count: number, action: () => unknown): Promise<{ readonly ms: number; readonly entries: number }> {
    const from = await this.position()
    const since = this.simulation.nowMs
    void action()
    expect(await this.simulation.run({ untilMs: since + 60_000, until: () => this.served.length >= count })).toBe(
      'condition'
    )
    const ms = this.simulation.nowMs - since
    return { ms, entries: (await this.position()) - from - 1 }
  }
}

test('waiters cost nothing while they wait, and are served in order at two more entries each', async () => {
  const world = await World.form()
  const held = await world.hold({ ttlMs: 60_000 })
  await world.lineUp(20)
  const from = await world.position()
  await world.simulation.runFor(12_000)
  // The leader logs the time once a second.
  expect((await world.position()) - from).toBeLessThan(16)
  const { ms, entries } = await world.cost(20, () => held.release())
  expect(world.served).toEqual(range(20))
  expect(entries).toBeLessThanOrEqual(2 * 20 + 2)
  expect(ms).toBeLessThan(500)
})

test('a holder that requests the lock again goes to the back, and a caller that does not wait cannot jump the queue', async () => {
  const world = await World.form()
  const greedy = await world.contender()
  const held = await world.simulation.settle(world.take(greedy))
  await world.lineUp(2)
  const tried = Promise.all([
    held.release(),
    greedy.client.lock(NAME, { waitMs: 0 }).catch((error: StoreError) => error.code)
  ])
  await world.simulation.settle(world.turn(greedy, 'again'))
  expect((await tried)[1]).toBe('STORE_DEADLINE_EXCEEDED')
  expect(world.served).toEqual([0, 1, 'again'])
})

test('waiters that time out, abort or close do not delay the others', async () => {
  const world = await World.form()
  const held = await world.hold()
  const ending = new AbortController()
  const codes = new Set<string>()
  const options = [{ waitMs: 500 }, { signal: ending.signal }, {}, { waitMs: 2 ** 32 }]
  const contenders = await world.lineUp(12, (contender, index) =>
    world.turn(contender, index, options[index % 4]).catch((error: StoreError) => {
      codes.add(`${index % 4} ${error.code}`)
    })
  )
  ending.abort()
  await world.simulation.settle(Promise.all([2, 6, 10].map(index => contenders[index]!.client.close())))
  await world.simulation.runFor(600)
  expect([...codes].sort()).toEqual(['0 STORE_DEADLINE_EXCEEDED', '1 STORE_ABORTED', '2 STORE_CLOSED'])
  expect((await world.cost(3, () => held.release())).ms).toBeLessThan(100)
  expect(world.served).toEqual([3, 7, 11])
})

test('dead waiters are dropped all at once, wherever they are in the queue and however long their TTL is', async () => {
  const world = await World.form()
  const held = await world.hold()
  const contenders = await world.lineUp(24, (contender, index) => world.turn(contender, index, { ttlMs: 3_600_000 }))
  const isAlive = (index: number): boolean => index >= 6 && index % 2 === 0
  for (const [index, { host }] of contenders.entries()) if (!isAlive(index)) host.crash({ silent: index % 3 === 0 })
  const { ms, entries } = await world.cost(9, () => held.release())
  expect(world.served).toEqual(range(24).filter(isAlive))
  expect(ms).toBeLessThan(2500)
  expect(entries).toBeLessThanOrEqual(3 * 9 + 8)
})

test.each(['holder', 'next waiter'])('each handoff costs a few entries when the %s dies every time', async victim => {
  const world = await World.form()
  const held = await world.hold()
  const contenders = await world.lineUp(30, async (contender, index) => {
    const lock = await world.take(contender, { ttlMs: 300 })
    world.served.push(index)
    contenders[victim === 'holder' ? index : index + 1]?.host.crash()
    if (victim !== 'holder') await lock.release()
  })
  await world.cost(3, () => held.release())
  const { entries } = await world.cost(7, () => {})
  expect(world.served).toEqual(range(7).map(index => (victim === 'holder' ? index : 2 * index)))
  expect(entries / 4).toBeLessThanOrEqual(victim === 'holder' ? 3 : 8)
})

test('a paused waiter keeps its place for a second, is then skipped, and is first again when it resumes', async () => {
  const world = await World.form()
  const held = await world.hold()
  const locks: Lock[] = []
  const [brief, long] = await world.lineUp(4, async (contender, index) => {
    locks.push(await world.take(contender))
    world.served.push(index)
  })
  brief!.host.pause()
  world.simulation.schedule(1200, undefined, () => {
    brief!.host.resume()
  })
  await world.cost(1, () => held.release())
  long!.host.pause()
  await world.cost(2, () => locks[0]!.release())
  long!.host.resume()
  await world.simulation.runFor(200)
  await world.cost(3, () => locks[1]!.release())
  await world.cost(4, () => locks[2]!.release())
  expect(world.served).toEqual([0, 2, 1, 3])
})

test.each([0, 30])('callers that wait only %i ms get past dead waiters', async waitMs => {
  const world = await World.form()
  const held = await world.hold()
  for (const { host } of await world.lineUp(3)) host.crash()
  const contender = await world.contender()
  const { ms } = await world.cost(1, async () => {
    await held.release()
    while (world.served.length === 0) {
      await world.turn(contender, 'impatient', { waitMs }).catch((error: StoreError) => {
        expect(error.definite).toBe(true)
      })
      await new Promise<void>(resolve => {
        contender.host.environment.clock.setTimer(50, resolve)
      })
    }
  })
  expect(ms).toBeLessThan(2500)
})

test('a call that ended without leaving the queue does not block the other calls of its client', async () => {
  const world = await World.form()
  const held = await world.hold({ ttlMs: 60_000 })
  const contender = await world.contender()
  const ending = new AbortController()
  const ended = expect(world.turn(contender, 'ended', { signal: ending.signal })).rejects.toMatchObject({
    code: 'STORE_ABORTED'
  })
  // Calls that start together may join the queue in either order.
  await world.simulation.runFor(100)
  void world.turn(contender, 'waiting')
  await world.simulation.runFor(100)
  const { faults } = world.simulation.network
  faults.partition([contender.host.name], [world.cluster.addressOf(0)])
  contender.host.breakLinks()
  ending.abort()
  await world.simulation.runFor(11_000)
  await ended
  faults.heal()
  await world.simulation.runFor(3000)
  const { ms } = await world.cost(1, () => held.release())
  expect(ms, 'the ended call was still in the queue').toBeGreaterThan(1000)
  expect(ms).toBeLessThan(2500)
})

test('waiters keep waiting, and their order, through an outage that is longer than the deadline of a request', async () => {
  const world = await World.form()
  const { cluster, simulation } = world
  const held = await world.hold({ ttlMs: 2000 })
  await world.lineUp(3)
  const late = await world.contender()
  cluster.crash(0)
  const waits = [world.turn(late, 'late'), world.turn(late, 'late', { waitMs: 60_000 }), late.client.elect('boss')]
  const limited = expect(world.turn(late, 'limited', { waitMs: 15_000 })).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED'
  })
  await simulation.runFor(25_000)
  await limited
  expect(held.signal.aborted).toBe(true)
  cluster.start(0, { seeds: [] })
  await simulation.settle(Promise.all(waits))
  expect(world.served).toEqual([0, 1, 2, 'late', 'late'])
})

extendedTest.each(seedsToRun(2))(
  'seed %i: under faults one caller holds the lock at a time, and afterwards all are served',
  async seed => {
    const world = await World.form(3, seed)
    const { cluster, simulation } = world
    const random = simulation.random.fork('locks')
    const { faults } = simulation.network
    let isStopped = false
    const working = new Map<object, SimulatedHost>()
    const failures: unknown[] = []
    const work = async (contender: Contender): Promise<void> => {
      const { clock } = contender.host.environment
      const sleep = (ms: number): Promise<void> =>
        new Promise(resolve => {
          clock.setTimer(ms, resolve)
        })
      const worker = {}
      working.set(worker, contender.host)
      while (!isStopped) {
        const ending = new AbortController()
        const cancel = random.chance(0.15)
          ? clock.setTimer(random.between(0, 300), () => {
              ending.abort()
            })
          : undefined
        const waitMs = random.chance(0.2) ? random.below(3) * 200 : undefined
        let isHeld = false
        try {
          const lock = await world.take(contender, { ttlMs: random.pick([300, 1500]), waitMs, signal: ending.signal })
          isHeld = true
          world.served.push(worker)
          await sleep(400 * random.next() ** 4)
          await lock.release()
        } catch (error) {
          if (!(error instanceof StoreError) || !(isHeld || ending.signal.aborted || waitMs !== undefined))
            failures.push(error)
        }
        cancel?.()
        await sleep(random.between(0, 100))
      }
      working.delete(worker)
    }
    const contenders: Contender[] = []
    while (contenders.length < 8) contenders.push(await world.contender())
    for (const contender of [...contenders, ...contenders]) void work(contender)

    for (let round = 0; round < 10; round++) {
      const { host } = random.pick(contenders.filter(({ host }) => host.running))
      const [choice, node] = [random.below(6), random.below(3)]
      if (choice === 0 && round % 2 === 0) host.crash({ silent: random.chance(0.5) })
      else if (choice === 1) host.pause()
      else if (choice === 2)
        faults.partition(
          [host.name],
          range(3).map(index => cluster.addressOf(index))
        )
      else if (choice === 3) cluster.crash(node, random.chance(0.5))
      else faults.setEverywhere({ duplicateProbability: 0.05, reorderProbability: 0.1, resetProbability: 0.01 })
      await simulation.runFor(random.between(100, 2500))
      faults.heal()
      faults.setEverywhere({ duplicateProbability: 0, reorderProbability: 0, resetProbability: 0 })
      if (host.paused) host.resume()
      if (choice !== 3) continue
      cluster.start(node, { seeds: range(3).map(index => cluster.addressOf(index)) })
      await simulation.settle(cluster.starts.get(node)!)
    }
    isStopped = true
    const isDone = (): boolean => [...working.values()].every(host => !host.running)
    expect(await simulation.run({ untilMs: simulation.nowMs + 30_000, until: isDone })).toBe('condition')
    expect(failures).toEqual([])
    expect(world.served.length).toBeGreaterThan(10)
  }
)
