/** Services on nodes, in simulated clusters. The store saves their states, but ownership does not depend on it. */
import { describe, expect, test } from 'vitest'
import { encodeMessage } from '../../../membership/transport/framing/message-codec.ts'
import { partitionOf, type PartitionIndex } from '../../../ring/index.ts'
import type { Client } from '../../../store/client/client.ts'
import { RECORDS } from '../../../store/client/calls/call.ts'
import { createService } from '../../../store/service/create-service.ts'
import type { ServiceOptions } from '../../../store/service/options.ts'
import type { Simulation } from '../../../store/testing/world/simulation.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { addToAll, type Count, type Counter, counting, logOf, lossesIn } from './hosts.ts'
import { runServiceScenario } from './scenario.ts'
import { StoreCluster } from '../store/harness/cluster.ts'
import { LEVELS, levelTags } from '../../../store/protocol/cluster/levels.ts'

// member-service.test.ts and ownership.test.ts run the same protocol with many more seeds, without the cost of a store.
test.each(seedsToRun(ifExtended(8, 1)))(
  'nodes hang, crash, join and are cut off: seed %i',
  async seed => {
    const result = await runServiceScenario(seed, 12_000)
    expect(result.acts).toBeGreaterThan(1000)
    expect(result.acknowledged).toBeGreaterThan(50)
  },
  600_000
)

const PARTITIONS = 8
const PREFIX = '{coterie.service.counts}'

class Nodes {
  readonly cluster: StoreCluster
  readonly simulation: Simulation
  client!: Client
  log: string[] = []

  private constructor(seed: number, size: number) {
    this.cluster = new StoreCluster({ seed, size, partitions: 4 })
    this.simulation = this.cluster.simulation
  }

  static async form(seed: number, size = 3): Promise<Nodes> {
    const nodes = new Nodes(seed, size)
    const { cluster, simulation } = nodes
    await cluster.form()
    nodes.client = await cluster.connect()
    nodes.log = logOf(
      simulation,
      [...cluster.nodes.keys()].map(index => cluster.addressOf(index))
    )
    return nodes
  }

  async open(index: number, options: Partial<ServiceOptions<Count, number, number>> = {}): Promise<Counter> {
    return await createService(this.cluster.nodes.get(index)!, {
      ...counting(PARTITIONS),
      client: this.client,
      ...options
    })
  }

  async openAll(): Promise<Counter[]> {
    return await this.simulation.settle(Promise.all([...this.cluster.nodes.keys()].map(index => this.open(index))))
  }

  async add(service: Counter | Promise<Counter>, add: number): Promise<number[]> {
    return await addToAll(this.simulation, await this.simulation.settle(Promise.resolve(service)), PARTITIONS, add)
  }
}

describe('the store keeps the states', () => {
  test('while no process runs the service, and across a graceful restart of all nodes', async () => {
    const nodes = await Nodes.form(1)
    const { cluster, simulation } = nodes
    const services = await nodes.openAll()
    await nodes.add(services[0]!, 1)
    await simulation.settle(Promise.all(services.map(service => service.close())))
    await expect(simulation.settle(nodes.open(0, { partitions: 4 }))).rejects.toThrow(
      "'counts' has 8 partitions, not 4, and states are saved"
    )
    expect(await nodes.add((await nodes.openAll())[1]!, 1)).toEqual([2])
    await simulation.settle(Promise.all([...cluster.nodes.values()].map(node => node.close())))
    expect(lossesIn(nodes.log)).toEqual([])
    for (const index of [0, 1, 2]) cluster.crash(index)
    for (const index of [0, 1, 2]) cluster.start(index)
    await simulation.settle(Promise.all(cluster.starts.values()))
    expect(await nodes.add(nodes.open(2), 0)).toEqual([2])
  })

  test('only for the next owner, so that a crash does not bring back a stale state', async () => {
    const nodes = await Nodes.form(2)
    const { cluster, simulation } = nodes
    const first = await simulation.settle(nodes.open(0))
    await nodes.add(first, 1)
    await simulation.settle(first.close())
    expect(await nodes.add(nodes.open(1), 1)).toEqual([2])
    cluster.crash(1)
    await simulation.run({
      untilMs: simulation.nowMs + 30_000,
      until: () => cluster.nodes.get(2)!.status().members === 2,
      everyMs: 100
    })
    expect(await nodes.add(nodes.open(2), 0)).toEqual([0])
    expect(lossesIn(nodes.log)).not.toEqual([])
  })

  test('of the only process of a service, which was removed while it hung', async () => {
    const nodes = await Nodes.form(3)
    const { cluster, simulation } = nodes
    const service = await simulation.settle(nodes.open(2))
    await nodes.add(service, 1)
    const { membership } = cluster.nodes.get(2)!
    const { id } = membership.self
    const host = simulation.host(cluster.addressOf(2))
    host.pause()
    await simulation.run({
      untilMs: simulation.nowMs + 30_000,
      until: () => cluster.nodes.get(0)!.status().members === 2,
      everyMs: 100
    })
    host.resume()
    expect(await nodes.add(service, 0)).toEqual([1])
    expect(membership.self.id).not.toBe(id)
  })

  test('that an earlier release saved, and issues higher tokens than that release', async () => {
    const nodes = await Nodes.form(4)
    const { client, simulation } = nodes
    const versions = await simulation.settle(
      client.batchEntries(
        [
          { type: 'put', key: `${PREFIX}partitions`, value: String(PARTITIONS) },
          {
            type: 'put',
            key: `${PREFIX}owner/0`,
            value: JSON.stringify({ kind: 'free', from: 'old', next: null, state: true })
          },
          {
            type: 'put',
            key: `${PREFIX}state/0`,
            value: Buffer.from(encodeMessage({ count: 7 })) as never,
            valueEncoding: 'buffer'
          },
          {
            type: 'put',
            key: `${PREFIX}owner/1`,
            value: JSON.stringify({ kind: 'owned', owner: 'old', session: '1-a', leaseMs: 2000, over: 0 })
          },
          { type: 'put', key: `${PREFIX}owner/2`, value: 'no JSON' }
        ],
        RECORDS as object
      )
    )
    const tokens: number[] = []
    const acquire: ServiceOptions<Count>['acquire'] = (partition, acquisition) => {
      tokens.push(acquisition.token)
      return counting(PARTITIONS).acquire(partition, acquisition)
    }
    expect(await nodes.add(nodes.open(0, { acquire }), 0)).toEqual([0, 7])
    // Each forced recovery added 2^32 to the versions.
    expect(Math.min(...tokens)).toBeGreaterThan(versions[0]! + 1000 * 2 ** 32)
  })

  test('or else close() rejects, and the service keeps them', async () => {
    const nodes = await Nodes.form(5)
    const { cluster, simulation } = nodes
    const service = await simulation.settle(nodes.open(0, { leaseMs: 500 }))
    await nodes.add(service, 1)
    simulation.network.faults.partition(
      cluster.clientHosts,
      [0, 1, 2].map(index => cluster.addressOf(index))
    )
    await expect(simulation.settle(service.close(), 5000)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
    expect(await nodes.add(service, 1)).toEqual([2])
    simulation.network.faults.heal()
    await simulation.runFor(15_000)
    await simulation.settle(service.close())
    expect([await nodes.add(nodes.open(1), 0), lossesIn(nodes.log)]).toEqual([[2], []])
  })
})

describe('a service on nodes', () => {
  test('keeps running when the partition with its records is lost, and fails over as soon as the nodes are removed', async () => {
    // The victims must not be two of the three granters, or the third could not renew its own lease (rule T3).
    const nodes = await Nodes.form(7, 7)
    const { cluster, simulation } = nodes
    const services = await nodes.openAll()
    await nodes.add(services[0]!, 1)
    const slots = cluster.nodes.get(0)!.membership.state.placement!.seats(partitionOf(PREFIX, 4) as PartitionIndex)
    const victims = [...cluster.nodes]
      .flatMap(([index, { storeId }]) => (slots.includes(storeId) ? [index] : []))
      .slice(0, 2)
    for (const index of victims) cluster.crash(index)
    const isCut = (): boolean => [...cluster.nodes.values()].every(node => node.status().members === 5)
    await simulation.run({ untilMs: simulation.nowMs + 10_000, until: isCut, everyMs: 5 })
    const cutMs = simulation.nowMs
    expect(await nodes.add(services.find((_, index) => !victims.includes(index))!, 0)).toEqual([0, 1])
    expect(simulation.nowMs - cutMs).toBeLessThan(2200)
    expect(nodes.log.filter(line => line.includes('interrupted'))).toEqual([])
  })

  test('supports different leases and short deadlines, and hands over when a node closes or leaves', async () => {
    const nodes = await Nodes.form(7, 5)
    const { cluster, simulation } = nodes
    const leases = [500, 2000, 6000]
    const [first] = await simulation.settle(
      Promise.all(leases.map((leaseMs, index) => nodes.open(index, { leaseMs, deadlineMs: 20 })))
    )
    await nodes.add(first!, 1)
    await expect(simulation.settle(nodes.open(3, { partitions: 4 }))).rejects.toThrow(
      "'counts' has 8 partitions, not 4"
    )
    await expect(nodes.open(3, { client: undefined })).rejects.toThrow('client is required')
    await simulation.settle(cluster.nodes.get(2)!.leave())
    await simulation.settle(cluster.nodes.get(1)!.close())
    expect(await nodes.add(first!, 0)).toEqual([1])
    expect(lossesIn(nodes.log)).toEqual([])
  })

  test('hands over when its node leaves without a drain', async () => {
    const nodes = await Nodes.form(10, 4)
    const { cluster, simulation } = nodes
    const release: ServiceOptions<Count>['release'] = (_partition, { held }) =>
      new Promise(resolve => {
        simulation.clock.setTimer(300, () => {
          resolve(held)
        })
      })
    const [service] = await simulation.settle(Promise.all([nodes.open(0), nodes.open(3, { release })]))
    await nodes.add(service, 1)
    await simulation.settle(cluster.nodes.get(3)!.leave({ drain: false }))
    expect([await nodes.add(service, 0), lossesIn(nodes.log)]).toEqual([[1], []])
  })

  test('does not interfere with the tags of its node', async () => {
    const nodes = await Nodes.form(8)
    const { cluster, simulation } = nodes
    const node = cluster.nodes.get(0)!
    const own = Object.fromEntries(
      Array.from({ length: 64 }, (_, index) => [index === 0 ? 'service.counts' : `tag ${index}`, 'mine'])
    )
    const [service] = await simulation.settle(Promise.all([nodes.open(0), node.update({ tags: own })]))
    expect(node.membership.self.metadata.tags).toMatchObject(own)
    await nodes.add(service, 1)
    const announced = new Set<boolean>()
    node.on('view-change', () => announced.add('coterie.service.counts' in node.membership.self.metadata.tags))
    await simulation.settle(node.update({ tags: { rack: '7' } }))
    await simulation.settle(node.update({ tags: { ...node.membership.self.metadata.tags, row: '2' } }))
    expect(announced).toEqual(new Set([true]))
    await simulation.settle(service.close())
    expect(node.membership.self.metadata.tags).toEqual({ rack: '7', row: '2', ...levelTags(LEVELS, LEVELS.max) })
  })

  test('does not run on a node that closes while it starts', async () => {
    const nodes = await Nodes.form(9)
    const { cluster, simulation } = nodes
    const acquired: number[] = []
    const options = { acquire: (partition: number) => ({ count: acquired.push(partition) }) }
    const late = nodes.open(1, options)
    const closed = cluster.nodes.get(1)!.close()
    await expect(simulation.settle(late)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
    await simulation.settle(closed)
    await expect(nodes.open(1, options)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
    await simulation.runFor(3000)
    expect(acquired).toEqual([])
    const connecting = Object.assign(cluster.nodes.get(2)!, {
      connect: ({ signal }: { readonly signal: AbortSignal }) =>
        new Promise<Client>((_resolve, reject) => {
          signal.addEventListener('abort', () => {
            reject(signal.reason as Error)
          })
        })
    })
    const unconnected = createService(connecting, { name: 'late', acquire: () => {} })
    void connecting.close()
    await expect(simulation.settle(unconnected)).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  })
})
