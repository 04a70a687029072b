/**
 * Requests that meet an overdue key find it expired, however far the leader's own removals are behind.
 *
 * The model knows when each key was written and what every request saw. A key is never missing before its TTL, never
 * present after it, and never present again once a request has missed it, whichever node leads.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { BACKLOG, backlogged, holds, PARTITIONS } from '../scenarios/expiry-backlog.ts'

const WRITERS = 5
/** Covers the drift of the clocks. */
const TOLERANCE = 0.02
/** Covers the time without a leader in an orderly handover. */
const HANDOVER_MS = 100

interface Code {
  /** The only key with `prefix`. Its tag follows the prefix, so a scan of the prefix covers all partitions. */
  readonly key: string
  readonly prefix: string
  readonly version: number
  readonly ttlMs: number
  readonly sentAt: number
  readonly writtenAt: number
  /** When the first request that missed the key had its response. */
  missedAt: number
}

/** Resolves to true if the request found the value. */
type Observer = (client: Client, code: Code) => Promise<boolean>

const READS: Readonly<Record<string, Observer>> = {
  get: async (client, { key }) => (await client.get(key)) !== undefined,
  getMany: async (client, { key }) => (await client.getMany([`${key} absent`, key, key]))[1] !== undefined,
  has: (client, { key }) => client.has(key),
  getEntry: async (client, { key }) => (await client.getEntry(key)) !== undefined,
  entries: async (client, { prefix }) => (await client.iterator({ prefix }).all()).length > 0,
  keys: async (client, { prefix }) => (await client.keys({ prefix, reverse: true }).all()).length > 0,
  count: async (client, { prefix }) => (await client.count({ prefix })) > 0,
  countOfTag: async (client, { key }) => (await client.count({ prefix: key })) > 0,
  transaction: (client, { key }) => client.transaction(async tx => (await tx.get(key)) !== undefined),
  lockingTransaction: (client, { key }) =>
    client.transaction(async tx => {
      const value = await tx.get(key)
      for (const other of 'abcd') await tx.put(`other/${other}${key.length}`, key)
      return value !== undefined
    }),
  transactionRange: (client, { key }) =>
    client.transaction(async tx => (await tx.iterator({ prefix: key }).all()).length > 0),
  command: async (client, { key }) => (await client.run('swap', { key }, { tag: key })) !== null,
  commandRange: async (client, { key }) =>
    (await client.run<string[]>('list', { prefix: key }, { tag: key })).length > 0
}

/** Each is the last request for its key, and leaves a value without a TTL if it has any effect. */
const WRITES: Readonly<Record<string, Observer>> = {
  ifAbsent: async (client, { key }) => !(await holds(client.put(key, '5', { ifAbsent: true }))),
  ifVersion: (client, { key, version }) => holds(client.put(key, '5', { ifVersion: version })),
  batch: (client, { key, version }) =>
    holds(
      client.batch([
        { type: 'put', key, value: '5', ifVersion: version },
        ...[...'abcd'].map(other => ({ type: 'put' as const, key: `other/${other}`, value: key }))
      ])
    ),
  increment: async (client, { key }) => (await client.increment(key, 1, { keepTtl: false })) === 2,
  touch: (client, { key }) => client.touch(key, { ttlMs: Infinity })
}

class Model {
  readonly problems: string[] = []
  /** The kinds of requests that have met an overdue key before any other request. */
  readonly firstToMiss = new Set<string>()
  /** By key, whether it must end with a value, and how many expiry events it may have had. */
  readonly endings = new Map<string, { readonly lasts: boolean; readonly events: readonly number[] }>()
  /** Since when every partition has had a leader. Infinity during a fault. */
  stableSince = 0
  isOver = false
  readonly #cluster: StoreCluster
  readonly #random: Simulation['random']
  readonly #expired: Code[] = []
  #codes = 0

  constructor(cluster: StoreCluster) {
    this.#cluster = cluster
    this.#random = cluster.simulation.random.fork('overdue')
  }

  get #now(): number {
    return this.#cluster.simulation.nowMs
  }

  #sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.#cluster.simulation.clock.setTimer(Math.max(0, ms), resolve))
  }

  async work(client: Client): Promise<void> {
    while (!this.isOver) {
      await this.#live(client)
      if (this.#expired.length > 0) await this.#observe(client, this.#random.pick(this.#expired.slice(-10)), READS)
    }
  }

  /** Writes a key with a TTL, and makes requests for it around the end of the TTL. */
  async #live(client: Client): Promise<void> {
    const random = this.#random
    const prefix = `code/${++this.#codes}/`
    const [key, ttlMs, sentAt] = [`${prefix}{${this.#codes}}`, random.pick([50, 200, 500]), this.#now]
    const version = await client.putEntry(key, '1', { ttlMs })
    const code: Code = { key, prefix, version, ttlMs, sentAt, writtenAt: this.#now, missedAt: Infinity }
    const wait = (): Promise<void> => this.#sleep(sentAt + ttlMs + random.pick([-30, -3, 0, 3, 200, 200]) - this.#now)
    const read = (): Promise<boolean> => wait().then(() => this.#observe(client, code, READS))
    await Promise.all(Array.from({ length: random.pick([0, 1, 1, 3]) }, read))
    const ending = random.pick(['expires', 'condition', 'condition', 'overwritten'])
    await wait()
    if (ending === 'expires') {
      while (await this.#observe(client, code, READS)) await this.#sleep(50)
      this.#expired.push(code)
      this.endings.set(key, { lasts: false, events: [1] })
    } else if (ending === 'overwritten') {
      await Promise.all([client.get(key), client.put(key, '5'), client.count({ prefix })])
      this.endings.set(key, { lasts: true, events: code.missedAt < Infinity ? [1] : [0, 1] })
    } else {
      const name = random.pick(Object.keys(WRITES))
      const found = await this.#observe(client, code, WRITES, name)
      if (name === 'ifAbsent' && found) await client.put(key, '5')
      const lasts = found || name === 'ifAbsent' || name === 'increment'
      this.endings.set(key, { lasts, events: [found ? 0 : 1] })
    }
  }

  async #observe(
    client: Client,
    code: Code,
    observers: Readonly<Record<string, Observer>>,
    name = this.#random.pick(Object.keys(observers))
  ): Promise<boolean> {
    const { key, ttlMs, sentAt, writtenAt } = code
    const startedAt = this.#now
    const found = await observers[name]!(client, code)
    const isOverdue = startedAt > Math.max(writtenAt, this.stableSince) + ttlMs * (1 + TOLERANCE) + HANDOVER_MS
    if (found && startedAt > code.missedAt) this.problems.push(`${name} found ${key} after it had been missed`)
    if (found && isOverdue) this.problems.push(`${name} found ${key} ${startedAt - writtenAt - ttlMs} ms late`)
    if (!found && this.#now < sentAt + ttlMs * (1 - TOLERANCE)) this.problems.push(`${name} missed ${key} early`)
    if (!found && code.missedAt === Infinity) this.firstToMiss.add(name)
    if (!found) code.missedAt = Math.min(code.missedAt, this.#now)
    return found
  }
}

extendedTest.each(seedsToRun(2))(
  'keys expire on time and for good, behind a backlog and failovers (seed %i)',
  async seed => {
    const { cluster, client } = await backlogged(seed, 'backlog/')
    const { simulation } = cluster
    const { faults } = simulation.network
    const events = new Map<string, number>()
    const watch = await simulation.settle(client.watch('code/').ready())
    const watched = (async (): Promise<void> => {
      for await (const { key, reason } of watch) if (reason === 'expired') events.set(key, (events.get(key) ?? 0) + 1)
    })()
    const model = new Model(cluster)
    const workers = Promise.all(Array.from({ length: WRITERS }, () => model.work(cluster.client(60_000))))
    for (const fault of ['isolation', 'crash']) {
      await simulation.runFor(6000)
      const partition = partitionOf(`${seed} ${fault}`, PARTITIONS)
      const [leader] = [...cluster.nodes].find(([, node]) => node.replicas.get(partition)?.leader?.serving === true)!
      const others = [0, 1, 2].filter(index => index !== leader).map(index => cluster.addressOf(index))
      model.stableSince = Infinity
      // An isolated leader keeps its lease for a while, and its clock runs ahead of the next leader's.
      if (fault === 'isolation') faults.partition([cluster.addressOf(leader)], others)
      else cluster.crash(leader)
      await simulation.runFor(3000)
      if (fault === 'isolation') faults.heal()
      else cluster.start(leader)
      await simulation.runFor(4000)
      model.stableSince = simulation.nowMs
    }
    await simulation.runFor(3000)
    model.isOver = true
    await simulation.settle(workers)
    await simulation.runFor(2000)

    expect(model.problems).toEqual([])
    const lasting = [...model.endings].filter(([, { lasts }]) => lasts).map(([key]) => key)
    expect(await simulation.settle(client.keys({ prefix: 'code/' }).all())).toEqual(lasting.sort())
    for (const [key, ending] of model.endings) expect(ending.events, key).toContain(events.get(key) ?? 0)
    expect(cluster.oracle.expiring, 'the backlog has lasted').toBeGreaterThan(BACKLOG / 4)
    if (HAS_USUAL_SEEDS) expect(model.firstToMiss.size, 'kinds of requests').toBeGreaterThan(12)
    await simulation.settle(Promise.all([watch.return(), watched]))
  }
)

test.each<[string, (client: Client) => Promise<unknown>, unknown]>([
  ['a count', client => client.count({ prefix: 'cache/' }), 1],
  ['a scan of one key', client => client.keys({ prefix: 'cache/', limit: 1 }).all(), ['cache/{a}lasting']],
  ['a scan of a tag', client => client.values({ prefix: 'cache/{a}', reverse: true }).all(), ['1']],
  ['a command', client => client.run('list', { prefix: 'cache/{a}', limit: 1 }, { tag: '{a}' }), ['cache/{a}lasting']]
])('%s gets through a range of overdue keys in a few pages', async (_name, read, expected) => {
  const { cluster, client } = await backlogged(1, 'cache/{a}')
  const { simulation, pages } = cluster
  await simulation.settle(client.put('cache/{a}lasting', '1'))
  expect(await simulation.settle(read(client))).toEqual(expected)
  expect(pages.counts.requests).toBeLessThan(20)
  expect(cluster.oracle.expiring).toBe(0)
})

test('a command that is sent back to its client keeps its place before the next one', async () => {
  const { cluster, client } = await backlogged(1, 'cache/{a}')
  const run = (name: string, input: object) => client.run(name, input, { tag: '{a}' })
  const calls = [run('list', { prefix: 'cache/{a}' }), run('swap', { key: 'cache/{a}later', value: '1' })]
  expect((await cluster.simulation.settle(Promise.all(calls)))[0]).toEqual([])
})

test.each(['only reads', 'writes another key', 'deletes them'])(
  'a transaction that %s does not run again for each key that expires',
  async kind => {
    const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: PARTITIONS })
    const { simulation } = cluster
    const client = await cluster.connect()
    const keys = Array.from({ length: 100 }, (_, index) => `key ${index}`)
    await simulation.settle(Promise.all(keys.map((key, index) => client.put(key, '', { ttlMs: 100 + 10 * index }))))
    await simulation.runFor(200)
    let runs = 0
    const transaction = client.transaction(async tx => {
      runs++
      await tx.getMany(keys)
      await new Promise<void>(resolve => simulation.schedule(25, undefined, resolve))
      if (kind === 'writes another key') await tx.put('sum', '')
      if (kind === 'deletes them') for (const key of keys) await tx.del(key)
    })
    await simulation.settle(transaction)
    expect(runs).toBeLessThanOrEqual(3)
  }
)
