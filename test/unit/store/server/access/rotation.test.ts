/** Tests the changes of access control under traffic: new secrets, expiring tokens, and turning it on. */
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { type Client, createSecret, type NodeOptions } from '../../../../../store/index.ts'
import { extendedTest } from '../../../../extended.ts'
import { eventually, SecuredCluster } from './cluster.ts'

/** The pause between writes, except while a test waits for them. Without it, the writer would fill a core. */
const THINK_MS = 25

function createCluster(): SecuredCluster {
  const cluster = new SecuredCluster()
  onTestFinished(() => cluster.close())
  return cluster
}

/** Increments counters and watches them. `stop` checks that nothing failed, and that the watch saw each change once. */
async function startTraffic(db: Client, prefix: string): Promise<{ progress(): Promise<void>; stop(): Promise<void> }> {
  const [written, seen, errors]: [string[], string[], unknown[]] = [[], [], []]
  const stopping = new AbortController()
  const watcher = db.watch(prefix, { initial: true })[Symbol.asyncIterator]()
  while ((await watcher.next()).value?.type !== 'synced');
  const watch = async (): Promise<void> => {
    for (let next = await watcher.next(); next.done !== true; next = await watcher.next())
      if (next.value.type === 'put') seen.push(`${next.value.key} ${next.value.value}`)
  }
  let goal = 0
  const write = async (): Promise<void> => {
    for (let turn = 0; !stopping.signal.aborted; turn++) {
      const key = `${prefix}${turn % 16}`
      const count = await db.increment(key)
      expect(count).toBe(Math.floor(turn / 16) + 1)
      written.push(`${key} ${count}`)
      if (written.length >= goal) await delay(THINK_MS)
    }
  }
  const [watching, writing] = [watch(), write()].map(task => task.catch((error: unknown) => errors.push(error)))
  return {
    async progress() {
      goal = written.length + 32
      await eventually(() => expect(errors.length > 0 || written.length >= goal).toBe(true))
      expect(errors).toEqual([])
    },
    async stop() {
      stopping.abort()
      await writing
      await eventually(() => expect(errors.length > 0 || seen.length >= written.length).toBe(true))
      await watcher.return!()
      await watching
      expect(errors).toEqual([])
      expect(seen.sort()).toEqual(written.sort())
    }
  }
}

test('rotates the secret under traffic, without a failed operation or a closed connection between nodes', async () => {
  const cluster = createCluster()
  const [old, next] = [cluster.secret, createSecret()]
  const files = ['a', 'b', 'c']
  for (const [index, name] of files.entries()) {
    const joining = index === 0 ? { found: true, partitions: 8 } : { seeds: cluster.addresses }
    cluster.nodes.push(await cluster.start({ ...joining, secretFile: cluster.write(name, old), standIn: true }))
  }
  const oldToken = cluster.token('app', { write: ['a/'] })
  const traffic = await startTraffic(await cluster.connect({ token: `file:${cluster.write('token', oldToken)}` }), 'a/')
  const stale = await cluster.connect({ token: oldToken })
  await stale.get('a/0')
  const closed: string[] = []
  for (const node of cluster.nodes) {
    node.membership.environment.transport.onLink(({ kind, address }) => {
      if (kind !== 'opened' && cluster.addresses.includes(address)) closed.push(address)
    })
  }
  const install = async (...secrets: string[]): Promise<void> => {
    for (const [index, name] of files.entries()) {
      cluster.write(name, secrets.join('\n'))
      await eventually(() => expect(cluster.nodes[index]!.status().access!.secretIds).toHaveLength(secrets.length))
      await traffic.progress()
    }
  }
  await install(next, old)
  await eventually(() => expect(cluster.nodes.map(node => node.status().access!.rotating)).not.toContain(true))
  cluster.write('token', cluster.token('app', { write: ['a/'] }, next))
  await install(next)
  await eventually(() => expect(stale.get('a/0')).rejects.toMatchObject({ code: 'STORE_UNAUTHENTICATED' }))
  cluster.write('a', '')
  await eventually(() => expect(cluster.lines.join()).toContain('the previous secrets stay in use'))
  await traffic.progress()
  await traffic.stop()
  expect(closed).toEqual([])
  expect((await cluster.fetch('/status', cluster.token('ops', { monitor: true }, next))).status).toBe(200)
})

test('a client avoids a single node that does not know its secret yet', async () => {
  const cluster = createCluster()
  const next = createSecret()
  await cluster.form(2, { secretFile: cluster.write('both', `${next}\n${cluster.secret}`) })
  const behind = await cluster.start({ seeds: cluster.addresses })
  const db = await cluster.connect({ token: cluster.token('app', { write: ['a/'] }, next) })
  cluster.nodes.push(behind)
  await eventually(() => expect(behind.status().partitions.leading).toBeGreaterThan(0))
  const traffic = await startTraffic(db, 'a/')
  await traffic.progress()
  await traffic.stop()
  expect(behind.status().access!.refusals).toBeGreaterThan(0)
})

test('an expired token ends its connection, and a client with a function continues with the next token', async () => {
  const cluster = createCluster()
  await cluster.form(1)
  let issued = 0
  const renewing = (): string => cluster.token(`app-${++issued}`, { write: ['a/'], ttlMs: 2000 })
  const traffic = await startTraffic(await cluster.connect({ token: renewing }), 'a/')
  const token = cluster.token('brief', { write: ['a/'], ttlMs: 3000 })
  const [db, stream] = await Promise.all([cluster.connect({ token }), cluster.fetch('/changes?prefix=a/none', token)])
  await Promise.all([
    expect(db.watch('a/none')[Symbol.asyncIterator]().next()).rejects.toThrow("the token 'brief' expired at"),
    expect(stream.text()).rejects.toThrow()
  ])
  await eventually(() => expect(issued).toBeGreaterThan(1))
  await traffic.progress()
  await traffic.stop()
})

extendedTest('turns access control on with two rolling restarts, without a failed operation', async () => {
  const cluster = createCluster()
  await cluster.form(3, { secretFile: undefined })
  const restartAll = async (options: Partial<NodeOptions>, traffic: { progress(): Promise<void> }): Promise<void> => {
    for (const [index, node] of cluster.nodes.entries()) {
      const [listen, directory] = [node.address, join(cluster.folder, `node-${index}`)]
      await node.close()
      const restarted = (cluster.nodes[index] = await cluster.start({ listen, directory, ...options }))
      await eventually(() => expect(restarted.status().partitions).toMatchObject({ replicas: 8, incomplete: 0 }))
      await traffic.progress()
    }
  }
  const anonymous = await cluster.connect({})
  const before = await startTraffic(anonymous, 'before/')
  await expect(cluster.as('early', { admin: true })).rejects.toThrow('has no cluster secret')
  await restartAll({ anonymous: 'all' }, before)
  const connections = (): number =>
    cluster.nodes.reduce((sum, node) => sum + node.status().access!.anonymousConnections, 0)
  expect(connections()).toBeGreaterThan(0)
  const after = await startTraffic(await cluster.as('app', { write: ['after/'] }), 'after/')
  await before.stop()
  await anonymous.close()
  await eventually(() => expect(connections()).toBe(0))
  await restartAll({}, after)
  await after.stop()
  await expect(cluster.connect({})).rejects.toMatchObject({ code: 'STORE_UNAUTHENTICATED' })
})
