/**
 * Overload does not feed itself. Slow disks make the nodes' queues several timeouts long, and the tests compare the
 * requests that a client sends and the work that nodes do with the operations that were issued.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { Client } from '../../../../store/client/client.ts'
import { BUILT_IN } from '../../../../store/protocol/records/built-in-inputs.ts'
import { requestsIn } from '../../../unit/store/client/fixture.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 4

/** Three nodes, and a client whose requests are counted. All keys have the tag `{bank}`. */
class Load {
  readonly cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS })
  readonly simulation = this.cluster.simulation
  readonly partition = partitionOf('bank', PARTITIONS)
  /** The requests sent since the disks became slow, by kind. */
  sent: Record<string, number> = {}
  client!: Client

  static async start(): Promise<Load> {
    const load = new Load()
    await load.cluster.form()
    await load.cluster.rest()
    load.client = await load.connect('loaded client')
    return load
  }

  async connect(host: string): Promise<Client> {
    const environment = this.simulation.client(host)
    const { transport } = environment
    const send = transport.send.bind(transport)
    transport.send = (to, channel, message, stream) => {
      for (const request of requestsIn(message)) {
        const kind = request.kind === 'read' && request.keys.length === 0 ? 'probe' : request.kind
        this.sent[kind] = (this.sent[kind] ?? 0) + 1
      }
      send(to, channel, message, stream)
    }
    const { clock, random, log } = environment
    const client = new Client({ transport, clock, random, log }, { seeds: [this.cluster.addressOf(0)] })
    await this.simulation.settle(client.put('{bank}key', 'value'))
    return client
  }

  /** Makes every disk read take about this long, and every fsync ten times as long. */
  slowDown(readMs: number): void {
    for (const { address } of this.cluster.nodes.values())
      this.simulation.host(address).disk('data').slowness = readMs / 0.05
    this.sent = {}
  }

  get leader(): string {
    return [...this.cluster.nodes.values()].find(node => node.replicas.get(this.partition)!.isLeading)!.address
  }

  /** The number of entries in the partition's log. */
  get logged(): number {
    return this.cluster.nodes.get(0)!.replicas.get(this.partition)!.data!.log.last
  }

  async timeMs(work: Promise<unknown>): Promise<number> {
    const startMs = this.simulation.nowMs
    await this.simulation.settle(work)
    return this.simulation.nowMs - startMs
  }
}

interface Options {
  readonly signal?: AbortSignal
  readonly deadlineMs?: number
}
type Operation = (client: Client, index: number, options: Options) => Promise<unknown>

const keysOf = (index: number): string[] => Array.from({ length: 16 }, (_, key) => `{bank}${index}/${key}`)
const OPERATIONS = {
  read: (client, index, options) => client.getMany(keysOf(index), options),
  write: (client, index, options) => client.put(`{bank}${index}`, 'value', { ...options, ifAbsent: true }),
  scan: (client, _index, options) => client.iterator({ prefix: '{bank}', limit: 1, ...options }).all(),
  run: (client, index, options) =>
    client.run(`${BUILT_IN}increment`, { key: Buffer.from(`{bank}${index}`), by: 1 }, { tag: 'bank', ...options }),
  transaction: (client, index, options) =>
    client.transaction(tx => {
      void tx.put(`{bank}${index}`, 'value')
    }, options)
} satisfies Record<string, Operation>

const issue = (count: number, operation: (index: number) => Promise<unknown>): Promise<unknown>[] =>
  Array.from({ length: count }, (_, index) => operation(index))

test.each([
  ['read', 100, 100],
  ['write', 20, 100],
  ['scan', 100, 60],
  ['run', 50, 40],
  ['transaction', 20, 200]
] as const)('sends each %s request once although it is queued for several timeouts', async (kind, count, readMs) => {
  const load = await Load.start()
  load.slowDown(readMs)
  expect(
    await load.timeMs(Promise.all(issue(count, index => OPERATIONS[kind](load.client, index, {}))))
  ).toBeGreaterThan(2000)
  expect(load.sent[kind]).toBe(count)
})

test('sends a relayed request once although it is queued at the leader', async () => {
  const load = await Load.start()
  load.simulation.network.faults.setLink('loaded client', load.leader, { blocked: true })
  await load.timeMs(OPERATIONS.run(load.client, -1, {}))
  load.slowDown(40)
  expect(await load.timeMs(Promise.all(issue(50, index => OPERATIONS.run(load.client, index, {}))))).toBeGreaterThan(
    2000
  )
  expect(load.sent['run']).toBe(50)
})

test.each([
  ['read', 'deadline'],
  ['scan', 'abort'],
  ['run', 'abort'],
  ['run', 'close']
] as const)('drops queued %s requests after their %s, and recovers at once', async (kind, end) => {
  const load = await Load.start()
  const other = await load.connect('other client')
  load.slowDown(25)
  const before = load.logged
  const controller = new AbortController()
  const options = { signal: controller.signal, ...(end === 'deadline' ? { deadlineMs: 200 } : {}) }
  const work = Promise.allSettled(issue(300, index => OPERATIONS[kind](load.client, index, options)))
  await load.simulation.runFor(200)
  if (end === 'abort') controller.abort()
  await load.timeMs(end === 'close' ? load.client.close() : work)
  expect(await load.timeMs(OPERATIONS[kind](other, -1, {}))).toBeLessThan(1000)
  await load.simulation.runFor(3000)
  expect(load.logged - before).toBeLessThan(15)
  for (const node of load.cluster.nodes.values()) expect(node.status().operationsInFlight).toBe(0)
})

test('does not log writes that were cancelled while they waited for the disk', async () => {
  const load = await Load.start()
  load.slowDown(100)
  const before = load.logged
  await load.timeMs(Promise.allSettled(issue(20, index => OPERATIONS.write(load.client, index, { deadlineMs: 20 }))))
  await load.simulation.runFor(5000)
  expect(load.logged).toBe(before)
})

test('keeps its goodput while commands arrive at three times the capacity, and serves reads meanwhile', async () => {
  const load = await Load.start()
  const { client, simulation } = load
  load.slowDown(10)
  const commandMs = (await load.timeMs(Promise.all(issue(50, index => OPERATIONS.run(client, -1 - index, {}))))) / 50
  load.sent = {}
  const before = load.logged
  const work: Promise<unknown>[] = []
  for (let index = 0; index < 900; index++) {
    work.push(
      OPERATIONS.run(client, index, { deadlineMs: 2000 }).then(
        () => 'done',
        () => 'failed'
      )
    )
    if (index % 100 === 0) work.push(client.get('{bank}key', { deadlineMs: 100 }))
    await simulation.runFor(commandMs / 3)
  }
  const done = (await simulation.settle(Promise.all(work))).filter(outcome => outcome === 'done').length
  expect(done).toBeGreaterThan(0.9 * 300)
  expect(load.logged - before).toBeLessThan(1.1 * done)
  expect(load.sent['run']).toBeLessThanOrEqual(900)
})

test('moves on after one timeout from a leader that is cut off from its quorum', async () => {
  const load = await Load.start()
  const { leader, simulation } = load
  for (const { address } of load.cluster.nodes.values())
    if (address !== leader) simulation.network.faults.setLink(leader, address, { blocked: true })
  load.sent = {}
  const put = load.client.put('{bank}key', 'value', { deadlineMs: 60_000 })
  await simulation.runFor(990)
  expect(load.sent['write']).toBe(1)
  await simulation.runFor(20)
  expect(load.sent['write']).toBeGreaterThan(1)
  simulation.network.faults.heal()
  await simulation.settle(put)
})
