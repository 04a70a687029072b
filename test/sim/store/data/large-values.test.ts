/** Large values cross a thin link between a client and a node once, and real failures are still noticed in time. */
import { expect, test } from 'vitest'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { requestsIn } from '../../../unit/store/client/fixture.ts'

const NODES = ['a', 'b', 'c']
const CLIENT = 'client-1'
const PATIENT = { deadlineMs: 120_000 }
const BYTES = 2_000_000

interface Network {
  readonly mbit: number
  /** Whether the nodes are behind thin links too. */
  readonly sites?: boolean
  /** Whether the transports lack `sinceProgressMs`. */
  readonly plugged?: boolean
  /** Whether the client cannot reach the leader. */
  readonly relayed?: boolean
}

/** Stores `count` values of BYTES in total in a single partition, and then slows the network. */
async function setUp({ mbit, sites, plugged, relayed }: Network, count = 1) {
  const world = createTestWorld(mbit)
  const value = 'x'.repeat(BYTES / count)
  const keys = Array.from({ length: count }, (_, index) => `key${index}`)
  return world.run(async () => {
    const nodes = await world.startCluster(NODES, { partitions: 1 })
    const db = await world.connect()
    await db.waitFor('healthy')
    for (const key of keys) await db.put(key, value)
    await world.sleep(2000)
    const leader = NODES[nodes.findIndex(node => node.status().partitions.leading > 0)]!
    const shape = { latencyMs: 75, bandwidthBytesPerMs: mbit * 125 }
    const link = world.link([CLIENT], NODES, shape)
    if (sites) NODES.forEach((name, index) => world.link([name], [NODES.at(index - 1)!], shape))
    for (const name of plugged ? [CLIENT, ...NODES] : [])
      Object.assign(world.environment(name).transport, { sinceProgressMs: undefined })
    if (relayed) world.disturb({ blocked: true }, CLIENT, leader)
    await db.put('small', 'value')
    const operations = {
      put: () => Promise.all(keys.map(key => db.put(key, value, PATIENT))),
      get: () => Promise.all(keys.map(key => db.get(key, PATIENT))),
      stale: () => Promise.all(keys.map(key => db.get(key, { ...PATIENT, consistency: 'stale' }))),
      snapshot: () => db.getMany(keys, { ...PATIENT, snapshot: db.snapshot() }),
      scan: () => db.iterator(PATIENT).all()
    }
    return { world, db, link, leader, operations }
  })
}

test.each([
  ['put', 1, { mbit: 1 }],
  ['put', 20, { mbit: 1 }],
  ['put', 1, { mbit: 2, sites: true }],
  ['put', 1, { mbit: 1, sites: true, relayed: true }],
  ['put', 1, { mbit: 2, sites: true, plugged: true }],
  ['get', 1, { mbit: 1 }],
  ['get', 10, { mbit: 1 }],
  ['get', 1, { mbit: 1, sites: true, relayed: true }],
  ['stale', 1, { mbit: 10 }],
  ['stale', 1, { mbit: 5, plugged: true }],
  ['snapshot', 1, { mbit: 2 }],
  ['scan', 20, { mbit: 1 }]
] as const)('%s of %i values sends each once: %j', async (kind, count, network) => {
  const { world, link, operations } = await setUp(network, count)
  await world.run(async () => {
    await operations[kind]()
    await world.sleep(5000)
  })
  expect(link.bytes / BYTES).toBeGreaterThan(1)
  expect(link.bytes / BYTES).toBeLessThan(1.05)
})

test.each([
  ['put', 1],
  ['put', 20],
  ['get', 1],
  ['get', 50]
] as const)('small requests overtake a %s of %i values, which fills the link', async (kind, count) => {
  const { world, db, operations } = await setUp({ mbit: 3 }, count)
  await world.run(async () => {
    const start = world.now
    const done = operations[kind]().then(() => world.now - start)
    for (let round = 0; round < 8; round++) await db.put('small', 'value', { deadlineMs: 800 })
    expect(BYTES / (await done) / 375).toBeGreaterThan(0.85)
  })
})

test('a get finishes although its transport hides a silence that exceeds the timeout', async () => {
  const { world, link, operations } = await setUp({ mbit: 1, plugged: true }, 4)
  await world.run(operations.get)
  expect(link.bytes / BYTES).toBeLessThan(4)
})

test.each([
  ['get', 'loses power', 1100],
  ['put', 'loses power', 1600],
  ['put', 'loses its followers', 3000]
] as const)('a %s moves on if its leader %s halfway', async (kind, fault, withinMs) => {
  const { world, leader, operations } = await setUp({ mbit: 5, sites: true })
  await world.run(async () => {
    const done = operations[kind]()
    await world.sleep(fault === 'loses power' ? 2000 : 5000)
    if (fault === 'loses power') world.crash(leader, { power: true })
    else for (const name of NODES) if (name !== leader) world.disturb({ cut: true }, name, leader)
    const { transport } = world.environment(CLIENT)
    const send = transport.send.bind(transport)
    let hasMovedOn = false
    transport.send = (to, channel, message, stream) => {
      hasMovedOn ||= requestsIn(message).some(request => 'relay' in request)
      send(to, channel, message, stream)
    }
    await world.sleep(withinMs)
    expect(hasMovedOn).toBe(true)
    world.heal()
    await done
  })
})

test('a lost request is resent after one timeout, although data moves on its connection', async () => {
  const { world, db, operations } = await setUp({ mbit: 3 })
  await world.run(async () => {
    const done = operations.put()
    await world.sleep(300)
    const { transport } = world.environment(CLIENT)
    const send = transport.send.bind(transport)
    transport.send = () => void (transport.send = send)
    expect(await db.get('small', { deadlineMs: 2000 })).toBe('value')
    await done
  })
})

test("a snapshot's large request is sent once", async () => {
  const { world, db, link } = await setUp({ mbit: 1 })
  const keys = Array.from({ length: 900 }, (_, index) => String(index).padEnd(1000, 'k'))
  await world.run(() => db.getMany(keys, { ...PATIENT, snapshot: db.snapshot() }))
  expect(link.bytes / 900_000).toBeLessThan(1.05)
})

test('a pause of all nodes does not make calls miss the next failover', async () => {
  const world = createTestWorld(3)
  await world.run(async () => {
    await world.startCluster(NODES)
    const db = await world.connect()
    const keys = Array.from({ length: 12 }, (_, index) => `k${index}`)
    for (const key of keys) await db.put(key, 'old')
    await world.sleep(500)
    for (const name of NODES) world.pause(name)
    const puts = Promise.all(keys.map(key => db.put(key, 'new')))
    await world.sleep(2500)
    for (const name of NODES) world.resume(name)
    await world.sleep(2)
    world.pause('a')
    await puts
    expect(new Set(await db.getMany(keys))).toEqual(new Set(['new']))
  })
})

test('a client connects although its view takes longer than a timeout, and is sent it once', async () => {
  const world = createTestWorld(1)
  const { transport } = world.environment('a')
  const receive = transport.receive.bind(transport)
  // A field that clients ignore makes the view as large as that of a big cluster.
  const padding = new Uint8Array(300_000)
  transport.receive = (channel, receiver) =>
    receive(channel, (message, from) =>
      receiver(message, {
        ...from,
        reply: (response, stream) => from.reply({ ...(response as object), padding }, stream)
      })
    )
  const link = world.link([CLIENT], ['a'], { bandwidthBytesPerMs: 125 })
  await world.run(async () => {
    await world.startCluster(['a'])
    await world.connect()
    await world.sleep(5000)
  })
  expect(link.bytes / padding.length).toBeCloseTo(1, 1)
})
