/** Each callback runs in the async context that registered it, not in that of the socket or the event's source. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { afterEach, expect, onTestFinished, test } from 'vitest'
import { emitGuarded, SeededRandom, silentLog } from '../../../membership/environment/index.ts'
import { CHANNELS, createSecret, createWebSocketTransport } from '../../../membership/index.ts'
import { type Commands, connect, CoterieLevel, createNode, createService } from '../../../store/index.ts'
import { createTestWorld } from '../../../store/testing/index.ts'
import { seedsToRun } from '../../effort.ts'
import { SecuredCluster } from './server/access/cluster.ts'

const storage = new AsyncLocalStorage<string>()
const as = <Result>(name: string, call: () => Result): Result => storage.run(name, call)
const [expected, seen] = [new Set<string>(), new Set<string>()]

/** Returns a callback that must be called, and only in the current context. It tries to spoil that for later calls. */
function spy(name: string): () => void {
  expected.add(`${name} in ${storage.getStore()}`)
  return () => {
    seen.add(`${name} in ${storage.getStore()}`)
    storage.enterWith('an earlier callback')
  }
}

afterEach(() => {
  // Tracking contexts would slow down the other tests of this process.
  storage.disable()
  expected.clear()
  seen.clear()
})

test('jobs, locks, watches, services, commands and events', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const node = await as('node', () => {
      const [run, ended] = [spy('command'), spy('signal of a command')]
      const commands: Commands = { note: ({ signal }) => (signal.addEventListener('abort', ended), run()) }
      return world.startNode('a', { replicas: 1, partitions: 2 }, { commands, log: { ...silentLog, info: spy('log') } })
    })
    const db = await as('opener', () => world.connect())
    const stop = new AbortController()
    const { signal } = stop
    as('listener', () => {
      node.on('view-change', spy('node event'))
      node.membership.once('view-change', spy('membership event'))
      db.on('ephemeralLost', spy('ephemeralLost')).on('closed', spy('closed'))
      db.sublevel('part').on('closed', spy('sublevel event'))
    })
    const working = as('worker', () => {
      const [run, lost] = [spy('handler'), spy('signal of a job')]
      return db.queue('jobs').work(
        async job => {
          run()
          if (job.attempt === 1) throw new Error('failed')
          job.signal.addEventListener('abort', lost)
          await world.sleep(20_000)
        },
        { signal, onError: spy('onError') }
      )
    })
    const repeating = as('schedule', () => {
      const [run, ended] = [spy('oncePer'), spy('signal of oncePer')]
      return db.oncePer('tick', 1000, job => ((job.signal.onabort = ended), run()), { signal })
    })
    const service = await as('service', () => {
      const [run, ended] = [spy('acquire'), spy('signal of a service')]
      return createService(node, {
        name: 'service',
        partitions: 2,
        acquire: (_, owner) => (owner.signal.addEventListener('abort', ended), run()),
        call: spy('call'),
        release: spy('release')
      })
    })
    await as('holder', async () => {
      for (const kind of ['lock', 'elect'] as const) (await db[kind]('name')).signal.onabort = spy(kind)
      db.watch('', { signal }).ended.onabort = spy('watch')
    })
    await as('request', async () => {
      await db.put('key', '', { ephemeral: true })
      for (const tag of ['a', 'b']) await Promise.all([db.run('note', null, { tag }), service.call(tag, null)])
      await service.close()
      await db.queue('jobs').add(null)
      await world.sleep(3000)
      world.pause(db)
      await world.sleep(15_000)
      world.resume(db)
      await world.sleep(3000)
      stop.abort()
      await Promise.all([working, repeating, db.close()])
    })
  })
  expect(seen).toEqual(expected)
})

test('tokens and seeds, when a request reopens the client, and writes that wait for it', async () => {
  const cluster = new SecuredCluster()
  onTestFinished(() => cluster.close())
  await cluster.form(1)
  const [{ address }, token] = [cluster.nodes[0]!, cluster.token('app', { admin: true })]
  const db = await as('opener', () => {
    const [onSeeds, onToken] = [spy('seeds'), spy('token')]
    return connect(() => (onSeeds(), [address]), { token: () => (onToken(), token) })
  })
  await db.close()
  await as('request', () => db.open())
  await db.close()
  expect(seen).toEqual(expected)

  for (const location of [address, `${address}/name`]) {
    const level = as('opener', () => new CoterieLevel(location, { token }))
    const writers: unknown[] = []
    level.hooks.prewrite.add(() => void writers.push(storage.getStore()))
    level.on('write', () => writers.push(storage.getStore()))
    await as('writer', () => level.put('key', 'value'))
    await level.close()
    expect(writers).toEqual(['writer', 'writer'])
  }
})

test('the callbacks of a transport, when a request makes it dial', async () => {
  const [secret, listen] = [createSecret(), { host: '127.0.0.1', port: 0 }]
  const server = createWebSocketTransport({ listen, secret })
  server.receive(CHANNELS.client, (message, from) => from.reply(message))
  const transport = as('owner', () => {
    const onSecret = spy('secret')
    return createWebSocketTransport({ secret: () => (onSecret(), secret) })
  })
  onTestFinished(async () => void (await Promise.all([server.close(), transport.close()])))
  await Promise.all([server.start(), transport.start()])
  as('listener', () => transport.onLink(spy('link')))
  const received = new Promise(resolve => transport.receive(CHANNELS.client, () => resolve(storage.getStore())))
  as('request', () => transport.send(server.address!, CHANNELS.client, 'hello'))
  expect([await received, seen]).toEqual(['owner', expected])
})

test.each(seedsToRun(5))('listeners keep their contexts through any additions and removals: seed %i', seed => {
  const random = new SeededRandom(seed)
  const node = createNode({ directory: 'unused', dev: true }).setMaxListeners(0)
  const calls: unknown[] = []
  const listeners = [0, 1].map(() => () => void calls.push(storage.getStore()))
  let model: { listener: () => void; name: string; isOnce: boolean }[] = []
  for (let step = 0; step < 100; step++) {
    const [listener, name] = [random.pick(listeners), `step ${step}`]
    const method = random.pick([
      'on',
      'addListener',
      'once',
      'prependListener',
      'prependOnceListener',
      'off',
      'off'
    ] as const)
    as(name, () => node[method]('ready', listener))
    const last = model.findLast(entry => entry.listener === listener)
    if (method === 'off') model = model.filter(entry => entry !== last)
    else model[method.startsWith('prepend') ? 'unshift' : 'push']({ listener, name, isOnce: /once/i.test(method) })
    expect(node.listeners('ready')).toEqual(model.map(entry => entry.listener))
    if (random.chance(0.7)) continue
    emitGuarded(node, 'ready', [], silentLog)
    expect(calls.splice(0)).toEqual(model.map(entry => entry.name))
    model = model.filter(({ isOnce }) => !isOnce)
  }
})
