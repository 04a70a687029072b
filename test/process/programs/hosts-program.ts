/**
 * Programs for hosts.test.ts, chosen by the first argument. Each prints its result as one line of JSON.
 *
 * - `timers before|after`: uses a test cluster and a test world under fake timers, installed before or after the
 *   package is loaded.
 * - `timers uncounted`: does the same with real timers that cannot be recognized, and the scheduler of Bun.
 * - `workers DIRECTORY PORT HTTP_PORT`: starts a node in each of two workers of `node:cluster`, first on port 0 and
 *   then on `PORT`.
 */
import cluster from 'node:cluster'
import { once } from 'node:events'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { mock } from 'node:test'
import timersPromises from 'node:timers/promises'

const [program, ...args] = process.argv.slice(2)

/** Stops every way to schedule a callback, as Jest does. */
function fakeTimers(): void {
  mock.timers.enable()
  globalThis.queueMicrotask = () => {}
  globalThis.performance = { now: () => 0 } as typeof performance
}

/** Reports no event loop resources, and makes the scheduler a plain object. */
function uncountedTimers(): void {
  process.getActiveResourcesInfo = () => []
  const wait: typeof timersPromises.scheduler.wait = (ms, options) => timersPromises.setTimeout(ms, undefined, options)
  Object.assign(timersPromises, { scheduler: { wait, yield: timersPromises.setImmediate } })
  syncBuiltinESMExports()
}

async function timers(when: string): Promise<unknown> {
  if (when === 'uncounted') uncountedTimers()
  if (when === 'before') fakeTimers()
  const { createTestWorld, startTestCluster } = await import('../../../store/testing/index.ts')
  if (when === 'after') fakeTimers()
  const testCluster = await startTestCluster({ nodes: 2, partitions: 2 })
  const { db } = testCluster
  await db.put('short', 'lived', { ttlMs: 1 })
  while ((await db.get('short')) !== undefined) continue
  const sublevel = db.sublevel('part')
  await sublevel.put('key', 'real')
  const real = await sublevel.get('key')
  await testCluster.close()
  const world = createTestWorld(1)
  const simulated = await world.run(async () => {
    await world.startNode('a', { partitions: 2, replicas: 1 })
    const client = await world.connect()
    await client.put('key', 'simulated')
    return await client.get('key')
  })
  return { real, simulated }
}

/** Starts a node for each address that the primary sends, and replies with the node's address or its error. */
async function worker(directory: string, httpPort: string): Promise<void> {
  const { startNode } = await import('../../../store/launch/start.ts')
  process.on('message', async (listen: string) => {
    const own = join(directory, `${cluster.worker!.id}-${listen.split(':')[1]!}`)
    const http = listen.endsWith(':0') && `127.0.0.1:${httpPort}`
    const starting = startNode({ directory: own, listen, http, found: true, partitions: 2 })
    process.send!(
      await starting.then(
        ({ address }) => address,
        (error: Error) => error.message
      )
    )
  })
  process.send!('loaded')
}

async function primary(port: string): Promise<unknown> {
  const workers = [cluster.fork(), cluster.fork()]
  const answers = (): Promise<string[]> =>
    Promise.all(workers.map(async one => (await once(one, 'message'))[0] as string))
  const start = (listen: string): Promise<string[]> => {
    for (const one of workers) one.send(listen)
    return answers()
  }
  await answers()
  const result = { free: await start('127.0.0.1:0'), fixed: (await start(`127.0.0.1:${port}`)).sort() }
  await Promise.all(
    workers.map(one => {
      one.process.kill('SIGKILL')
      return once(one, 'exit')
    })
  )
  return result
}

if (cluster.isWorker) await worker(args[0]!, args[2]!)
else console.log(JSON.stringify(program === 'timers' ? await timers(args[0]!) : await primary(args[1]!)))
