/**
 * Clients that cannot reach some nodes can still use every key. A reachable node relays their requests to the leader,
 * and they find partitions that the minority side of a network partition still serves.
 *
 * The history must be linearizable, and clients must return to direct requests when they can.
 *
 * Mutations caught: clients never request a relay; relaying never ends; stores that left the configuration are not
 * tried.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { checkHistory } from '../../../../store/testing/verify/checker.ts'
import type { HistoryOperation } from '../../../../store/testing/verify/history.ts'
import { seedsToRun } from '../../../effort.ts'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

const KEYS = Array.from({ length: 8 }, (_, index) => `key ${index}`)

/** Runs one client's operations on all keys sequentially, until it is stopped. */
class Worker {
  readonly history: HistoryOperation[] = []
  readonly failures: { readonly key: string; readonly start: number; readonly error: StoreError }[] = []
  /** By key, when an operation last succeeded. */
  readonly succeededAt = new Map<string, number>()
  #stopped = false
  readonly #done: Promise<void>

  constructor(cluster: StoreCluster, client: Client, process: number) {
    this.#done = this.#run(cluster, client, process)
    this.#done.catch((error: unknown) => {
      cluster.simulation.trace('test', `a worker failed: ${String(error)}`)
    })
  }

  async #run({ simulation }: StoreCluster, client: Client, process: number): Promise<void> {
    for (let turn = 1; !this.#stopped; turn++) {
      const key = KEYS[turn % KEYS.length]!
      const start = simulation.nowMs
      const input = process * 1_000_000 + turn
      const isPut = turn % 3 !== 0
      const operation = { process, key, start, ...(isPut ? { kind: 'put' as const, input } : { kind: 'get' as const }) }
      try {
        if (isPut) await client.put(key, String(input))
        const value = isPut ? undefined : await client.get(key)
        this.history.push({
          ...operation,
          ...(value === undefined ? {} : { output: Number(value) }),
          end: simulation.nowMs
        })
        this.succeededAt.set(key, simulation.nowMs)
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        this.failures.push({ key, start, error })
        this.history.push({ ...operation, end: undefined, ...(error.definite ? { definiteFailure: true } : {}) })
      }
      await new Promise<void>(resolve => {
        simulation.clock.setTimer(5, resolve)
      })
    }
  }

  async stop({ simulation }: StoreCluster): Promise<void> {
    this.#stopped = true
    await simulation.settle(this.#done)
  }
}

const leaderOf = (cluster: StoreCluster, partition: number): number =>
  [...cluster.nodes].find(([, node]) => node.replicas.get(partition)?.leader?.serving === true)![0]

const CUTS: readonly (readonly ['both ways' | 'on the way there' | 'on the way back', number])[] = [
  ['both ways', 0.02],
  ['on the way there', 0],
  ['on the way back', 0],
  ['both ways', 0]
]

test.each(CUTS)(
  'a client that is cut off from a leader %s, with losses of %d, uses all its keys',
  async (way, lossProbability) => {
    for (const seed of seedsToRun(1)) {
      const cluster = new StoreCluster({ seed, size: 3, partitions: 8 })
      const { simulation } = cluster
      const { faults } = simulation.network
      await cluster.form()
      const clients = [cluster.client(), cluster.client()]
      await simulation.settle(Promise.all(clients.map(client => client.open())))
      const workers = clients.map((client, index) => new Worker(cluster, client, index))
      await simulation.runFor(1000)
      const victim = addressOf(leaderOf(cluster, 0))
      const cutOff = 'client 1'
      faults.setEverywhere({ lossProbability })
      if (way !== 'on the way back') faults.setLink(cutOff, victim, { blocked: true })
      if (way !== 'on the way there') faults.setLink(victim, cutOff, { blocked: true })
      const cutAt = simulation.nowMs
      await simulation.runFor(10_000)
      const [worker] = workers
      // A lost message delays an operation by a second, and the worker's other operations wait for it.
      const lateMs = lossProbability === 0 ? 1000 : 5000
      for (const key of KEYS)
        expect(worker!.succeededAt.get(key), `seed ${seed}: ${key}`).toBeGreaterThan(simulation.nowMs - lateMs)
      if (lossProbability === 0) expect(worker!.failures).toEqual([])
      // Relaying costs one hop, not a timed-out attempt.
      const during = worker!.history.filter(({ start }) => start > cutAt + 3000)
      // With losses, 16 seeds had 35 to 195.
      expect(during.length, `seed ${seed}: operations while it is cut off`).toBeGreaterThan(
        lossProbability === 0 ? 500 : 20
      )
      faults.heal()
      await simulation.runFor(2000)
      for (const one of workers) await one.stop(cluster)
      expect(checkHistory(workers.flatMap(({ history }) => history)), `seed ${seed}`).toEqual({ ok: true })
      await cluster.rest()
    }
  }
)

test('the cluster counts a relayed write once', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 1 })
  const { simulation } = cluster
  const client = cluster.client()
  await simulation.settle(client.put('key', 'direct'))
  simulation.network.faults.setLink('client 1', addressOf(leaderOf(cluster, 0)), { blocked: true })
  for (let count = 0; count < 5; count++) await simulation.settle(client.put('key', 'relayed'))
  const counts = [...cluster.nodes.values()].map(node => node.status().operations.totals.write.answered)
  expect(counts.sort()).toEqual([0, 0, 6])
})

test('a client that reaches both sides of a network partition uses what the minority side still serves, even if it connected later', async () => {
  for (const seed of seedsToRun(1)) {
    const cluster = await StoreCluster.formed({ seed, size: 5, partitions: 16 })
    const { simulation } = cluster
    const early = await cluster.connect()
    const workers = [new Worker(cluster, early, 0)]
    await simulation.runFor(1000)
    const [smaller, larger] = [
      [0, 1],
      [2, 3, 4]
    ].map(side => side.map(addressOf)) as [string[], string[]]
    simulation.network.faults.partition(smaller, larger)
    await simulation.run({
      untilMs: simulation.nowMs + 30_000,
      until: () => cluster.nodes.get(2)!.status().members === 3,
      everyMs: 100
    })
    expect(cluster.nodes.get(2)!.status().members).toBe(3)
    const late = await cluster.connect()
    workers.push(new Worker(cluster, late, 1))
    await simulation.runFor(15_000)
    // Any three stores have two on one side.
    const served = cluster.nodes.get(0)!.status().partitions
    expect(served.leading, `seed ${seed}: partitions that the smaller side serves`).toBeGreaterThan(0)
    for (const { succeededAt } of workers) {
      for (const key of KEYS)
        expect(succeededAt.get(key), `seed ${seed}: ${key}`).toBeGreaterThan(simulation.nowMs - 3000)
    }
    simulation.network.faults.heal()
    await simulation.runFor(3000)
    for (const one of workers) await one.stop(cluster)
    expect(checkHistory(workers.flatMap(({ history }) => history)), `seed ${seed}`).toEqual({ ok: true })
  }
})
