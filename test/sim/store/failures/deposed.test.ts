/**
 * A leader that is partitioned from its peers, but not from its clients, is deposed without knowing it. It must not
 * serve stale reads (rule S7). One client writes and finds the new leader. Another only reads, and stays with the node
 * that last responded. Their combined history must be linearizable.
 *
 * Mutations caught: reads are not confirmed; reads need no leases from a majority.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { checkHistory } from '../../../../store/testing/verify/checker.ts'
import type { HistoryOperation } from '../../../../store/testing/verify/history.ts'
import { seedsToRun } from '../../../effort.ts'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

const SIZE = 5
const KEY = 'contended'
const PAUSE_MS = 20
/** Longer than a lease, and than it takes to remove a silent member. */
const CUT_OFF_MS = 12_000
/** Neither client waits long for a silent node. */
const DEADLINE_MS = 2500

type Operate = (client: Client, turn: number) => Promise<Partial<HistoryOperation>>

/** Runs one client's operations on the key sequentially, and records the results. */
class Observer {
  readonly history: HistoryOperation[] = []
  #stopped = false
  readonly #done: Promise<void>

  constructor(cluster: StoreCluster, process: number, operate: Operate) {
    this.#done = this.#run(cluster, cluster.client(DEADLINE_MS), process, operate)
  }

  async #run({ simulation }: StoreCluster, client: Client, process: number, operate: Operate): Promise<void> {
    const { clock } = simulation.client('the pauses between operations')
    await client.open()
    for (let turn = 1; !this.#stopped; turn++) {
      const start = simulation.nowMs
      const operation = {
        process,
        key: KEY,
        kind: process === 0 ? ('put' as const) : ('get' as const),
        ...(process === 0 ? { input: turn } : {}),
        start
      }
      try {
        const seen = await operate(client, turn)
        this.history.push({ ...operation, ...seen, end: simulation.nowMs })
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        this.history.push({ ...operation, end: undefined, ...(error.definite ? { definiteFailure: true } : {}) })
      }
      await new Promise<void>(resolve => {
        clock.setTimer(PAUSE_MS, resolve)
      })
    }
  }

  async stop(cluster: StoreCluster): Promise<void> {
    this.#stopped = true
    await cluster.simulation.settle(this.#done)
  }
}

for (const leaseMs of [0, 3000]) {
  test(`a deposed leader that clients reach returns nothing stale: ${leaseMs === 0 ? 'without leases' : `with leases of ${leaseMs} ms`}`, async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await StoreCluster.formed({
        seed,
        size: SIZE,
        partitions: 1,
        replication: { leaseMs, leaseReadsMin: 1, rereplicateAfterMs: 60_000 }
      })
      const { simulation } = cluster
      const writer = new Observer(cluster, 0, async (client, turn) => {
        await client.put(KEY, String(turn))
        return {}
      })
      const reader = new Observer(cluster, 1, async client => {
        const value = await client.get(KEY)
        return value === undefined ? {} : { output: Number(value) }
      })
      await simulation.runFor(2000)
      const leader = [...cluster.nodes].find(([, node]) => node.replicas.get(0)?.leader?.serving === true)![0]
      const others = [...cluster.nodes.keys()].filter(index => index !== leader).map(addressOf)
      const cutAt = simulation.nowMs
      simulation.network.faults.partition([addressOf(leader)], others)
      await simulation.runFor(CUT_OFF_MS)
      simulation.network.faults.heal()
      const healedAt = simulation.nowMs
      await simulation.runFor(3000)
      await writer.stop(cluster)
      await reader.stop(cluster)
      const during = ({ history }: Observer): number =>
        history.filter(({ start, end }) => end !== undefined && start > cutAt && end < healedAt).length
      // Otherwise the test would prove nothing.
      expect(during(writer), `seed ${seed}: writes while it is cut off`).toBeGreaterThan(50)
      expect(during(reader), `seed ${seed}: reads while it is cut off`).toBeGreaterThan(50)
      expect(checkHistory([...writer.history, ...reader.history]), `seed ${seed}`).toEqual({ ok: true })
      await cluster.rest()
    }
  })
}
