/** A node that drains or leaves waits for its services, however slow their `release` is. */
import { describe, expect, test } from 'vitest'
import { delay } from '../../../membership/environment/index.ts'
import type { StoreNode } from '../../../store/server/node/node.ts'
import { createService } from '../../../store/service/create-service.ts'
import { StoreCluster } from '../store/harness/cluster.ts'
import { addToAll, type Counter, counting, keysOf, logOf, lossesIn } from './hosts.ts'

const PARTITIONS = 8
const HANGS = Infinity

/** Runs a counting service on the first `running` nodes. Node 0 is the one with the slow `release`. */
async function setUp(size: number, running: number, releaseMs: number) {
  const cluster = await StoreCluster.formed({ seed: 1, size, partitions: 2 })
  const { simulation, nodes } = cluster
  const client = await cluster.connect()
  const { clock } = simulation.client('application')
  const log = logOf(simulation, [cluster.addressOf(0)])
  let isSlow = false
  const open = (index: number): Promise<Counter> =>
    createService(nodes.get(index)!, {
      ...counting(PARTITIONS),
      client,
      release: async (_partition, { held, signal }) => {
        if (isSlow && index === 0) await (releaseMs === HANGS ? new Promise(() => {}) : delay(clock, releaseMs))
        // Like a write to a file, it fails once its signal is aborted.
        signal.throwIfAborted()
        return held
      }
    })
  const services = await simulation.settle(Promise.all(Array.from({ length: running }, (_, index) => open(index))))
  await simulation.runFor(3000)
  await addToAll(simulation, services[0]!, PARTITIONS, 1)
  isSlow = true
  const counts = async (): Promise<number[]> =>
    await addToAll(simulation, services[1] ?? (await simulation.settle(open(1))), PARTITIONS, 0)
  return { simulation, node: nodes.get(0)!, service: services[0]!, log, counts }
}

const drainWarningsIn = (log: readonly string[]): string[] =>
  log.filter(line => line.startsWith('the drain is waiting'))

const DEPARTURES: Readonly<Record<string, (node: StoreNode) => Promise<unknown>>> = {
  drain: node => node.drain().then(() => node.close()),
  leave: node => node.leave(),
  leaveOrClose: async node => expect(await node.leaveOrClose()).toEqual({ left: true })
}

describe('no state is lost', () => {
  test.each([
    ['drain', 4, 2, 3000],
    ['drain', 4, 2, 100_000],
    ['leave', 4, 2, 15_000],
    // The node leaves with its replicas.
    ['leave', 3, 2, 15_000],
    // The states go to the store.
    ['leave', 4, 1, 100_000],
    ['leaveOrClose', 4, 2, 100_000],
    ['leaveOrClose', 4, 1, 30_000]
  ])('by %s, with %i nodes, %i running the service, and a release of %i ms', async (way, size, running, releaseMs) => {
    const { simulation, node, log, counts } = await setUp(size, running, releaseMs)
    await simulation.settle(DEPARTURES[way]!(node), releaseMs + 30_000)
    expect(await counts()).toEqual([1])
    expect(lossesIn(log)).toEqual([])
  })
})

test('the only node that runs a service is drained although it keeps its partitions', async () => {
  const { simulation, node, service } = await setUp(4, 1, 0)
  await simulation.settle(node.drain(), 10_000)
  expect(node.status().drain).toEqual({ state: 'drained', leading: 0, members: 0, copies: 0 })
  expect(service.status()).toMatchObject({ owned: PARTITIONS, isLastResort: true })
})

test('a drain that nothing holds up warns of nothing', async () => {
  const { simulation, node, log } = await setUp(4, 2, 5000)
  await simulation.settle(node.drain())
  await simulation.runFor(15_000)
  expect(drainWarningsIn(log)).toEqual([])
})

test.each([
  ['drain', 2, 10],
  ['leave', 2, 10],
  ['leave', 1, 8]
] as const)(
  '%s, with %i nodes running the service, warns once of a release after %i s',
  async (way, running, limit) => {
    const { simulation, node, log } = await setUp(4, running, 30_000)
    const done = node[way]()
    await simulation.runFor(limit * 1000)
    expect(drainWarningsIn(log)).toEqual([])
    await simulation.runFor(1000)
    expect(drainWarningsIn(log)).toEqual([
      expect.stringMatching(`'counts': partition \\d gets up to ${600 - limit} s more.* a time limit of its own`)
    ])
    await simulation.settle(done)
    expect(drainWarningsIn(log)).toHaveLength(1)
  }
)

test('the next drain warns of a slow release again', async () => {
  const { simulation, node, log } = await setUp(4, 2, 15_000)
  await simulation.settle(node.drain())
  await simulation.settle(node.undrain())
  await simulation.runFor(5000)
  await simulation.settle(node.drain())
  expect(drainWarningsIn(log)).toHaveLength(2)
})

test.each([
  ['call', 'drain'],
  ['call', 'leave'],
  ['acquire', 'drain']
] as const)("if %s awaits its own node's %s, the node warns once within 3 s", async (code, way) => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 4, partitions: 2 })
  const { simulation, nodes } = cluster
  const client = await cluster.connect()
  const log = logOf(simulation, [cluster.addressOf(0)])
  let departure: Promise<void> | undefined
  const depart = (): Promise<void> => (departure ??= nodes.get(0)![way]())
  await simulation.settle(createService(nodes.get(1)!, { ...counting(PARTITIONS), client }))
  const service = await simulation.settle(
    createService(nodes.get(0)!, {
      name: 'counts',
      partitions: PARTITIONS,
      client,
      acquire: () => (code === 'acquire' ? depart() : undefined),
      call: depart
    })
  )
  while (departure === undefined && service.owned.size < PARTITIONS / 2) await simulation.runFor(100)
  const keys = code === 'call' ? keysOf(service, PARTITIONS).filter(key => service.owns(key)) : []
  const calls = Promise.allSettled(keys.map(key => service.call(key, null)))
  await simulation.runFor(3000)
  expect(drainWarningsIn(log)).toEqual([
    expect.stringMatching(`'${code}' of the service 'counts' to return, in partition \\d.* waiting for itself`)
  ])
  await simulation.settle(Promise.all([departure, calls]), 75_000)
  expect(drainWarningsIn(log)).toHaveLength(1)
})

describe('a release that hangs', () => {
  test('shows in the status and the log of a drain, and is abandoned in the end', async () => {
    const { simulation, node, log, counts } = await setUp(4, 2, HANGS)
    const drained = node.drain()
    await simulation.runFor(595_000)
    expect(node.status().drain).toMatchObject({
      state: 'draining',
      copies: 0,
      services: [{ name: 'counts', remaining: PARTITIONS / 2, releasing: PARTITIONS / 2 }]
    })
    expect(drainWarningsIn(log)).toEqual([expect.stringContaining("a slow release in the service 'counts'")])
    await simulation.settle(drained, 70_000)
    expect(lossesIn(log)).toHaveLength(PARTITIONS / 2)
    expect(await counts()).toEqual([0, 1])
  })

  test('makes a stopping node give up, and name the service', async () => {
    const { simulation, node } = await setUp(4, 2, HANGS)
    expect(await simulation.settle(node.leaveOrClose(), 160_000)).toEqual({
      left: false,
      reason: "it is still waiting for 4 partitions of the service 'counts' (4 being released)"
    })
  })

  describe.each([1, 2])('with %i nodes running the service', running => {
    test('does not hold up close()', async () => {
      const { simulation, node } = await setUp(4, running, HANGS)
      const leaving = node.leave().catch(() => {})
      await simulation.runFor(25_000)
      await simulation.settle(Promise.all([node.close(), leaving]), 7000)
    })

    test('does not hold up a leave without a drain', async () => {
      const { simulation, node } = await setUp(4, running, HANGS)
      const leaving = node.leave()
      await simulation.runFor(25_000)
      await expect(node.leave({ drain: false })).rejects.toMatchObject({ code: 'STORE_CLOSED' })
      await simulation.settle(leaving, 10_000)
      expect(node.status().leaving?.state).toBe('left')
    })
  })

  test('does not hold up service.close() on a draining node', async () => {
    const { simulation, node, service } = await setUp(4, 2, HANGS)
    const drained = node.drain()
    await simulation.runFor(15_000)
    await simulation.settle(Promise.all([service.close(), drained]), 12_000)
  })
})
