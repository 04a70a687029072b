/**
 * Snapshots in simulated clusters: the interleavings and limits that the random scenario (transaction-scenario.ts)
 * rarely reaches. The rules are in store/docs/internals/transactions.md.
 */
import { describe, expect, test } from 'vitest'
import { CHANNELS, type Transport } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { Exporter } from '../../../../store/bulk/exporter.ts'
import { Client } from '../../../../store/client/client.ts'
import { fillCoreOptions } from '../../../../store/client/base/options.ts'
import { Runner } from '../../../../store/client/calls/runner.ts'
import { takeClusterSnapshot } from '../../../../store/client/snapshot/backup-snapshot.ts'
import { requestStep } from '../../../../store/client/snapshot/pin-set.ts'
import type { Snapshot } from '../../../../store/client/snapshot/snapshot.ts'
import { decodeCallBlock, isCallBlock } from '../../../../store/server/node/calls/call-block.ts'
import { decodeRecords } from '../../../../store/protocol/backup-page.ts'
import type { TwoPhaseMessage } from '../../../../store/protocol/client-messages.ts'
import { SNAPSHOT_LIMITS } from '../../../../store/protocol/snapshot-messages.ts'
import { ranges } from '../../../../store/server/storage/base/layout.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { StoreDisks } from '../harness/disks.ts'

const PARTITIONS = 4
/** One key in each partition. Each is its own tag. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  let number = 0
  while (partitionOf(`key ${number}`, PARTITIONS) !== partition) number++
  return `key ${number}`
})

interface Message {
  readonly kind?: string
  readonly step?: { readonly kind: string }
}

/** True for a block with a two-phase call of this kind. */
const hasCall = (message: Message, kind: TwoPhaseMessage['kind']): boolean =>
  isCallBlock(message) &&
  decodeCallBlock(message).items.some(item => item.kind === 'call' && item.call.message.kind === kind)

/** Keeps back the matching messages of a transport's client channel. The result sends them, and stops matching. */
function keepBack(transport: Transport, matches: (to: string, message: Message) => boolean): () => void {
  const send = transport.send.bind(transport)
  const kept: Parameters<Transport['send']>[] = []
  transport.send = (...message) => {
    if (message[1] === CHANNELS.client && matches(message[0], message[2] as Message)) kept.push(message)
    else send(...message)
  }
  return () => {
    transport.send = send
    for (const message of kept) send(...message)
  }
}

const withCode = (code: string): Error => expect.objectContaining({ code }) as Error

/** A cluster in which every key is 'old'. `reader` takes the snapshots. */
async function formed(options: Partial<StoreClusterOptions> = {}) {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: PARTITIONS, ...options })
  const { simulation } = cluster
  const settle = simulation.settle.bind(simulation)
  await cluster.rest()
  const seeds = [...cluster.nodes.keys()].map(index => cluster.addressOf(index))
  const { transport, clock, random, log } = simulation.client('reader')
  const reader = new Client({ transport, clock, random, log }, { seeds })
  const writer = cluster.client(20_000)
  await settle(Promise.all([reader.open(), writer.open()]))
  for (const key of KEYS) await settle(writer.put(key, 'old'))
  const leaderOf = (key: string): number =>
    [...cluster.nodes].find(
      ([, { replicas }]) => replicas.get(partitionOf(key, cluster.options.partitions))?.leader?.serving === true
    )![0]
  const first = KEYS[0]!
  return {
    cluster,
    simulation,
    settle,
    reader,
    writer,
    transport,
    leaderOf,
    /** Two keys with different leaders. */
    keys: [first, KEYS.find(key => leaderOf(key) !== leaderOf(first))!] as [string, string],
    addressOf: (key: string) => cluster.addressOf(leaderOf(key)),
    read: (snapshot: Snapshot, keys = KEYS) => settle(reader.getMany(keys, { snapshot })),
    async taken(tag?: string): Promise<Snapshot> {
      const snapshot = reader.snapshot({ tag })
      await settle(snapshot.ready())
      return snapshot
    },
    async runner(): Promise<Runner> {
      const environment = simulation.client('runner')
      await environment.transport.start()
      const runner = new Runner(environment, fillCoreOptions({ seeds }))
      await settle(runner.refresh(10_000))
      return runner
    }
  }
}

const ALL_OLD = KEYS.map(() => 'old')

describe('commit barriers', () => {
  /** Delays the release of the second key, while another client writes the first key and then the second. */
  async function raceWithRelease(delayMs: number): Promise<{ seen: unknown[]; wasWritten: boolean }> {
    const { simulation, settle, reader, writer, transport, keys, addressOf, read } = await formed()
    const late = addressOf(keys[1])
    let isReleasing = false as boolean
    const deliver = keepBack(
      transport,
      (to, { step }) => step?.kind === 'release' && (isReleasing = true) && to === late
    )
    const snapshot = reader.snapshot()
    await simulation.run({ untilMs: simulation.nowMs + 1000, until: () => isReleasing, everyMs: 1 })
    await simulation.runFor(20)
    let isWritten = false
    const writing = writer
      .put(keys[0], 'new')
      .then(() => writer.put(keys[1], 'new'))
      .then(() => (isWritten = true))
    await simulation.runFor(delayMs)
    const wasWritten = isWritten
    deliver()
    await settle(writing)
    return { seen: await read(snapshot, keys), wasWritten }
  }

  test('a held partition acknowledges no write until it is pinned', async () => {
    expect(await raceWithRelease(100)).toEqual({ seen: ['old', 'old'], wasWritten: false })
  })

  test('a barrier expires, which voids the attempt', async () => {
    expect(await raceWithRelease(400)).toEqual({ seen: ['new', 'new'], wasWritten: true })
  })

  test('barriers that are never released stop commits for a tenth of the time, and briefly', async () => {
    const { cluster, simulation, settle, leaderOf, addressOf, runner: createRunner } = await formed()
    const runner = await createRunner()
    const { barrier } = cluster.nodes.get(leaderOf(KEYS[0]!))!.replicas.get(0)!.leader!
    let [heldMs, inRowMs, longestMs] = [0, 0, 0]
    for (let ms = 0; ms < 10_000; ms += 10) {
      if (ms % 100 === 0) await settle(requestStep(runner, addressOf(KEYS[0]!), { kind: 'hold', holdMs: 250 }, {}))
      await simulation.runFor(10)
      inRowMs = barrier.stopsCommits ? inRowMs + 10 : 0
      heldMs += Math.min(10, inRowMs)
      longestMs = Math.max(longestMs, inRowMs)
    }
    expect(heldMs).toBeGreaterThan(500)
    expect(heldMs).toBeLessThan(1700)
    expect(longestMs).toBeLessThanOrEqual(510)
  })

  test.each([
    { holdMs: 250, stallMs: 2000, waitMs: 0 },
    { holdMs: 250, stallMs: 60_000, waitMs: 0 },
    { holdMs: 1000, stallMs: 2000, waitMs: 5500 },
    { holdMs: 1000, stallMs: 60_000, waitMs: 0 }
  ])(
    'a barrier of $holdMs ms costs no more if its node stalls for $stallMs ms',
    async ({ holdMs, stallMs, waitMs }) => {
      const { cluster, simulation, settle, addressOf, read, taken, runner: createRunner } = await formed()
      const [runner, address] = [await createRunner(), addressOf(KEYS[0]!)]
      // All nodes stall, so that none is removed.
      const hosts = [...cluster.nodes.keys()].map(index => simulation.host(cluster.addressOf(index)))
      await settle(requestStep(runner, address, { kind: 'hold', holdMs }, {}))
      for (const host of hosts) host.pause()
      await simulation.runFor(stallMs)
      for (const host of hosts) host.resume()
      const located = await settle(requestStep(runner, address, { kind: 'locate' }, {}))
      expect(located.kind === 'located' && located.waitMs).toBeCloseTo(waitMs, -2)
      expect(await read(await taken())).toEqual(ALL_OLD)
    }
  )

  test.each(['all keys', 'a tag'])('a deposed leader supplies nothing to a snapshot of %s', async scope => {
    const { cluster, simulation, settle, reader, writer, leaderOf, read, taken } = await formed({ size: 5 })
    const key = KEYS[0]!
    await settle(reader.get(key))
    const deposed = cluster.addressOf(leaderOf(key))
    const others = [...cluster.nodes.keys()].map(index => cluster.addressOf(index)).filter(other => other !== deposed)
    simulation.network.faults.partition([deposed], others)
    // The reader must not learn that the node was removed.
    simulation.network.faults.block(others, ['reader'])
    await settle(writer.put(key, 'new'))
    const snapshot = reader.snapshot({ tag: scope === 'a tag' ? key : undefined })
    await simulation.runFor(300)
    simulation.network.faults.heal()
    expect(await read(snapshot, [key])).toEqual(['new'])
    expect(await read(await taken(), [key])).toEqual(['new'])
  })

  test('snapshots succeed while nodes join and crash', async () => {
    const { cluster, settle, read, taken } = await formed({ partitions: 32 })
    for (const disturb of [() => [cluster.start(3), cluster.start(4)], () => cluster.crash(1)]) {
      disturb()
      do {
        const snapshot = await taken()
        expect(await read(snapshot)).toEqual(ALL_OLD)
        await settle(snapshot.close())
        await cluster.simulation.runFor(150)
      } while (cluster.unrest() !== undefined && cluster.nodes.has(1))
    }
  })
})

describe('pins', () => {
  test('outlive their replicas and segments', async () => {
    const { cluster, simulation, settle, reader, writer, leaderOf, taken } = await formed({
      size: 4,
      segmentFiles: true,
      replication: { logDiskBytes: 1024 }
    })
    const entries = (value: string): [string, string][] =>
      Array.from({ length: 30 }, (_, index) => [`large ${index + 10}`, value.repeat(100)])
    const write = (value: string): Promise<void> =>
      settle(
        writer.batch(
          entries(value).map(([key, value]) => ({ type: 'put', key, value })),
          { atomic: false }
        )
      )
    await write('old')
    await simulation.runFor(5000)
    const index = leaderOf(KEYS[0]!)
    const segments = (): number => {
      const keys = [...simulation.disk(cluster.addressOf(index), 'data').content.entries(undefined, false)]
      return keys.filter(([key]) => key[0] === ranges.chunks.gte[0]).length
    }
    const snapshot = await taken()
    await write('new')
    await settle(writer.put('large and new', 'new'))
    await settle(cluster.nodes.get(index)!.drain())
    await cluster.rest()
    await simulation.runFor(2 * SNAPSHOT_LIMITS.pinIdleMs)
    expect(cluster.nodes.get(index)!.replicas.get(0)!.data).toBeUndefined()
    expect(await settle(reader.iterator({ prefix: 'large', snapshot }).all())).toEqual(entries('old'))
    const kept = segments()
    await settle(snapshot.close())
    await simulation.runFor(1000)
    expect(segments()).toBeLessThan(kept)
  })

  test('have the changes that are only in memory, at any time after a write', async () => {
    const { simulation, settle, writer, read, taken } = await formed()
    for (const ageMs of [0, 100, 400, 800, 1600, 3200]) {
      await settle(Promise.all(KEYS.map(key => writer.put(key, String(ageMs)))))
      await simulation.runFor(ageMs)
      expect(await read(await taken())).toEqual(KEYS.map(() => String(ageMs)))
    }
  })

  test('expire when their client stops renewing them', async () => {
    const { simulation, transport, read, taken } = await formed()
    const snapshot = await taken()
    keepBack(transport, (_, { step }) => step?.kind === 'renew')
    await simulation.runFor(SNAPSHOT_LIMITS.pinIdleMs + 2000)
    await expect(read(snapshot)).rejects.toMatchObject({
      code: 'SNAPSHOT_LOST',
      message: expect.stringContaining('did not renew') as string
    })
  })

  test('are limited in number', async () => {
    const { settle, taken } = await formed()
    const open: Snapshot[] = []
    while (open.length < SNAPSHOT_LIMITS.pinsMax) open.push(await taken(KEYS[0]))
    await expect(taken(KEYS[0])).rejects.toMatchObject({
      code: 'SNAPSHOT_FAILED',
      message: expect.stringContaining('256 open snapshots') as string
    })
    await expect(taken()).rejects.toThrow(withCode('SNAPSHOT_FAILED'))
    await settle(open.pop()!.close())
    await taken()
  })

  test.each(['crashes', 'hangs', 'restarts'])('are reported as lost if their node %s', async fate => {
    const { cluster, leaderOf, keys, read, taken, settle } = await formed()
    const snapshot = await taken()
    const index = leaderOf(keys[0])
    cluster.crash(index, fate === 'hangs')
    if (fate === 'restarts') {
      cluster.start(index)
      await settle(cluster.starts.get(index)!)
    }
    if (fate !== 'crashes') await cluster.simulation.runFor(10_000)
    await expect(read(snapshot, [keys[0]])).rejects.toThrow(withCode('SNAPSHOT_LOST'))
    expect(await read(snapshot, [keys[1]])).toEqual(['old'])
  })

  test("a backup's snapshot survives a power loss with durability 'os'", async () => {
    const { cluster, simulation, settle, writer, runner, leaderOf } = await formed({ durability: 'os' })
    const backups = await runner()
    await settle(writer.put(KEYS[0]!, 'new', { ttlMs: 600_000 }))
    // A power loss may happen to spare unsynced writes, so check the leader's disk too.
    const leader = cluster.nodes.get(leaderOf(KEYS[0]!))!
    const disk = simulation.host(leader.address).disk('data')
    const disks = new StoreDisks({ disk: () => disk.content, synced: () => disk.synced })
    const { commit } = leader.replicas.get(0)!.data!
    expect(disks.keeps(0, leader.storeId, commit)).toBe(false)
    const snapshot = await settle(takeClusterSnapshot(backups, { deadlineMs: 10_000 }))
    expect(disks.keeps(0, leader.storeId, commit)).toBe(true)
    const { page, next } = await settle(snapshot.readPage(0, new Uint8Array(0), { since: 0, fingerprints: false }))
    const [record] = decodeRecords(page.records)!
    expect([Buffer.from(record!.value!).toString(), next]).toEqual(['new', null])
    expect(record!.expires - snapshot.times[0]!).toBeGreaterThan(599_000)
    expect(snapshot.highestVersion).toBeGreaterThanOrEqual(record!.version)
    for (const index of [0, 1, 2]) cluster.crash(index)
    for (const index of [0, 1, 2]) cluster.start(index)
    expect(await settle(writer.getEntry(KEYS[0]!))).toMatchObject({ value: 'new', version: record!.version })
  })
})

describe('transactions', () => {
  /** Starts a transaction whose home has the first key, and keeps back the home's messages of one kind. */
  async function stalledAt(kind: 'finish' | 'prepare') {
    const fixture = await formed()
    const { simulation, writer, keys, addressOf } = fixture
    await fixture.settle(writer.put(keys[1], 'old', { ttlMs: 60_000 }))
    const third = KEYS.find(key => !keys.some(other => addressOf(other) === addressOf(key)))!
    const [home, stalled] = [addressOf(keys[0]), addressOf(kind === 'finish' ? keys[1] : third)]
    const { transport } = simulation.host(home).environment
    const resume = keepBack(transport, (to, message) => to === stalled && hasCall(message, kind))
    const committing = writer.batch([
      { type: 'put', key: keys[0], value: 'new, and the largest part' },
      { type: 'put', key: keys[1], value: 'new', keepTtl: true, ttlMs: 1 },
      { type: 'del', key: third }
    ])
    await simulation.runFor(100)
    return { ...fixture, written: [...keys, third], resume, committing }
  }
  const NEW = ['new, and the largest part', 'new', undefined]

  test('a snapshot between the decision and a finish has the whole transaction', async () => {
    const { settle, reader, keys, written, resume, committing, read, taken } = await stalledAt('finish')
    const [snapshot, ofTag] = [await taken(), await taken(keys[1])]
    resume()
    await settle(committing)
    expect(await read(snapshot, written)).toEqual(NEW)
    expect(await read(ofTag, [keys[1]])).toEqual(['new'])
    expect((await settle(reader.getEntry(keys[1], { snapshot })))?.ttlMs).toBeGreaterThan(50_000)
  })

  test('a transaction that is decided after the snapshot is not in it', async () => {
    const { settle, keys, written, resume, committing, read, taken } = await stalledAt('prepare')
    const [snapshot, ofTag] = [await taken(), await taken(keys[1])]
    resume()
    await settle(committing)
    expect(await read(snapshot, written)).toEqual(['old', 'old', 'old'])
    expect(await read(ofTag, [keys[1]])).toEqual(['old'])
  })

  test('a decision that is logged but not committed does not count', async () => {
    const fixture = await stalledAt('prepare')
    const { cluster, simulation, settle, keys, written, leaderOf, addressOf, resume, committing, read, taken } = fixture
    const { barrier, data } = cluster.nodes.get(leaderOf(keys[0]))!.replicas.get(0)!.leader!
    await settle(
      requestStep(await fixture.runner(), addressOf(keys[0]), { kind: 'hold', holdMs: 250, partitions: [0] }, {})
    )
    resume()
    await simulation.runFor(60)
    expect([barrier.stopsCommits, data.log.last - data.commit]).toEqual([true, 1])
    expect(await read(await taken(), written)).toEqual(['old', 'old', 'old'])
    await settle(committing)
  })

  test("a partition's position shows whether a prepared transaction counts", async () => {
    const { simulation, settle, keys, runner, resume, committing, addressOf } = await stalledAt('prepare')
    const backups = await runner()
    const partition = KEYS.indexOf(keys[1])
    const position = async (): Promise<string[]> =>
      (await settle(takeClusterSnapshot(backups, { deadlineMs: 10_000 }))).positions[partition]!.split(':')
    const undecided = await position()
    const { transport } = simulation.host(addressOf(keys[0])).environment
    resume()
    const finish = keepBack(transport, (_, message) => hasCall(message, 'finish'))
    await simulation.runFor(60)
    const decided = await position()
    expect([decided[0] === undecided[0], decided[1] === undecided[1]]).toEqual([true, false])
    expect(await position()).toEqual(decided)
    finish()
    await settle(committing)
  })
})

describe('the client', () => {
  test('keeps its later writes out of a snapshot, and its earlier writes in', async () => {
    const { simulation, settle, reader, transport, keys, read } = await formed()
    const deliver = keepBack(transport, (_, { kind }) => kind === 'snapshot')
    const [all, ofTag] = [reader.snapshot(), reader.snapshot({ tag: keys[0] })]
    const writes = [reader.put(keys[0], 'new'), reader.batch(keys.map(key => ({ type: 'put', key, value: 'new' })))]
    await simulation.runFor(300)
    deliver()
    await settle(Promise.all(writes))
    expect([await read(all), await read(ofTag, [keys[0]])]).toEqual([ALL_OLD, ['old']])
  })

  test('does not share a snapshot whose moment may have passed', async () => {
    const { simulation, settle, reader, writer, transport, keys, addressOf, read } = await formed()
    const late = addressOf(keys[1])
    const deliver = keepBack(transport, (to, { step }) => to === late && step?.kind === 'release')
    const first = reader.snapshot()
    await simulation.runFor(50)
    await settle(writer.put(keys[0], 'new'))
    const second = reader.snapshot()
    deliver()
    expect([await read(first, [keys[0]]), await read(second, [keys[0]])]).toEqual([['old'], ['new']])
  })

  test('fails a snapshot, and not its writes, while a partition is unavailable', async () => {
    const { cluster, simulation, settle, reader, read, taken } = await formed({ size: 5 })
    const membersOf = (partition: number): number[] =>
      [...cluster.nodes]
        .filter(([, { replicas }]) => replicas.get(partition)?.isMember === true)
        .map(([index]) => index)
    const victims = membersOf(0).slice(1)
    const keys = KEYS.filter((_, partition) => !victims.every(index => membersOf(partition).includes(index))) as [
      string
    ]
    for (const index of victims) cluster.crash(index)
    await simulation.runFor(3000)
    await expect(taken()).rejects.toThrow(withCode('PARTITION_UNAVAILABLE'))
    expect(await read(await taken(keys[0]), [keys[0]])).toEqual(['old'])
    const snapshot = reader.snapshot()
    await expect(settle(reader.put(keys[0], 'lost', { deadlineMs: 100 }))).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      definite: true
    })
    await settle(reader.put(keys[0], 'new'))
    await expect(read(snapshot)).rejects.toThrow(withCode('SNAPSHOT_FAILED'))
  })
})

describe('an export', () => {
  test.each([
    { destination: 'a file', value: 'new', isConsistent: true, warning: /starts over/ },
    {
      destination: 'a pipe, if it may be inconsistent',
      value: 'old',
      isConsistent: false,
      warning: /different moments/
    },
    { destination: 'a pipe' }
  ])(
    'to $destination shows one moment or says so when a node dies',
    async ({ destination, value, isConsistent, warning }) => {
      const { cluster, settle, writer, runner, leaderOf } = await formed({ partitions: 16 })
      const keys = Array.from({ length: 2500 }, (_, index) => `row ${index + 1000}`)
      await settle(
        writer.batch(
          keys.map(key => ({ type: 'put', key, value: 'old' })),
          { atomic: false }
        )
      )
      await cluster.simulation.runFor(5000)
      const [rows, warnings]: [string[][], string[]] = [[], []]
      const exporter = new Exporter(await runner(), Buffer.from('row'), {
        deadlineMs: 10_000,
        signal: new AbortController().signal,
        restart: destination === 'a file' ? async () => void rows.splice(0) : undefined,
        inconsistent: isConsistent === false,
        warn: message => warnings.push(message)
      })
      const exporting = async (): Promise<void> => {
        for await (const items of exporter.items()) {
          rows.push(...items.map(item => item.map(String)))
          if (cluster.nodes.size < 3) continue
          await writer.put(keys[0]!, 'new')
          cluster.crash(leaderOf(keys[0]!))
        }
      }
      if (warning === undefined) return await expect(settle(exporting())).rejects.toThrow(withCode('SNAPSHOT_LOST'))
      await settle(exporting())
      expect(rows.map(([key]) => key)).toEqual(keys)
      expect([rows[0]![1], exporter.isConsistent, warnings]).toEqual([
        value,
        isConsistent,
        [expect.stringMatching(warning)]
      ])
    }
  )
})

test.each([
  ['the cluster', false],
  ['a tag', true]
])('a snapshot of %s names the leaders that only a relay reaches, and raises no barrier', async (_, hasTag) => {
  const { transport, reader, keys, addressOf, settle, taken } = await formed()
  const cutOff = addressOf(keys[0])
  let barriers = 0
  const reconnect = keepBack(transport, (to, { step }) => {
    if (step?.kind === 'hold') barriers++
    return to === cutOff
  })
  expect(await settle(reader.get(keys[0]))).toBe('old')
  const tag = hasTag ? keys[0] : undefined
  await expect(taken(tag)).rejects.toMatchObject({
    code: 'SNAPSHOT_FAILED',
    message: expect.stringContaining(`this client cannot reach ${cutOff}, although other nodes can`) as string
  })
  expect(barriers).toBe(0)
  reconnect()
  await taken(tag)
})
