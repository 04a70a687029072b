/**
 * Watches in the simulator: their cost when idle, their progress when leaders or links fail, and watches with `initial`
 * against memory-level. The random scenario (scenario.ts) checks every delivered change against the committed history.
 */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { NodeStream } from '../../../../store/server/node/watch/stream.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { addressOf, StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { SimulatedMirror } from '../scenarios/simulated-mirror.ts'

async function formed(options: Partial<StoreClusterOptions> = {}) {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 8, ...options })
  const [watcher, writer] = [cluster.client(), cluster.client(60_000)]
  await cluster.simulation.settle(Promise.all([watcher.open(), writer.open()]))
  await cluster.rest()
  return { cluster, simulation: cluster.simulation, watcher, writer }
}

/** Starts a watch, and returns the list that its changes are added to. */
async function follow({ simulation }: StoreCluster, client: Client, prefix: string): Promise<string[]> {
  const watch = await simulation.settle(client.watch(prefix).ready())
  const changes: string[] = []
  const collect = async (): Promise<void> => {
    for await (const { key, value } of watch) changes.push(`${key}=${value}`)
  }
  collect().catch((error: unknown) => changes.push(String(error)))
  return changes
}

function leaderOf({ nodes, options }: StoreCluster, key: string): number {
  const partition = partitionOf(key, options.partitions)
  return [...nodes].find(([, node]) => node.replicas.get(partition)?.leader?.serving === true)![0]
}

const sleep = ({ simulation }: StoreCluster, ms: number): Promise<void> =>
  new Promise(resolve => simulation.clock.setTimer(ms, resolve))

test('starting a watch and keeping it idle sends no message about any partition', async () => {
  const { cluster, simulation, watcher, writer } = await formed({ partitions: 32 })
  await simulation.runFor(5000)
  const measure = async (during: () => Promise<unknown>): Promise<{ sent: number; partitions: number }> => {
    const before = simulation.network.statistics.sent
    let partitions = 0
    cluster.onMessage = () => partitions++
    await during()
    return { sent: simulation.network.statistics.sent - before, partitions }
  }
  const without = await measure(() => simulation.runFor(20_000))
  const all: string[][] = []
  const start = await measure(async () => {
    for (let count = 0; count < 10; count++) all.push(await follow(cluster, watcher, ''))
  })
  const idle = await measure(() => simulation.runFor(20_000))
  expect([start.partitions, idle.partitions]).toEqual([0, without.partitions])
  // Four heartbeats of 10 watches to 3 nodes, and four audits of each node, with a response to each message.
  expect(idle.sent - without.sent).toBeLessThanOrEqual(1.2 * 4 * 2 * (10 * 3 + 3 * 2))
  await simulation.settle(writer.put('key', '1'))
  await simulation.runFor(100)
  expect(all).toEqual(all.map(() => ['key=1']))
})

test('a leader that is replaced while cut off from its peers does not keep a watch waiting', async () => {
  const { cluster, simulation, watcher, writer } = await formed()
  const changes = await follow(cluster, watcher, '{t}')
  const stale = addressOf(leaderOf(cluster, '{t}'))
  const others = [0, 1, 2].map(addressOf).filter(address => address !== stale)
  // The watcher misses the new configuration, so only the old leader can tell it to look elsewhere.
  const { faults } = simulation.network
  const release = vi.spyOn(NodeStream.prototype, 'release')
  onTestFinished(() => release.mockRestore())
  faults.partition([stale, 'client 1'], others)
  await simulation.settle(writer.put('{t}', '1'))
  await simulation.runFor(10_000)
  expect(release).toHaveBeenCalled()
  faults.heal()
  faults.partition([stale], others)
  await simulation.runFor(10_000)
  expect(changes).toEqual(['{t}=1'])
})

test('a watch does not start at the position of a leader that has been replaced', async () => {
  const { cluster, simulation, watcher, writer } = await formed()
  await simulation.settle(watcher.get('{t}'))
  const stale = addressOf(leaderOf(cluster, '{t}'))
  const others = [0, 1, 2].map(addressOf).filter(address => address !== stale)
  // The watcher must not learn of the new configuration, and still reaches the old leader.
  simulation.network.faults.partition([stale, 'client 1'], others)
  await simulation.settle(writer.put('{t}', 'before'))
  await expect(simulation.settle(watcher.watch('{t}', { deadlineMs: 3000 }).ready())).rejects.toMatchObject({
    code: expect.stringMatching(/STORE_DEADLINE_EXCEEDED|PARTITION_UNAVAILABLE/) as string
  })
})

test.each(['before', 'after'])('a relay serves a watch that is cut off from a leader %s it starts', async when => {
  const { cluster, simulation, watcher, writer } = await formed()
  const cutOff = (): void => simulation.network.faults.partition(['client 1'], [addressOf(leaderOf(cluster, 'key 0'))])
  if (when === 'before') cutOff()
  const changes = await follow(cluster, watcher, '')
  if (when === 'after') cutOff()
  const keys = Array.from({ length: 20 }, (_, index) => `key ${index}`)
  for (const [value, withinMs] of [
    ['1', 10_000],
    ['2', 100]
  ] as const) {
    await simulation.settle(Promise.all(keys.map(key => writer.put(key, value))))
    await simulation.runFor(withinMs)
    expect(changes.splice(0).sort()).toEqual(keys.map(key => `${key}=${value}`).sort())
  }
})

test('a node drops the streams of a client that has gone silent', async () => {
  const { cluster, simulation, watcher, writer } = await formed()
  await follow(cluster, watcher, '')
  const streams = (): number[] => [...cluster.nodes.values()].map(node => node.watchStreams)
  await (await simulation.settle(writer.watch('').ready())).return()
  await simulation.runFor(100)
  expect(streams()).toEqual([1, 1, 1])
  simulation.network.faults.partition(['client 1'], [0, 1, 2].map(addressOf))
  await simulation.runFor(45_000)
  expect(streams()).toEqual([0, 0, 0])
})

test.each(['full', 'minimal'])('an entry may take longer to arrive than a heartbeat, on a %s transport', async kind => {
  const { cluster, simulation, watcher, writer } = await formed()
  if (kind === 'minimal') {
    // It reports no progress and has one stream, so probes wait behind the entry too.
    Object.assign(simulation.host('client 1').environment.transport, { sinceProgressMs: undefined })
    const send = simulation.network.send.bind(simulation.network)
    simulation.network.send = (from, channel, message, _stream, packet) => send(from, channel, message, 0, packet)
  }
  const watch = await simulation.settle(watcher.watch('{t}', { waitMs: 300 }).ready())
  for (const index of cluster.nodes.keys())
    simulation.network.faults.setLink(addressOf(index), 'client 1', { bandwidthBytesPerMs: 200 })
  await simulation.settle(writer.put('{t}', 'x'.repeat(600_000)))
  expect((await simulation.settle(watch.next())).value?.value).toHaveLength(600_000)
})

test.each(seedsToRun(ifExtended(3, 1)))(
  'a mirror equals memory-level after churn and resynchronizations, seed %i',
  async seed => {
    const { cluster, simulation, watcher, writer } = await formed({
      seed,
      partitions: 4,
      replication: { logEntriesMax: 8 }
    })
    const random = simulation.random.fork('mirror')
    const model = new MemoryLevel()
    await model.open()
    const operations: ({ type: 'put'; key: string; value: string } | { type: 'del'; key: string })[] = []
    let isWriting = true
    let counter = 0
    // Each writer has its own keys, so the order of its acknowledged writes is their order in the store.
    const write = async (name: number): Promise<void> => {
      while (isWriting) {
        const key = `${random.pick(['a', 'm/', 'm/', 'm/', 'z'])}${random.below(5)}-${name}`
        const value = `${++counter} ${'x'.repeat(random.below(3000))}`
        const operation = random.chance(0.25) ? ({ type: 'del', key } as const) : ({ type: 'put', key, value } as const)
        await writer.batch([operation])
        operations.push(operation)
        await sleep(cluster, random.below(250))
      }
    }
    const writing = Promise.all([0, 1, 2].map(write))
    await simulation.runFor(1000)
    const mirror = new SimulatedMirror(cluster, watcher, 'm/', random.fork('consumer'))
    const mirroring = mirror.run()
    const churn = [() => cluster.start(3), () => cluster.crash(seed % 3), () => cluster.start(seed % 3)]
    for (const step of churn) {
      await simulation.runFor(500)
      mirror.stall(6000)
      step()
      await simulation.runFor(6000)
    }
    isWriting = false
    await simulation.settle(writing)
    await simulation.runFor(5000)
    mirror.stop()
    await simulation.settle(mirroring)
    mirror.check()
    await model.batch(operations)
    expect(mirror.contents).toEqual(new Map(await model.iterator({ gte: 'm/', lt: 'm0' }).all()))
    expect(mirror.resets).toBeGreaterThan(1)
  }
)
