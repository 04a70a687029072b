/** A planned move gives way to clients that queue behind it, and to nothing else. */
import { serialize } from 'node:v8'
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../membership/environment/index.ts'
import type { Client } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld, type TestWorldOptions } from '../../../../store/testing/index.ts'
import { extendedCases } from '../../../extended.ts'
import { coarsenTimers, WINDOWS_TICK_MS } from '../../coarse-timers.ts'

const [OLD, NEW] = [
  ['a', 'b', 'c'],
  ['d', 'e']
]
const KEYS = 200

type Request = (db: Client, key: string) => Promise<unknown>
const get: Request = (db, key) => db.get(key)
const put: Request = (db, key) => db.put(key, 'x')

interface Scene {
  readonly options?: TestWorldOptions
  readonly rate?: number
  /** The resolution of the nodes' timers. */
  readonly tickMs?: number | undefined
  /** Called once the data is loaded. */
  readonly prepare?: (world: TestWorld) => void
}

/** Grows a cluster from three nodes to five beside 10 requests per second. Returns the time and the median latency. */
function grow(
  { options, rate = 65_536, tickMs, prepare }: Scene,
  request?: Request
): Promise<{ ms: number; latencyMs: number }> {
  const world = createTestWorld(1, options)
  const replication = { transferBytesPerSecondMax: rate, chunkBytes: 8192 }
  return world.run(async () => {
    if (tickMs !== undefined) for (const name of [...OLD, ...NEW]) coarsenTimers(world.environment(name), tickMs)
    await Promise.all(OLD.map(name => world.startNode(name, { replication, ...(name === 'a' && { expect: 3 }) })))
    const db = await world.connect()
    await Promise.all(Array.from({ length: KEYS }, (_, key) => db.put(`key ${key}`, 'x'.repeat(8192))))
    await world.sleep(2000)
    prepare?.(world)
    const latencies: Promise<number>[] = []
    let isMoving = true
    const load = async (): Promise<void> => {
      for (; isMoving && request !== undefined; await world.sleep(100)) {
        const sentAt = world.now
        latencies.push(request(db, `small ${latencies.length % 100}`).then(() => world.now - sentAt))
      }
    }
    const loading = load()
    await world.sleep(3000)
    const [startedAt, before] = [world.now, latencies.length]
    const [joiner] = await Promise.all(NEW.map(name => world.startNode(name, { replication })))
    await joiner!.waitFor('balanced', { deadlineMs: 300_000 })
    const ms = world.now - startedAt
    isMoving = false
    await loading
    const sorted = (await Promise.all(latencies)).slice(before).sort((a, b) => a - b)
    return { ms, latencyMs: sorted[sorted.length >> 1] ?? 0 }
  })
}

type LoadedScene = Scene & { name: string; request: Request }

test.each<LoadedScene>([
  ...extendedCases<LoadedScene[]>(
    { name: 'reads across regions', request: get, options: { network: { latencyMs: 20 } } },
    {
      name: 'writes with distant joiners',
      request: put,
      prepare: world => void world.link(OLD, NEW, { latencyMs: 50 })
    },
    {
      name: 'reads on Windows',
      request: get,
      rate: 2 ** 26,
      tickMs: WINDOWS_TICK_MS,
      options: { network: { latencyMs: 15 } }
    }
  ),
  { name: 'writes on slow disks', request: put, options: { disk: { syncMs: 20 } } }
])('beside light $name, a move takes at most 1.5 times as long as alone', async scene => {
  const [alone, loaded] = [await grow(scene), await grow(scene, scene.request)]
  expect(loaded.ms).toBeLessThan(1.5 * alone.ms)
})

/** Makes every chunk that a node sends or receives occupy its disk or its event loop for `ms`. */
function chargeChunks(world: TestWorld, resource: string, ms: number): void {
  const freeAt = new Map<string, number>()
  const occupy = async (name: string, forMs: number): Promise<void> => {
    const until = Math.max(world.now, freeAt.get(name) ?? 0) + forMs
    freeAt.set(name, until)
    if (resource === 'CPU') world.pause(name)
    await world.sleep(until - world.now)
    if (freeAt.get(name) === until) world.resume(name)
  }
  for (const name of [...OLD, ...NEW]) {
    const { transport } = world.environment(name)
    const disk = world.disk(name)
    const [send, write] = [transport.send.bind(transport), disk.write.bind(disk)]
    transport.send = (to, channel, message, ...rest) => {
      if (channel === CHANNELS.bulk && serialize(message).length > 4000)
        for (const node of [name, to.split(':')[0]!]) void occupy(node, ms)
      return send(to, channel, message, ...rest)
    }
    if (resource === 'disk') disk.write = (...batch) => occupy(name, 0).then(() => write(...batch))
  }
}

test.each([...extendedCases(['CPU', undefined], ['CPU', WINDOWS_TICK_MS]), ['disk', undefined]] as const)(
  'clients are protected from a move that saturates the %s (timer resolution: %s)',
  async (resource, tickMs) => {
    const CHUNK_MS = 60
    const scene: Scene = { rate: 262_144, tickMs, prepare: world => chargeChunks(world, resource, CHUNK_MS) }
    expect((await grow(scene, put)).latencyMs).toBeLessThan(CHUNK_MS / 4)
  }
)
