/** A slow request names what it has waited for, and nothing else is listed. Times are virtual. */
import { describe, expect, test, vi } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import {
  type ListedRequest,
  listedRequest,
  reportSlowRequests,
  SLOW_REQUESTS_QUERY
} from '../../../../store/health/slow-report.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import type { Command } from '../../../../store/server/commands/command.ts'
import type { Indexes } from '../../../../store/server/indexes/definition.ts'
import { KEPT_MS } from '../../../../store/server/meters/slow-log.ts'
import { LINGER_MS } from '../../../../store/server/meters/wait-sampler.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import { simulatedIndex, type SimulatedIndexOptions } from '../../indexes/simulated-index.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const PARTITIONS = 8

const partitionOfKey = (key: string): number => partitionOf(Buffer.from(key), PARTITIONS)

/** A cluster at rest, whose requests go to node 0 unless they name another key. */
class Scene {
  readonly cluster: StoreCluster
  db!: Client
  /** Keys of the partitions that nodes 0 and 1 lead. */
  key!: string
  otherKey!: string

  constructor(options: Partial<StoreClusterOptions>) {
    const nap: Command = (_store, ms: number) => this.wait(ms)
    const count: Command = async (store, key: string) => store.put(key, `${await store.get(key)}+`)
    const commands = { nap, count }
    this.cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS, commands, ...options })
  }

  static async of(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene(options)
    const { cluster } = scene
    await cluster.form()
    await cluster.rest()
    scene.db = await cluster.connect()
    await cluster.fill(scene.db, 30, 'value')
    await scene.sleep(3000)
    scene.key = scene.keyAt(0)
    scene.otherKey = scene.keyAt(1)
    return scene
  }

  keyAt(node: number, prefix = 'key '): string {
    const keys = Array.from({ length: 30 }, (_, index) => `${prefix}${index}`)
    return keys.find(key => this.cluster.nodes.get(node)?.replicas.get(partitionOfKey(key))?.isLeading)!
  }

  disk(node: number): Disk {
    return this.cluster.host(node).disk('data')
  }

  delayLink(from: number, to: number, latencyMs: number): void {
    const { cluster } = this
    cluster.simulation.network.faults.setLink(cluster.addressOf(from), cluster.addressOf(to), { latencyMs })
  }

  /** For code that runs within the simulation. */
  wait(ms: number): Promise<void> {
    return delay(this.cluster.host(0).environment.clock, ms)
  }

  sleep(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  /** Starts a transaction whose home is at node 0, and that locks `otherKey` from 400 to 800 ms from now. */
  slowTransaction(): Promise<unknown> {
    this.delayLink(0, 1, 400)
    const put = (key: string, value: string) => ({ type: 'put', key, value }) as const
    return this.db.batch([put(this.key, 'x'.repeat(100)), put(this.otherKey, '')], { atomic: true })
  }

  /** Runs until the calls have ended, and returns the cluster's slow requests. */
  async after(...calls: Promise<unknown>[]): Promise<ListedRequest[]> {
    const { simulation, nodes } = this.cluster
    await simulation.settle(Promise.all(calls))
    const members = [...nodes.values()].map(({ address }) => address)
    const report = await simulation.settle(
      reportSlowRequests(members, node => this.db[INTERNALS]().runner.ask(node, SLOW_REQUESTS_QUERY))
    )
    expect([...report.unreachable, ...report.olderNodes]).toEqual([])
    return report.requests.map(listedRequest)
  }

  /** Like `after`, with only the kind and the cause of each request. */
  async causes(...calls: Promise<unknown>[]): Promise<string[]> {
    return (await this.after(...calls)).map(({ kind, waitedFor }) => `${kind}: ${waitedFor}`).sort()
  }
}

const withIndex = (behaviour: Partial<SimulatedIndexOptions>): Partial<StoreClusterOptions> => ({
  size: 1,
  replicas: 1,
  indexes: (_node, { clock }): Indexes => ({
    search: simulatedIndex({ clock, prefix: 'docs/', violated: expect.fail, ...behaviour })
  })
})

describe('the cause is', () => {
  test('a lock for all that meet it, and the other partition for its transaction', async () => {
    const scene = await Scene.of()
    const { otherKey, cluster } = scene
    const [other, third] = [await cluster.connect(), await cluster.connect()]
    const transaction = scene.slowTransaction()
    await scene.sleep(450)
    const requests = await scene.after(
      transaction,
      other.get(otherKey),
      other.put(otherKey, 'plain'),
      other.count({ gte: otherKey, lte: otherKey }),
      third.batch([{ type: 'check', key: otherKey, ifAbsent: true }], { atomic: true }).catch(String)
    )
    const locked = requests.filter(({ node }) => node === cluster.addressOf(1))
    expect(locked.map(({ kind }) => kind).sort()).toEqual(['read', 'scan', 'transaction', 'write'])
    for (const request of locked) expect(request).toMatchObject({ waitedFor: 'lock', key: otherKey })
    expect(requests.filter(request => !locked.includes(request))).toMatchObject([
      { kind: 'transaction', waitedFor: 'partition', otherPartition: partitionOfKey(otherKey), key: scene.key }
    ])
  })

  test('a lock for a transaction that waits for the reservation of an older one', async () => {
    const scene = await Scene.of()
    const { db, key } = scene
    const add = (): Promise<void> =>
      db.transaction(async tx => {
        const value = await tx.get(key)
        await scene.wait(300)
        await tx.put(key, `${value}+`)
      })
    expect(new Set(await scene.causes(add(), add(), add()))).toEqual(new Set(['reserve: lock']))
  })

  test('the disk for writes and commands, if all disks are slow', async () => {
    const scene = await Scene.of()
    const { db, key, otherKey } = scene
    for (const node of [0, 1, 2]) scene.disk(node).stall(300)
    const causes = await scene.causes(db.put(key, ''), db.run('count', otherKey, { tag: otherKey }))
    expect(causes).toEqual(['command: disk', 'write: disk'])
  })

  test('the disk for reads and scans', async () => {
    const scene = await Scene.of({ size: 1, replicas: 1 })
    scene.disk(0).stall(300)
    expect(await scene.causes(scene.db.get('absent'), scene.db.keys().all())).toEqual(['read: disk', 'scan: disk'])
  })

  test('the disk for a transaction whose other partitions are on the same node', async () => {
    const scene = await Scene.of({ size: 1, replicas: 1 })
    scene.disk(0).syncSlowness = 200
    const puts = [...'abcdef'].map(key => ({ type: 'put', key, value: '' }) as const)
    expect(await scene.causes(scene.db.batch(puts, { atomic: true }))).toEqual(['transaction: disk'])
  })

  test('the followers if their disks are slow', async () => {
    const scene = await Scene.of()
    for (const node of [1, 2]) scene.disk(node).stall(300)
    const [request, ...others] = await scene.after(scene.db.put(scene.key, ''))
    expect(others).toEqual([])
    expect(request).toMatchObject({ kind: 'write', waitedFor: 'followers', partition: partitionOfKey(scene.key) })
    expect(request!.ms).toBeGreaterThan(280)
    expect(request!.ms).toBeLessThan(320)
  })

  test('the followers if they are far away, also for a read without a lease', async () => {
    const scene = await Scene.of()
    const { db, key } = scene
    for (const node of [1, 2]) scene.delayLink(0, node, 200)
    expect(await scene.causes(db.get(key), db.put(key, ''))).toEqual(['read: followers', 'write: followers'])
  })

  test.each([
    [100, 400, 'followers'],
    [300, 400, 'disk']
  ])('the longer of two waits: %i ms for the disk, and %i ms for the followers', async (own, theirs, cause) => {
    const scene = await Scene.of()
    for (const node of [0, 1, 2]) scene.disk(node).stall(node === 0 ? own : theirs)
    expect(await scene.causes(scene.db.put(scene.key, ''))).toEqual([`write: ${cause}`])
  })

  test('the event loop, and not the disk that the request was waiting for when the node paused', async () => {
    const scene = await Scene.of({ size: 1, replicas: 1 })
    scene.disk(0).stall(90)
    const put = scene.db.put('key', '')
    await scene.sleep(80)
    scene.cluster.host(0).pause()
    await scene.sleep(300)
    scene.cluster.host(0).resume()
    const [request, ...others] = await scene.after(put)
    expect(others).toEqual([])
    expect(request).toMatchObject({ kind: 'write', waitedFor: 'event-loop' })
    expect(request).not.toHaveProperty('isUpperBound')
  })

  test.each([
    ['was in use', 0, 300],
    ['was idle', 5000, 1500]
  ])('the event loop for a request that arrives during a pause of a node that %s', async (_, idleMs, pauseMs) => {
    const scene = await Scene.of({ size: 1, replicas: 1 })
    await scene.after(scene.db.get('key 0'))
    await scene.sleep(idleMs)
    scene.cluster.host(0).pause()
    await scene.sleep(pauseMs - 200)
    const get = scene.db.get('key 1')
    await scene.sleep(200)
    scene.cluster.host(0).resume()
    const requests = await scene.after(get.then(() => scene.db.get('key 2')))
    expect(requests).toMatchObject([{ kind: 'read', key: 'key 1', waitedFor: 'event-loop', isUpperBound: true }])
  })

  test('an election', async () => {
    const scene = await Scene.of()
    for (const node of [1, 2]) scene.delayLink(node, 3 - node, 100)
    scene.cluster.crash(0)
    expect(await scene.causes(scene.db.put(scene.key, ''))).toEqual(['write: election'])
  })

  test('a snapshot', async () => {
    const scene = await Scene.of()
    const { barrier } = scene.cluster.nodes.get(0)!.replicas.get(partitionOfKey(scene.key))!.leader!
    barrier.start()
    void scene.db.put(scene.key, '')
    await scene.sleep(300)
    expect(await scene.causes()).toEqual(['write: snapshot'])
  })

  test("a command's own code, and its tag for the next command", async () => {
    const scene = await Scene.of()
    const { db, key, cluster } = scene
    const other = await cluster.connect()
    const slow = db.run('nap', 300, { tag: key })
    await scene.sleep(10)
    const requests = await scene.after(slow, other.run('count', key, { tag: key }))
    expect(requests.toSorted((a, b) => a.command!.localeCompare(b.command!))).toMatchObject([
      { kind: 'command', command: 'count', waitedFor: 'tag', tag: key },
      { kind: 'command', command: 'nap', waitedFor: 'command', tag: key }
    ])
  })

  test('an earlier write of the same client', async () => {
    const scene = await Scene.of({ size: 1, replicas: 1 })
    const { db } = scene
    scene.disk(0).readSlowness = 3000
    const causes = await scene.causes(db.put('new', '1', { ifAbsent: true }), db.put('new', '2'))
    expect(causes).toEqual(['write: disk', 'write: earlier-write'])
  })

  test('the index for a slow query, and its backlog for the next one', async () => {
    const scene: Scene = await Scene.of(withIndex({ query: (ms: number) => scene.wait(ms) }))
    const requests = await scene.after(scene.db.query('search', 500, { tag: 'ada' }), scene.db.query('search', 0))
    const [slow, behind] = [requests.filter(({ tag }) => tag), requests.filter(({ tag }) => !tag)]
    expect(slow).toMatchObject([{ kind: 'query', index: 'search', tag: 'ada', waitedFor: 'index' }])
    expect(new Set(behind.map(({ waitedFor }) => waitedFor))).toEqual(new Set(['index-backlog']))
  })

  test('the backlog of an index whose updates are slow', async () => {
    let applyMs = 0
    const scene: Scene = await Scene.of(withIndex({ duringApply: () => applyMs > 0 && scene.wait(applyMs) }))
    applyMs = 300
    const causes = await scene.causes(scene.db.put('docs/a', '').then(() => scene.db.query('search')))
    expect(new Set(causes)).toEqual(new Set(['query: index-backlog']))
  })

  test('the relay at the node that forwards a request, and the real cause at the leader', async () => {
    const scene = await Scene.of()
    const { cluster, db, key } = scene
    cluster.simulation.network.faults.block(cluster.clientHosts, [cluster.addressOf(0)])
    await cluster.simulation.settle(db.put(key, ''))
    await cluster.simulation.settle(db.run('nap', 300, { tag: key }))
    cluster.simulation.network.faults.heal()
    expect(await scene.causes()).toEqual(['command: command', 'command: relay'])
  })
})

test('a healthy cluster lists and logs nothing, although clients wait for changes, jobs and locks', async () => {
  const scene = await Scene.of()
  const { db, cluster } = scene
  const logs = [0, 1, 2].map(node => vi.spyOn(cluster.host(node).environment.log, 'info'))
  const others = [await cluster.connect(), await cluster.connect()]
  void db.watch('none').next()
  void db.queue('mail').work(() => {})
  for (const [index, client] of [db, ...others].entries()) {
    void client.put(`online ${index}`, '', { ephemeral: true })
    void client.lock('contended')
  }
  for (let round = 0; round < 10; round++) {
    const calls = [db.keys().all(), db.increment('count'), db.transaction(tx => tx.put('a', `${round}`))]
    await cluster.simulation.settle(Promise.all([...calls, db.queue('mail').add(round)]))
    await scene.sleep(700)
  }
  expect(await scene.after()).toEqual([])
  expect(logs.flatMap(({ mock }) => mock.calls)).toEqual([])
})

test('a query of a declared index is listed with its fields and a better by, but without its values', async () => {
  const scene = await Scene.of()
  const declaration = { prefix: 'issues/', fields: { status: 'string' } } as const
  const index = await scene.cluster.simulation.settle(scene.db.createIndex('issues', declaration))
  await scene.sleep(5000)
  for (const node of [1, 2]) scene.delayLink(0, node, 200)
  const requests = await scene.after(index.find({ where: { status: 'private' }, limit: 1 }))
  expect(requests).toContainEqual(
    expect.objectContaining({ index: 'issues', fields: ['status'], by: ['status'], waitedFor: 'followers' })
  )
  expect(JSON.stringify(requests)).not.toContain('private')
})

test('a pause without requests is not blamed for the next request', async () => {
  const scene = await Scene.of({ size: 1, replicas: 1 })
  await scene.after(scene.db.get('key 0'))
  scene.cluster.host(0).pause()
  await scene.sleep(500)
  scene.cluster.host(0).resume()
  expect(await scene.after(scene.db.get('key 1'))).toEqual([])
})

test.each(['gives up', 'disconnects'])('a request is listed while it runs, and once when its client %s', async how => {
  const scene = await Scene.of()
  const { cluster, key } = scene
  const [client, aborting] = [await cluster.connect(), new AbortController()]
  const log = vi.spyOn(cluster.host(0).environment.log, 'info')
  await scene.after(client.put(key, ''))
  for (const node of [1, 2]) scene.disk(node).stall(450)
  client.put(key, '', { signal: aborting.signal }).catch(String)
  await scene.sleep(200)
  expect(await scene.after()).toMatchObject([{ isRunning: true, waitedFor: 'followers', key }])
  if (how === 'gives up') aborting.abort()
  else cluster.simulation.host(cluster.clientHosts.at(-1)!).crash()
  for (const ms of [150, 1000]) {
    await scene.sleep(ms)
    expect(await scene.after()).toMatchObject([{ error: 'STORE_ABORTED', waitedFor: 'followers', key }])
  }
  expect(log.mock.calls).toEqual([[expect.objectContaining({ code: 'STORE_ABORTED' }), 'a request was slow']])
})

test('a request that fails is listed with its error, whatever the wall clock does, until it is too old', async () => {
  const scene = await Scene.of({ size: 1, replicas: 1, driftPercent: 0 })
  scene.disk(0).stall(300)
  const put = scene.db.put('key 0', '', { ifAbsent: true }).catch(String)
  await scene.sleep(100)
  scene.cluster.host(0).setWallClock(86_400_000)
  const [request] = await scene.after(put)
  expect(request).toMatchObject({ error: 'CONDITION_FAILED', waitedFor: 'disk' })
  expect(request!.ms).toBeLessThan(320)
  await scene.sleep(KEPT_MS)
  expect(await scene.after()).toEqual([])
})

test('a command that exceeds its time limit is listed as failed', async () => {
  const scene = await Scene.of({ size: 1, replicas: 1 })
  const requests = await scene.after(scene.db.run('nap', 5000, { tag: 'ada' }).catch(String))
  expect(requests).toMatchObject([{ command: 'nap', error: 'COMMAND_FAILED', waitedFor: 'command' }])
})

test('an attempt that its client only has to send again is not listed as failed', async () => {
  const scene = await Scene.of({ size: 1, replicas: 1 })
  const fresh = await scene.cluster.connect()
  const first = scene.db.run('nap', 600, { tag: 'ada' })
  await scene.sleep(30)
  const requests = await scene.after(first, fresh.run('count', '{ada}n', { tag: 'ada' }))
  expect(requests).toContainEqual(expect.objectContaining({ waitedFor: 'tag' }))
  expect(requests.flatMap(({ error }) => error ?? [])).toEqual([])
})

test('a cluster at the lowest level lists slow requests too', async () => {
  const scene = await Scene.of({ levels: { min: LEVELS.min, max: LEVELS.min } })
  expect(await scene.causes(scene.db.run('nap', 300, { tag: scene.key }))).toEqual(['command: command'])
})

test('the timer stops soon after the last request', async () => {
  const scene = await Scene.of({ size: 1, replicas: 1 })
  await scene.after(scene.db.get('key 0'))
  await scene.sleep(LINGER_MS + 200)
  const { simulation } = scene.cluster
  let events = 0
  simulation.addInvariant(() => void events++)
  await scene.sleep(10_000)
  // The sampler alone would have 200.
  expect(events).toBeLessThan(100)
})
