/**
 * Bursts of reads whose responses exceed a node's budget: all succeed, no value is read more than twice, the queued
 * responses stay within the budget, and every reservation is released.
 */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/index.ts'
import {
  type Recipient,
  type Reservation,
  ResponseBudget
} from '../../../../store/server/node/calls/response-budget.ts'
import { Responder } from '../../../../store/server/node/calls/responder.ts'
import { PinnedPartitions } from '../../../../store/server/partitions/reads/pinned-partitions.ts'
import { KeyLookup } from '../../../../store/server/replication/leader/reads.ts'
import type { ReplicaResponse } from '../../../../store/server/replication/protocol/effects.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'

const NODES = ['a', 'b', 'c']
const CLIENTS = ['client-2', 'client-3', 'client-4']
const PARTITIONS = 8
const KEYS = 8
const VALUE_BYTES = 70_000
const BUDGET_BYTES = 1_000_000
const GETS = 120
/** 100 Mbit/s, which is much slower than the disks. */
const LINK = Object.freeze({ latencyMs: 1, bandwidthBytesPerMs: 12_500 })

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)
const valueOf = (key: string): string => key.padEnd(VALUE_BYTES, '.')

afterEach(() => {
  vi.restoreAllMocks()
})

/** Observes all nodes. */
function observe() {
  const seen = {
    reads: 0,
    smallRefusals: 0,
    refusedConnections: new Set<number>(),
    queuedBytesMax: 0,
    reservations: [] as Reservation[]
  }
  const count = (response: ReplicaResponse): ReplicaResponse => {
    if (response.kind === 'values')
      seen.reads += response.values.filter(value => (value?.length ?? 0) >= VALUE_BYTES).length
    return response
  }
  const [{ response }, { values }] = [KeyLookup.prototype, PinnedPartitions.prototype]
  const [{ add, reserve }, { overBudget, send }] = [ResponseBudget.prototype, Responder.prototype]
  vi.spyOn(KeyLookup.prototype, 'response').mockImplementation(function (this: KeyLookup, ttlOf) {
    return count(response.call(this, ttlOf))
  })
  vi.spyOn(PinnedPartitions.prototype, 'values').mockImplementation(async function (this: PinnedPartitions, ...args) {
    return count(await values.apply(this, args))
  })
  vi.spyOn(Responder.prototype, 'send').mockImplementation(function (this: Responder, ...args) {
    if (args[2].kind === 'page') seen.reads += Math.floor(args[2].page.bytes.length / VALUE_BYTES)
    send.apply(this, args)
  })
  vi.spyOn(Responder.prototype, 'overBudget').mockImplementation(function (this: Responder, remote, bytes) {
    if (bytes < VALUE_BYTES) seen.smallRefusals++
    seen.refusedConnections.add(remote.connectionId)
    return overBudget.call(this, remote, bytes)
  })
  vi.spyOn(ResponseBudget.prototype, 'reserve').mockImplementation(function (this: ResponseBudget, ...args) {
    const reservation = reserve.apply(this, args)
    if (reservation !== undefined) seen.reservations.push(reservation)
    return reservation
  })
  const recipients = new Map<ResponseBudget, Map<number, Recipient>>()
  vi.spyOn(ResponseBudget.prototype, 'add').mockImplementation(function (this: ResponseBudget, recipient, bytes) {
    const own = (recipients.get(this) ?? new Map<number, Recipient>()).set(recipient.connectionId, recipient)
    recipients.set(this, own)
    const queued = [...own.values()].reduce((sum, one) => sum + one.queuedBytes(), bytes)
    seen.queuedBytesMax = Math.max(seen.queuedBytesMax, queued)
    add.call(this, recipient, bytes)
  })
  return seen
}

/** Starts a cluster in which node `c` leads all of `keys`, and has never read a large value. */
async function setUp(seed: number, answerBytesMax = BUDGET_BYTES) {
  const world = createTestWorld(seed)
  return await world.run(async () => {
    const options = { expect: NODES.length, partitions: PARTITIONS, answerBytesMax }
    const nodes = await Promise.all(NODES.map(name => world.startNode(name, options)))
    const writer = await world.connect()
    await writer.waitFor('balanced')
    const [small, ...keys] = range(200)
      .map(key => `k${key}`)
      .filter(key => nodes[2]!.replicas.get(partitionOf(key, PARTITIONS))?.isLeading)
      .slice(0, KEYS + 1) as [string, ...string[]]
    await writer.put(small, 'small')
    for (const key of keys) await writer.put(key, valueOf(key))
    const clients: Client[] = []
    for (const _ of CLIENTS) clients.push(await world.connect())
    await world.sleep(3000)
    // Retries compete for room only if they arrive while others are being read.
    for (const name of NODES) world.disk(name).readSlowness = 40
    const keyOf = (index: number): string => keys[index % KEYS]!
    return { world, clients, db: clients[0]!, small, keys, keyOf, seen: observe() }
  })
}

type Scene = Awaited<ReturnType<typeof setUp>>

/** Starts all gets at once, and checks their values. */
async function burst(keyOf: Scene['keyOf'], get: (key: string, index: number) => Promise<unknown>): Promise<void> {
  const isRight = await Promise.all(range(GETS).map(async n => (await get(keyOf(n), n)) === valueOf(keyOf(n))))
  expect(isRight).not.toContain(false)
}

/** Each reads `GETS` large values. */
const BURSTS: Record<string, (scene: Scene) => Promise<unknown>> = {
  gets: ({ db, keyOf }) => burst(keyOf, key => db.get(key)),
  'gets of one key': ({ db, keyOf }) =>
    burst(
      () => keyOf(0),
      key => db.get(key)
    ),
  'gets of several clients': ({ clients, keyOf }) => burst(keyOf, (key, n) => clients[n % clients.length]!.get(key)),
  'large gets among small ones': ({ world, db, small, keyOf }) =>
    Promise.all([
      burst(keyOf, key => db.get(key)),
      ...range(300).map(async n => {
        await world.sleep(3 * n)
        expect(await db.get(small)).toBe('small')
      })
    ]),
  getMany: ({ db, keys }) => Promise.all(range(GETS / KEYS).map(() => db.getMany(keys))),
  getEntries: ({ db, keys }) => Promise.all(range(GETS / KEYS).map(() => db.getEntries(keys))),
  'stale gets': ({ db, keyOf }) => burst(keyOf, key => db.get(key, { consistency: 'stale' })),
  'session gets': ({ db, keyOf }) => burst(keyOf, key => db.get(key, { consistency: 'session' })),
  'gets from a snapshot': async ({ db, keyOf }) => {
    const snapshot = db.snapshot()
    await burst(keyOf, key => db.get(key, { snapshot }))
    await snapshot.close()
  },
  'gets in transactions': ({ db, keyOf }) => burst(keyOf, key => db.transaction(tx => tx.get(key))),
  scans: ({ db, keyOf }) => burst(keyOf, async key => (await db.values({ gte: key, lte: key }).all())[0]),
  'relayed gets': async ({ world, db, small, keyOf }) => {
    world.partition([CLIENTS[0]!], ['c'])
    await db.get(small)
    await burst(keyOf, key => db.get(key))
  }
}

describe('a burst of large reads', () => {
  test.each(Object.keys(BURSTS))('%s: all succeed, and no value is read more than twice', async name => {
    const scene = await setUp(1)
    const { world, seen } = scene
    world.link(CLIENTS, NODES, LINK)
    await world.run(() => BURSTS[name]!(scene))
    expect(seen.reservations.length).toBeGreaterThan(0)
    expect(seen.reservations.filter(({ bytes }) => bytes > 0)).toEqual([])
    expect(seen.reads).toBeGreaterThan(GETS)
    expect(seen.reads).toBeLessThanOrEqual(2 * GETS)
    expect(seen.smallRefusals).toBe(0)
    expect(seen.queuedBytesMax).toBeLessThanOrEqual(BUDGET_BYTES)
  })

  test('values that are larger than the whole budget are sent one at a time', async () => {
    const { world, db, keys, seen } = await setUp(1, VALUE_BYTES / 2)
    world.link(CLIENTS, NODES, LINK)
    await world.run(() => Promise.all(keys.map(key => db.get(key))))
    expect(seen.reads).toBeLessThanOrEqual(2 * KEYS)
  })

  test('a client behind a thin link leaves room for the large gets of another', async () => {
    const { world, clients, db, keys, keyOf, seen } = await setUp(1)
    world.link([CLIENTS[0]!], NODES, { ...LINK, bandwidthBytesPerMs: 10 })
    await world.run(async () => {
      const slow = Promise.allSettled(range(30).map(n => db.get(keyOf(n))))
      await world.sleep(1000)
      for (const key of keys) await clients[1]!.get(key)
      expect(seen.refusedConnections.size).toBe(1)
      await db.close()
      await slow
    })
  })

  const FAULTS: Record<string, (scene: Scene) => void> = {
    'the client crashes': ({ world }) => world.crash(CLIENTS[0]!),
    'the leader is cut off from its followers': ({ world }) => world.partition(['a', 'b'], ['c']),
    'the client is cut off from the leader': ({ world }) => world.partition([CLIENTS[0]!], ['c'])
  }

  test.each(Object.keys(FAULTS))('reservations are released when %s', async name => {
    const scene = await setUp(2)
    const { world, clients, db, keyOf, seen } = scene
    world.link(CLIENTS, NODES, LINK)
    await world.run(async () => {
      void Promise.allSettled(range(GETS).map(n => db.get(keyOf(n))))
      while (!seen.reservations.some(({ bytes }) => bytes > 0)) await world.sleep(0.1)
      FAULTS[name]!(scene)
      await world.sleep(12_000)
      world.heal()
      await clients[1]!.waitFor('healthy')
      await burst(keyOf, key => clients[1]!.get(key))
    }, 60_000)
    expect(seen.reservations.filter(({ bytes }) => bytes > 0)).toEqual([])
  })
})
