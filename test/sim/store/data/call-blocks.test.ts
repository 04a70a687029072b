/** Two-phase calls between simulated nodes: their blocks, also under faults and from strangers. */
import { afterEach, expect, test, vi } from 'vitest'
import { CHANNELS, delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { CallBlockWriter, decodeCallBlock, isCallBlock } from '../../../../store/server/node/calls/call-block.ts'
import type { TwoPhaseMessage } from '../../../../store/protocol/client-messages.ts'
import { clusterNumber } from '../../../../store/protocol/cluster/cluster-number.ts'
import { slotKey } from '../../../../store/protocol/transaction-records.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/records/wire-limits.ts'
import { seedsToRun } from '../../../effort.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import { NEW, UpgradingCluster } from '../scenarios/upgrading.ts'

const PARTITIONS = 8
const ACCOUNTS = Array.from({ length: 24 }, (_, index) => `account ${index}`)

afterEach(() => {
  vi.restoreAllMocks()
})

/** Calls `heard` with each message that a node's current process sends on the client channel. */
function overhear(cluster: StoreCluster, index: number, heard: (message: unknown) => void): void {
  const { transport } = cluster.simulation.host(cluster.addressOf(index)).environment
  const send = transport.send.bind(transport)
  transport.send = (to, channel, message, stream) => {
    if (channel === CHANNELS.client) heard(message)
    send(to, channel, message, stream)
  }
}

/** For each node, the forms in which it sends calls from now on. */
function formsOfCalls(cluster: StoreCluster): Set<string>[] {
  return [...cluster.nodes.keys()].map(index => {
    const forms = new Set<string>()
    overhear(cluster, index, message => {
      if ((message as { kind?: unknown }).kind === 'twoPhase') forms.add('request')
      if (isCallBlock(message) && decodeCallBlock(message).items.some(({ kind }) => kind === 'call')) forms.add('block')
    })
    return forms
  })
}

/** Runs transfers in four workers while `during` runs. Then the accounts must add up, and no lock may be left. */
async function underTransfers(cluster: StoreCluster, during: () => Promise<unknown>): Promise<void> {
  const { simulation } = cluster
  const client = await cluster.connect()
  let [isOver, committed] = [false, 0]
  const workers = Array.from({ length: 4 }, async () => {
    while (!isOver) {
      const first = simulation.random.below(ACCOUNTS.length)
      const keys = [ACCOUNTS[first]!, ACCOUNTS.at(first - 1 - simulation.random.below(ACCOUNTS.length - 1))!]
      try {
        await client.transaction(async tx => {
          const [from = '0', to = '0'] = await tx.getMany(keys)
          await tx.put(keys[0]!, String(Number(from) - 1))
          await tx.put(keys[1]!, String(Number(to) + 1))
        })
        committed++
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
      }
      await delay(simulation.clock, simulation.random.between(0, 100))
    }
  })
  await during()
  isOver = true
  await simulation.settle(Promise.all(workers))
  await cluster.rest()
  const balances = await simulation.settle(client.transaction(tx => tx.getMany(ACCOUNTS)))
  expect(balances.reduce((sum, balance) => sum + Number(balance ?? 0), 0)).toBe(0)
  expect(committed).toBeGreaterThan(10)
  await simulation.runFor(3000)
  const replicas = [...cluster.nodes.values()].flatMap(node => [...node.replicas.values()])
  expect(replicas.filter(({ leader }) => (leader?.locks.held.length ?? 0) > 0)).toEqual([])
}

test('calls travel only in blocks', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW], { partitions: PARTITIONS })
  const forms = formsOfCalls(cluster)
  await underTransfers(cluster, () => cluster.simulation.runFor(500))
  expect(forms).toEqual(forms.map(() => new Set(['block'])))
})

test.each(seedsToRun(2, 1))(
  'accounts add up despite loss, duplicates, reordering and restarts: seed %i',
  async seed => {
    const cluster = await UpgradingCluster.of([NEW, NEW, NEW], { seed, partitions: PARTITIONS })
    const { simulation } = cluster
    const { faults } = simulation.network
    await underTransfers(cluster, async () => {
      faults.setEverywhere({ lossProbability: 0.02, duplicateProbability: 0.1, reorderProbability: 0.1 })
      for (const index of [0, 1, 2]) {
        await simulation.runFor(simulation.random.between(500, 1000))
        cluster.crash(index, simulation.random.chance(0.5))
        cluster.start(index)
        await simulation.settle(cluster.starts.get(index)!)
      }
      faults.setEverywhere({ lossProbability: 0, duplicateProbability: 0, reorderProbability: 0 })
      await simulation.runFor(1000)
    })
  }
)

test('a prepare in a block is checked like a request, and only a member may send it', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW], { partitions: PARTITIONS })
  const { simulation, nodes } = cluster
  const key = slotKey(0)
  const partition = partitionOf(key, PARTITIONS)
  const [own, other] = [true, false].map(isOwn =>
    Buffer.from(ACCOUNTS.find(account => (partitionOf(account, PARTITIONS) === partition) === isOwn)!)
  )
  const [index, leader] = [...nodes].find(([, { replicas }]) => replicas.get(partition)!.isLeading)!
  const responses: string[] = []
  overhear(cluster, index, message => {
    for (const item of isCallBlock(message) ? decodeCallBlock(message).items : [])
      if (item.kind === 'response') responses.push('code' in item.response ? item.response.code : item.response.kind)
  })
  const send = async (host: string, key: Uint8Array, home = (partition + 1) % PARTITIONS, bytes = 0) => {
    const steps = [{ kind: 'put', key, value: Buffer.alloc(bytes) }] as const
    const message: TwoPhaseMessage = { kind: 'prepare', attempt: 'a', home, age: 0, steps }
    const block = new CallBlockWriter(7)
    block.addCall(1, { partition, message })
    const built = block.build(clusterNumber(leader.membership.configuration.clusterId))
    simulation.host(host).environment.transport.send(leader.address, CHANNELS.client, built)
    await simulation.run({ untilMs: simulation.nowMs + 2000, until: () => responses.length > 0 })
    return responses.splice(0)
  }
  const { locks } = leader.replicas.get(partition)!.leader!
  const member = cluster.addressOf((index + 1) % 3)
  await simulation.settle(cluster.client().open())

  expect(await send(cluster.clientHosts[0]!, own!)).toEqual([])
  expect(await send(member, other!)).toEqual(['STORE_INVALID_MESSAGE'])
  expect(await send(member, own!, partition)).toEqual(['STORE_INVALID_MESSAGE'])
  expect(await send(member, own!, PARTITIONS)).toEqual(['STORE_INVALID_MESSAGE'])
  expect(await send(member, own!, undefined, WIRE_LIMITS.transactionBytesMax / 2)).toEqual(['STORE_INVALID_MESSAGE'])
  expect(await send(member, key)).toEqual(['STORE_INVALID_KEY'])
  expect(locks.held.length).toBe(0)
  expect([await send(member, own!), locks.held.length]).toEqual([['done'], 1])
})
