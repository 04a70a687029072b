/**
 * Transactions in simulated clusters: the random scenario (transaction-scenario.ts), and the faults that the
 * scenario leaves out. `npm run soak -- --scenario transactions` runs more seeds.
 */
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../membership/environment/index.ts'
import { isCallBlock } from '../../../../store/server/node/calls/call-block.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { runTransactionScenario } from '../scenarios/transaction-scenario.ts'

const PARTITIONS = 4
/** One key in each partition. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  let number = 0
  while (partitionOf(`key ${number}`, PARTITIONS) !== partition) number++
  return `key ${number}`
})

async function formed(options: Partial<StoreClusterOptions> = {}): Promise<[StoreCluster, Client]> {
  const cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS, ...options })
  await cluster.form()
  const client = await cluster.connect(20_000)
  await cluster.rest()
  return [cluster, client]
}

const writeAll = (client: Client, value: string, keys = KEYS): Promise<void> =>
  client.batch(keys.map(key => ({ type: 'put', key, value })))

/** For a write that is cut short by a fault. */
function ignoreStoreError(error: unknown): void {
  if (!(error instanceof StoreError)) throw error
}

const leaderOf = ({ nodes }: StoreCluster, partition: number): number =>
  [...nodes].find(([, { replicas }]) => replicas.get(partition)?.leader?.serving === true)![0]

const lockCount = ({ nodes }: StoreCluster): number =>
  [...nodes.values()]
    .flatMap(({ replicas }) => [...replicas.values()])
    .reduce((sum, { leader }) => sum + (leader?.locks.held.length ?? 0), 0)

test.each(seedsToRun(ifExtended(6, 1), 3))(
  'every result fits the true state, under all faults: seed %i',
  async seed => {
    const result = await runTransactionScenario(seed, 8000, seed % 2 === 0 ? 'os' : 'sync')
    // The faults of another seed may leave little time for work.
    if (!HAS_USUAL_SEEDS) return
    expect(result.transactions).toBeGreaterThan(0)
    expect(result.snapshotReads).toBeGreaterThan(0)
  }
)

test('a transaction commits although its leaders cannot reach each other', async () => {
  const [cluster, client] = await formed({ size: 5 })
  const home = leaderOf(cluster, 0)
  const other = KEYS.findIndex((_, partition) => leaderOf(cluster, partition) !== home)
  const { epoch } = cluster.nodes.get(home)!.status()
  // Drops only two-phase messages, so that the membership keeps both nodes.
  const { transport } = cluster.simulation.host(cluster.addressOf(home)).environment
  const [send, target] = [transport.send.bind(transport), cluster.addressOf(leaderOf(cluster, other))]
  let dropped = 0
  transport.send = (to, channel, message, stream) => {
    if (to === target && channel === CHANNELS.client && isCallBlock(message)) dropped++
    else send(to, channel, message, stream)
  }
  await cluster.simulation.settle(writeAll(client, 'new', [KEYS[0]!, KEYS[other]!]))
  expect([dropped > 0, cluster.nodes.get(home)!.status().epoch]).toEqual([true, epoch])
})

test.each(seedsToRun(ifExtended(3, 1)))(
  "no transaction is torn when all nodes lose power with durability 'os': seed %i",
  async seed => {
    const [cluster, client] = await formed({ seed, durability: 'os' })
    const { simulation } = cluster
    for (let round = 0; round < 4; round++) {
      await simulation.settle(writeAll(client, `${round} acknowledged`))
      const writing = writeAll(client, `${round} in flight`).catch(ignoreStoreError)
      await simulation.runFor(simulation.random.between(0, 25))
      const indexes = [...cluster.nodes.keys()]
      for (const index of indexes) cluster.crash(index, true)
      cluster.oracle.acceptLoss()
      for (const index of indexes)
        cluster.start(index, { seeds: indexes.filter(other => other !== index).map(other => cluster.addressOf(other)) })
      await simulation.settle(Promise.all([writing, ...cluster.starts.values()]))
      await cluster.rest()
      const values = await simulation.settle(client.transaction(tx => tx.getMany(KEYS)))
      expect(values).toEqual(KEYS.map(() => values[0]))
      expect(values[0]).toMatch(`${round} `)
    }
  }
)

test.each([
  ['home', 0],
  ['participant', 1]
] as const)('X13: a forced recovery of the %s leaves no lock', async (_, lostPart) => {
  const [cluster, client] = await formed({ size: 5, replicas: 1 })
  const { simulation } = cluster
  const partitions = [0, KEYS.findIndex((_, partition) => leaderOf(cluster, partition) !== leaderOf(cluster, 0))]
  const keys = partitions.map(partition => KEYS[partition]!)
  const victim = leaderOf(cluster, partitions[lostPart]!)
  const { storeId } = cluster.nodes.get(victim)!
  // The home is the partition with the most bytes.
  const writing = client
    .batch(keys.map((key, index) => ({ type: 'put', key, value: index === 0 ? 'the larger value' : 'new' })))
    .catch(ignoreStoreError)
  const hasReached = (): boolean =>
    lostPart === 0 ? lockCount(cluster) > 0 : cluster.oracle.keyHistory(0, keys[0]!).length > 0
  await simulation.run({ untilMs: simulation.nowMs + 1000, until: hasReached })
  cluster.crash(victim, true)
  await simulation.settle(writing)
  await simulation.runFor(5000)
  expect(lockCount(cluster)).toBe(lostPart === 0 ? 1 : 0)

  const nodes = [...cluster.nodes.values()]
  const plan = planForce(
    nodes.map(node => node.survey()),
    [storeId]
  )
  for (const { partition } of plan.partitions) cluster.oracle.givenUp.set(partition, { others: [] })
  await simulation.settle(nodes[0]!.force(plan.order))
  await cluster.rest()
  await simulation.runFor(6000)
  expect(lockCount(cluster)).toBe(0)
  expect(await simulation.settle(client.getMany(keys))).toEqual([
    lostPart === 0 ? undefined : 'the larger value',
    undefined
  ])
  expect(
    nodes.flatMap(({ replicas }) => [...replicas.values()]).every(({ leader }) => leader?.quiescent !== false)
  ).toBe(true)
})
