/** The list-append workload of `coterie verify` tells transactions from plain gets and puts. */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { checkListAppend } from '../../../../store/testing/verify/list-append.ts'
import { ListAppendWorkload, type ListDatabase } from '../../../../store/testing/verify/list-append-workload.ts'
import { StoreCluster } from '../harness/cluster.ts'

const WORKERS = 6
const TRANSACTIONS = 80

async function anomalyWith(wrap: (client: Client) => ListDatabase): Promise<string | undefined> {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 4 })
  const { simulation } = cluster
  const client = await cluster.connect()
  const workload = new ListAppendWorkload({ clock: simulation.clock, random: simulation.random.fork('lists') }, 'list')
  const isDone = (): boolean => workload.history.length >= TRANSACTIONS
  await simulation.settle(Promise.all(Array.from({ length: WORKERS }, () => workload.run(wrap(client), isDone))))
  expect(await simulation.settle(workload.readAll(client))).toBe(true)
  expect(workload.committed).toBeGreaterThan(TRANSACTIONS / 4)
  return checkListAppend(workload.history)?.kind
}

test('transactions show no anomaly', async () => {
  expect(await anomalyWith(client => client)).toBeUndefined()
})

test('the same calls without atomicity show an anomaly', async () => {
  const withoutAtomicity = (client: Client): unknown => ({
    get: client.get.bind(client),
    transaction: (body: (tx: Client) => unknown) => body(client)
  })
  expect(await anomalyWith(client => withoutAtomicity(client) as ListDatabase)).toBeDefined()
})
