/** `waitFor` on clients and nodes. */
import { MemoryLevel } from 'memory-level'
import { getEventListeners, once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { describe, expect, test, vi } from 'vitest'
import { type Database, silentLog } from '../../../../membership/index.ts'
import {
  type Client,
  type CoterieNode,
  createNode,
  createSecret,
  createToken,
  type WaitProgress
} from '../../../../store/index.ts'
import { createTestWorld, startTestCluster, type TestWorld } from '../../../../store/testing/index.ts'

interface Scene {
  readonly world: TestWorld
  readonly node: CoterieNode
  readonly db: Client
}

async function inCluster(work: (scene: Scene) => Promise<void>): Promise<void> {
  const world = createTestWorld(1)
  await world.run(async () => {
    const [node] = await world.startCluster(['a', 'b', 'c'])
    const db = await world.connect()
    await db.waitFor('balanced')
    await work({ world, node: node!, db })
  })
}

const failure = async (wait: Promise<unknown>): Promise<unknown> => await wait.catch((error: unknown) => error)

describe.each(['db', 'node'] as const)('%s.waitFor', subject => {
  test('sees a join that has just happened, and reports the progress', () =>
    inCluster(async scene => {
      // The client's view of the join arrives after the wait has begun.
      scene.world.pause(scene.db)
      const joiner = await scene.world.startNode('d')
      const reports: WaitProgress[] = []
      const wait = scene[subject].waitFor('balanced', { onProgress: progress => reports.push(progress) })
      scene.world.resume(scene.db)
      const health = await wait
      expect(health.summary).toBe('healthy, 4 of 4 nodes, 16 partitions on 3 replicas')
      expect(joiner.status().partitions).toMatchObject({ seats: 12, replicas: 12 })
      expect(reports.at(-1)).toMatchObject({ summary: health.summary, partitionsLeft: 0, nodes: { length: 4 } })
    }))

  test('tells healthy from balanced during a pause', () =>
    inCluster(async scene => {
      await scene.node.configure({ kind: 'pauseRebalance' })
      await scene.world.startNode('d')
      await scene[subject].waitFor('healthy')
      const onProgress = vi.fn()
      await expect(scene[subject].waitFor('balanced', { deadlineMs: 2000, onProgress })).rejects.toThrow(
        /^not balanced after 2.* s: Rebalancing is paused: 12 partitions/
      )
      expect(onProgress).toHaveBeenLastCalledWith(expect.objectContaining({ partitionsLeft: 12 }))
      await scene.node.configure({ kind: 'resumeRebalance' })
      await scene[subject].waitFor('balanced')
    }))

  test('keeps its deadline while a node is down, and resolves when it is back', () =>
    inCluster(async scene => {
      const { world } = scene
      world.crash('c')
      const startedAt = world.now
      const timeout = await failure(scene[subject].waitFor('healthy', { deadlineMs: 500 }))
      expect(timeout).toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
      expect(world.now - startedAt).toBeLessThan(600)
      expect(await scene[subject].waitFor('available')).toMatchObject({ state: 'degraded' })
      const [health] = await Promise.all([scene[subject].waitFor('healthy'), world.startNode('c')])
      expect(health.nodes).toEqual({ present: 3, total: 3 })
    }))

  test('ends with its signal, an error of onProgress, or close()', () =>
    inCluster(async scene => {
      const waiter = scene[subject]
      const aborted = { code: 'STORE_ABORTED', cause: 'enough' }
      expect(await failure(waiter.waitFor('healthy', { signal: AbortSignal.abort('enough') }))).toMatchObject(aborted)
      const controller = new AbortController()
      const { signal } = controller
      const bug = (): never => {
        throw new Error('a bug')
      }
      await expect(waiter.waitFor('healthy', { signal, onProgress: bug })).rejects.toThrow('a bug')
      expect(getEventListeners(signal, 'abort')).toEqual([])

      scene.world.crash('c')
      const onProgress = vi.fn()
      const first = failure(waiter.waitFor('healthy', { signal, onProgress }))
      const second = failure(waiter.waitFor('healthy'))
      await scene.world.sleep(100)
      controller.abort('enough')
      expect(await first).toMatchObject(aborted)
      await scene.world.sleep(5000)
      expect(onProgress).not.toHaveBeenCalled()
      await waiter.close()
      expect(await second).toMatchObject({ code: 'STORE_CLOSED' })
      expect(await failure(waiter.waitFor('healthy'))).toMatchObject({ code: 'STORE_CLOSED' })
    }))

  test('refuses bad arguments', () =>
    inCluster(async scene => {
      const options = [5000, [], { timeout: 1 }, { deadlineMs: 0 }, { signal: {} }, { onProgress: true }]
      for (const args of [[], ['ready'], [{}], ...options.map(given => ['healthy', given])]) {
        const error = await failure(scene[subject].waitFor(...(args as ['healthy'])))
        expect(error, JSON.stringify(args)).toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
      }
    }))
})

test('a view that a join has replaced does not end the wait, although it looks healthy', () =>
  inCluster(async ({ world, node, db }) => {
    await node.configure({ kind: 'pauseRebalance' })
    world.pause(db)
    await world.startNode('d')
    await world.sleep(1000)
    const wait = db.waitFor('healthy')
    world.resume(db)
    expect((await wait).nodes.total).toBe(4)
  }))

test('a client waits through an outage of all nodes', () =>
  inCluster(async ({ world, db }) => {
    const names = ['a', 'b', 'c']
    for (const name of names) world.crash(name)
    const wait = db.waitFor('healthy')
    await expect(db.waitFor('available', { deadlineMs: 15_000 })).rejects.toThrow('No node responds')
    await Promise.all([wait, ...names.map(name => world.startNode(name))])
  }))

test('a node waits from its start with its own rights, and a token needs the monitor permission', async () => {
  const secret = createSecret()
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  await using node = createNode(
    { directory: 'wait-test', dev: true, partitions: 1, secret },
    { storage, log: silentLog }
  )
  expect(await failure(node.waitFor('healthy'))).toMatchObject({ code: 'STORE_CLOSED' })
  await Promise.all([node.start(), node.waitFor('balanced')])
  expect(await failure(node.waitFor('healthy', AbortSignal.abort() as never))).toMatchObject({
    code: 'STORE_INVALID_OPTIONS'
  })
  await using reader = await node.connect({ token: createToken('reader', { secret, read: [''] }) })
  expect(await failure(reader.waitFor('healthy'))).toMatchObject({ code: 'STORE_FORBIDDEN' })
  await using monitor = await node.connect({ token: createToken('monitor', { secret, monitor: true }) })
  expect(await monitor.waitFor('healthy')).toMatchObject({ state: 'healthy' })
})

test('the nodes of a test cluster can wait', async () => {
  await using cluster = await startTestCluster()
  expect(await cluster.nodes[0]!.waitFor('balanced')).toMatchObject({ state: 'healthy' })
})

test('a wait ends if the start fails on the HTTP port', async () => {
  await using server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const http = `127.0.0.1:${(server.address() as AddressInfo).port}`
  await using node = createNode({ directory: 'wait-test', dev: true, http }, { log: silentLog })
  expect(await Promise.all([failure(node.start()), failure(node.waitFor('healthy'))])).toMatchObject([
    { code: 'TRANSPORT_ADDRESS_IN_USE' },
    { code: 'STORE_CLOSED' }
  ])
})
