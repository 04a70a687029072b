/**
 * What probes, status requests and metrics do to a node, and what they say about its disk: observing changes nothing
 * (rule S30), a large write that makes progress is no hang, and a hang is noticed.
 */
import { describe, expect, test } from 'vitest'
import type { Database } from '../../../../membership/environment/index.ts'
import type { Client, CoterieNode } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const NAMES = ['a', 'b', 'c']
const PROBE_MS = 5000
const NEVER = new Promise<never>(() => {})

/** The server behind a storage plugin. It may delay or fail each request. */
class Server {
  writes = 0
  serve: (isWrite: boolean, bytes: number) => Promise<void> | undefined = () => undefined

  wrap(database: Database): Database {
    const methods = database as unknown as Record<string, (...args: unknown[]) => Promise<unknown>>
    const gate = (target: typeof methods, method: string, isWrite: boolean): void => {
      const call = target[method]!.bind(target)
      target[method] = async (...args) => {
        const operations = method === '_batch' ? (args[0] as { value?: Uint8Array }[]) : []
        if (isWrite) this.writes++
        await this.serve(
          isWrite,
          operations.reduce((bytes, { value }) => bytes + (value?.length ?? 0), 0)
        )
        return await call(...args)
      }
    }
    for (const method of ['_get', '_getMany']) gate(methods, method, false)
    for (const method of ['_put', '_del', '_batch', '_clear']) gate(methods, method, true)
    const iterator = methods['_iterator']!.bind(database)
    methods['_iterator'] = (...args) => {
      const opened = iterator(...args)
      for (const method of ['_nextv', '_all']) gate(opened as never, method, false)
      return opened
    }
    return database
  }
}

const refuse = (): Promise<never> => Promise.reject(Object.assign(new Error('no server'), { code: 'ECONNREFUSED' }))

interface Scene {
  readonly world: TestWorld
  readonly db: Client<string, string>
  readonly nodes: readonly CoterieNode[]
  readonly servers: readonly Server[]
  /** Probes the first node until it is not ready. @returns how long that took, and the reason */
  readonly untilUnready: () => Promise<[ms: number, reason: string]>
}

function inIdleCluster(seed: number, work: (scene: Scene) => Promise<void>, hasPlugin = true): Promise<void> {
  const world = createTestWorld(seed)
  const servers = NAMES.map(() => new Server())
  return world.run(async () => {
    const nodes = await Promise.all(
      NAMES.map((name, index) =>
        world.startNode(
          name,
          index === 0 ? { expect: NAMES.length, partitions: 4 } : {},
          hasPlugin ? { storage: directory => servers[index]!.wrap(world.environment(name).storage(directory)) } : {}
        )
      )
    )
    const db = await world.connect({ deadlineMs: 600_000 })
    await db.waitFor('healthy')
    await db.queue('jobs').add('waits')
    await world.sleep(20_000)
    const untilUnready: Scene['untilUnready'] = async () => {
      for (const start = world.now; ; await world.sleep(1000)) {
        const { ok, reason } = await nodes[0]!.readiness()
        if (!ok) return [world.now - start, reason]
      }
    }
    await work({ world, db, nodes, servers, untilUnready })
  }, 3_600_000)
}

const commitsOf = (nodes: readonly CoterieNode[]): unknown[] => nodes.map(node => node.status().disk)
const areReady = (nodes: readonly CoterieNode[]): Promise<boolean[]> =>
  Promise.all(nodes.map(async node => (await node.readiness()).ok))

/** Does what an orchestrator, `coterie status` and a scrape of the metrics do. */
async function observe({ world, db, nodes }: Scene, forMs: number): Promise<void> {
  const options = { deadlineMs: 1000 }
  for (let ms = 0; ms < forMs; ms += PROBE_MS) {
    // The calls fail while the disks do.
    const calls = [db.waitFor('healthy', options), db.queues(options), db.queue('jobs').counts(options)]
    await Promise.all([areReady(nodes), Promise.allSettled(calls), world.sleep(PROBE_MS)])
  }
}

describe('S30: observers', () => {
  test('neither write to the log nor stop a node while its engine fails, and report the failure until it is over', () =>
    inIdleCluster(1, async scene => {
      const { world, db, nodes, servers } = scene
      const before = commitsOf(nodes)
      for (const server of servers) server.serve = refuse
      await observe(scene, 5000)
      expect(await areReady(nodes)).toEqual([true, true, true])
      await observe(scene, 30_000)
      expect((await nodes[0]!.readiness()).reason).toMatch(/^The disk fails: a write has not succeeded for 3\d/)
      for (const server of servers) server.serve = () => undefined
      await world.sleep(1500)
      expect([await areReady(nodes), commitsOf(nodes)]).toEqual([[true, true, true], before])
      await db.put('key', 'value')
    }))

  test('do not make a node transfer its leaderships while its engine hangs, and then fails', () =>
    inIdleCluster(1, async ({ world, nodes, servers, untilUnready }) => {
      const before = commitsOf(nodes)
      const reset = world.sleep(30_000)
      servers[0]!.serve = () => reset.then(refuse)
      await untilUnready()
      await reset
      servers[0]!.serve = () => undefined
      await world.sleep(2000)
      expect([await areReady(nodes), commitsOf(nodes)]).toEqual([[true, true, true], before])
    }))

  test('that are peers do not stop a node while its engine fails', () =>
    inIdleCluster(1, async ({ world, nodes, servers }) => {
      await world.sleep(60_000)
      const { writes } = servers[1]!
      servers[1]!.serve = async () => {
        if (servers[1]!.writes <= writes + 1) await refuse()
      }
      // A node that keeps pausing asks its peers for their delays, and they test their disks.
      for (let pauses = 0; pauses < 10 && servers[1]!.writes === writes; pauses++) {
        world.pause('a')
        await world.sleep(1000)
        world.resume('a')
        await world.sleep(3000)
      }
      expect([servers[1]!.writes > writes, nodes[1]!.status().state]).toEqual([true, 'ready'])
    }))

  test('rarely write to an idle plugin, and notice a hang of the whole engine at once all the same', () =>
    inIdleCluster(1, async scene => {
      const server = scene.servers[0]!
      server.writes = 0
      await observe(scene, 400_000)
      expect(server.writes).toBeLessThanOrEqual(7)
      server.serve = () => NEVER
      expect(await scene.untilUnready()).toEqual([within(10_000, 16_000), expect.stringMatching(/^The disk hangs/)])
    }))

  test.each([
    [0, 11_000],
    [700_000, 316_000]
  ])("notice that only a plugin's writes hang after %i ms of probes within %i ms", (idleMs, limitMs) =>
    inIdleCluster(1, async ({ world, nodes, servers, untilUnready }) => {
      for (let ms = 0; ms < idleMs; ms += PROBE_MS) await Promise.all([areReady(nodes), world.sleep(PROBE_MS)])
      servers[0]!.serve = isWrite => (isWrite ? NEVER : undefined)
      expect(await untilUnready()).toEqual([within(10_000, limitMs), expect.stringMatching(/^The disk hangs: a write/)])
    })
  )

  test('notice at once that only the syncs of a local disk hang', () =>
    inIdleCluster(
      1,
      async scene => {
        await observe(scene, 100_000)
        scene.world.disk('a').syncSlowness = 1e9
        expect(await scene.untilUnready()).toEqual([within(10_000, 16_000), expect.stringMatching(/hangs: a write/)])
      },
      false
    ))

  test('do not hold a check that was lost against a node that writes again, and notice the next hang', () =>
    inIdleCluster(1, async ({ db, nodes, servers, untilUnready, world }) => {
      servers[0]!.serve = () => NEVER
      await untilUnready()
      servers[0]!.serve = () => undefined
      await db.put('key', 'value')
      await world.sleep(100)
      expect(await areReady(nodes)).toEqual([true, true, true])
      await world.sleep(20_000)
      servers[0]!.serve = () => NEVER
      expect(await untilUnready()).toEqual([within(10_000, 16_000), expect.stringMatching(/^The disk hangs/)])
    }))
})

const within = (min: number, max: number): unknown => expect.toSatisfy((ms: number) => ms >= min && ms <= max)

/** Limits the bandwidth of a server's writes. Requests take turns, reads included, or share it equally. */
function throttle(world: TestWorld, server: Server, bytesPerMs: number, takesTurns: boolean): void {
  const SHARE_BYTES = 64 * 1024
  let link = Promise.resolve()
  const send = (bytes: number): Promise<void> => (link = link.then(() => world.sleep(bytes / bytesPerMs)))
  server.serve = async (_, bytes) => {
    if (takesTurns) await send(bytes)
    else for (let left = bytes; left > 0; left -= SHARE_BYTES) await send(Math.min(left, SHARE_BYTES))
  }
}

describe('large writes', () => {
  test.each(seedsToRun(4))('to a slow engine are no hang: seed %i', seed =>
    inIdleCluster(seed, async ({ world, db, nodes, servers }) => {
      const bytesPerMs = 300 + 700 * world.random()
      for (const server of servers) throttle(world, server, bytesPerMs, seed % 2 === 0)
      const sizes = seed % 4 < 2 ? [8e6] : [0, 1, 2].map(() => 3e6 + 2e6 * world.random())
      const puts = Promise.all(sizes.map((size, index) => db.put(`key${index}`, 'x'.repeat(size))))
      // Each value is written to the log, to the log again when it is applied, and by a checkpoint.
      const endsAt = world.now + 10_000 + (3 * sizes.reduce((sum, size) => sum + size)) / bytesPerMs
      while (world.now < endsAt) {
        expect(await areReady(nodes)).toEqual([true, true, true])
        expect(nodes.flatMap(node => node.status().hungDisk ?? node.status().slow ?? [])).toEqual([])
        await world.sleep(1000)
      }
      await puts
    })
  )

  test.each([
    ['a fast engine', 100_000, 14_000],
    ['a slow engine', 1000, 24_000]
  ])('to %s do not hide a hang for long', (_, bytesPerMs, limitMs) =>
    inIdleCluster(1, async ({ world, db, servers, untilUnready }) => {
      throttle(world, servers[0]!, bytesPerMs, true)
      await db.put('first', 'x'.repeat(1e6))
      await world.sleep(20_000)
      servers[0]!.serve = (_isWrite, bytes) => (bytes > 100_000 ? NEVER : undefined)
      void db.put('second', 'x'.repeat(6e6)).catch(() => {})
      expect(await untilUnready()).toEqual([within(10_000, limitMs), expect.stringMatching(/^The disk hangs: a write/)])
    })
  )

  test.each(seedsToRun(2))('leave a usable log if a crash keeps only some of their parts: seed %i', seed =>
    inIdleCluster(seed, async ({ world, db, servers }) => {
      await db.put('before', 'kept')
      let parts = 0
      for (const server of servers) {
        const lost = parts++ + Math.floor(2 * world.random())
        let count = 0
        server.serve = (_, bytes) => (bytes > 100_000 && count++ === lost ? NEVER : undefined)
      }
      const aborting = new AbortController()
      const put = db.put('torn', 'x'.repeat(2e6), { signal: aborting.signal }).then(
        () => 'acknowledged',
        () => 'failed'
      )
      await world.sleep(500)
      aborting.abort()
      expect(await put).toBe('failed')
      for (const name of NAMES) world.crash(name, { power: true })
      await Promise.all(NAMES.map(name => world.startNode(name)))
      await db.put('after', 'kept')
      expect(await db.getMany(['before', 'torn', 'after'])).toEqual(['kept', undefined, 'kept'])
    })
  )
})
