/**
 * Reads of several keys (rules X14 and X15): what they cost, and that they show one moment and finish beside writers.
 * The transaction scenario judges them under all faults (transaction-workload.ts).
 */
import { describe, expect, test } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { Client } from '../../../../store/client/client.ts'
import type { Transaction } from '../../../../store/client/transactions/transaction.ts'
import { encodeRequest } from '../../../../store/protocol/client-codec.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/records/wire-limits.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { requestsIn } from '../../../unit/store/client/fixture.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const PARTITIONS = 4
const HOP_MS = 5
/** Every message takes the same time, disks take next to none, and no read is faster for a lease. */
const TIMED = {
  network: { latencyMs: HOP_MS, jitterMs: 0 },
  disk: { readMs: 0, writeMs: 0, syncMs: 0.001, jitterFactor: 0 },
  replication: { leaseMs: 0 }
}

const range = (length: number): number[] => Array.from({ length }, (_, index) => index)
/** One key in each partition. */
const KEYS = range(PARTITIONS).map(
  partition =>
    range(100)
      .map(number => `k${number}`)
      .find(key => partitionOf(key, PARTITIONS) === partition)!
)
const tagged = (count: number): string[] => range(count).map(number => `{tag}${number}`)
const fill = (client: Client, keys: readonly string[], value: string): Promise<void> =>
  client.batch(keys.map(key => ({ type: 'put', key, value })))

interface Scene {
  readonly cluster: StoreCluster
  readonly reader: Client
  readonly writer: Client
  /** The kinds of the reader's requests for data. */
  readonly sent: string[]
  /** Decides whether a request of the reader is sent. */
  readonly tap: { passes: (kind: string, send: () => void) => boolean }
  readonly settle: <T>(promise: Promise<T>) => Promise<T>
  readonly sleep: (ms: number) => Promise<unknown>
  /** Repeats each of `loops` while `work` runs. */
  readonly beside: <T>(loops: ((round: number) => Promise<unknown>)[], work: () => Promise<T>) => Promise<T>
}

async function formed(
  options: Partial<StoreClusterOptions> = {},
  limits: { operationsInFlightMax?: number } = {}
): Promise<Scene> {
  const cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS, ...options })
  const { simulation } = cluster
  await cluster.form()
  const writer = await cluster.connect()
  const { transport, clock, random, log } = simulation.client('reader')
  const sent: string[] = []
  const tap: Scene['tap'] = { passes: () => true }
  const send = transport.send.bind(transport)
  transport.send = (to, channel, message, stream) => {
    // The tap decides about each request of a bundle, so they travel one by one.
    for (const request of requestsIn(message)) {
      const sendOne = (): void => send(to, channel, encodeRequest(request), stream)
      if (request.kind !== 'view') sent.push(request.kind)
      if (tap.passes(request.kind, sendOne)) sendOne()
    }
  }
  const reader = new Client({ transport, clock, random, log }, { ...limits, seeds: [cluster.addressOf(0)] })
  const settle: Scene['settle'] = promise => simulation.settle(promise)
  await cluster.rest()
  await settle(fill(writer, KEYS, '0'))
  await settle(reader.getMany(KEYS))
  const beside: Scene['beside'] = (loops, work) => {
    let isOver = false
    const running = loops.map(async loop => {
      for (let round = 1; !isOver; round++) await loop(round)
    })
    const working = delay(clock, 20)
      .then(work)
      .finally(() => (isOver = true))
    return settle(Promise.all([working, ...running])).then(([result]) => result)
  }
  return { cluster, reader, writer, sent, tap, settle, sleep: ms => delay(clock, ms), beside }
}

const hammer = (client: Client, keys: readonly string[]): ((round: number) => Promise<void>)[] =>
  keys.map(key => round => client.put(key, String(round)))

const leaderOf = ({ nodes }: StoreCluster, key: string): number =>
  [...nodes].find(([, { replicas }]) => replicas.get(partitionOf(key, PARTITIONS))?.leader?.serving === true)![0]

describe('the cost without conflicts', () => {
  /** Returns the number of requests, and the duration as a multiple of that of a `get`. */
  async function costOf(scene: Scene, read: () => Promise<unknown>): Promise<[number, number]> {
    const { cluster, reader, sent, settle } = scene
    const timeOf = async (work: () => Promise<unknown>): Promise<number> => {
      const start = cluster.simulation.nowMs
      await settle(work())
      return cluster.simulation.nowMs - start
    }
    const getMs = await timeOf(() => reader.get('{tag}0'))
    sent.length = 0
    const trips = Math.ceil((await timeOf(read)) / getMs - 0.1)
    return [sent.length, trips]
  }

  test('one partition takes only its reads, and several take one more round trip', async () => {
    const scene = await formed(TIMED)
    const { reader, writer, settle } = scene
    await settle(fill(writer, tagged(1500), 'value'))
    for (const method of ['getMany', 'getEntries', 'hasMany'] as const) {
      const cost = (keys: string[]): Promise<[number, number]> => costOf(scene, () => reader[method](keys))
      expect(await cost([...tagged(5), '{tag}absent'])).toEqual([1, 1])
      expect(await cost(tagged(1025))).toEqual([2, 1])
      expect(await cost(tagged(2048))).toEqual([2, 1])
      expect(await cost(KEYS)).toEqual([2 * PARTITIONS, 2])
    }
    await costOf(scene, () => reader.getMany(KEYS, { consistency: 'session' }))
    expect(scene.sent).not.toContain('validate')
  })

  test('a read that one request holds takes one message beside writers too', async () => {
    const { reader, writer, sent, beside } = await formed()
    sent.length = 0
    await beside(hammer(writer, tagged(4)), async () => {
      for (let read = 0; read < 20; read++) await reader.getMany(tagged(4))
    })
    expect(sent).toEqual(Array(20).fill('read'))
  })
})

test('a read needs only the partitions of its keys, and delays only their writers', async () => {
  const { cluster, reader, writer, tap, settle, beside } = await formed({ ...TIMED, size: 4, replicas: 1 })
  const [lost, ...keys] = KEYS as [string, ...string[]]
  const served = keys.filter(key => leaderOf(cluster, key) !== leaderOf(cluster, lost))
  expect(served.length).toBeGreaterThan(1)
  cluster.crash(leaderOf(cluster, lost))
  // The locks stay until they expire, as if the reader had died.
  let reserves = 0
  tap.passes = kind => kind !== 'reserve' || ++reserves <= served.length
  const timeOf = async (key: string): Promise<number> => {
    const start = cluster.simulation.nowMs
    await writer.put(key, 'timed')
    return cluster.simulation.nowMs - start
  }
  const [other, locked] = await beside(hammer(writer, served), async () => {
    await reader.getMany(served)
    return await Promise.all([timeOf(`{${served[0]}}other`), timeOf(served[0]!)])
  })
  expect(other).toBeLessThan(3 * HOP_MS)
  expect(locked).toBeGreaterThan(500)
  expect(locked).toBeLessThan(1500)
  await expect(settle(reader.getMany(KEYS, { deadlineMs: 1000 }))).rejects.toBeInstanceOf(StoreError)
})

test('a key that is created and deleted between the read and its validation is a conflict', async () => {
  const { reader, writer, sent, tap, settle, sleep } = await formed()
  const delayed: (() => void)[] = []
  tap.passes = (kind, send) => kind !== 'validate' || delayed.push(send) === 0
  const reading = reader.getMany([KEYS[0]!, `{${KEYS[1]}}brief`])
  await settle(sleep(30))
  await settle(writer.put(`{${KEYS[1]}}brief`, 'value').then(() => writer.del(`{${KEYS[1]}}brief`)))
  tap.passes = () => true
  for (const send of delayed) send()
  expect(await settle(reading)).toEqual(['0', undefined])
  expect(sent).toContain('reserve')
})

test('a read under locks hides expired and internal keys, and its versions work as conditions', async () => {
  const { reader, writer, sent, settle, beside } = await formed()
  await settle(writer.lock('name'))
  await settle(writer.put('brief', 'value', { ttlMs: 10 }))
  const keys = ['brief', ...KEYS, 'coterie.lock/{name}']
  const entries = await beside(hammer(writer, KEYS.slice(1)), () => reader.getEntries(keys))
  expect([sent.includes('reserve'), entries[0], entries.at(-1)]).toEqual([true, undefined, undefined])
  await settle(reader.put(KEYS[0]!, 'next', { ifVersion: entries[1]!.version }))
})

test.each([
  ['their number', tagged(2500), 1],
  ['their size', tagged(3), WIRE_LIMITS.readBytesMax]
])('keys of one partition that are split by %s show one moment', async (_, keys, bytes) => {
  const { reader, writer, settle, beside } = await formed()
  const ends = [keys[0]!, keys.at(-1)!]
  await settle(fill(writer, keys, '0'))
  await settle(writer.put(keys[1]!, '0'.repeat(bytes)))
  await beside(
    range(4).map(loop => round => fill(writer, ends, `${loop} ${round}`)),
    async () => {
      for (let read = 0; read < 2; read++) {
        const values = await reader.getMany(keys)
        expect(values[0]).toBe(values.at(-1))
      }
    }
  )
})

test("a read finishes while its own client's writes wait for its locks, and fill its limits", async () => {
  const { cluster, reader, beside } = await formed({}, { operationsInFlightMax: 4 })
  const start = cluster.simulation.nowMs
  await beside(hammer(reader, [...KEYS, ...KEYS, ...KEYS]), () => reader.getMany(KEYS))
  expect(cluster.simulation.nowMs - start).toBeLessThan(500)
})

describe('a transaction that only reads finishes beside writers', () => {
  test('without locking its keys while its function runs', async () => {
    const { cluster, reader, writer, sleep, beside } = await formed()
    let [runs, slowestMs] = [0, 0]
    const timed = hammer(writer, KEYS).map(put => async (round: number) => {
      const start = cluster.simulation.nowMs
      await put(round)
      slowestMs = Math.max(slowestMs, cluster.simulation.nowMs - start)
    })
    await beside(timed, () =>
      reader.transaction(async tx => {
        runs++
        for (const key of KEYS) await Promise.all([tx.get(key), sleep(100)])
      })
    )
    expect(runs).toBe(2)
    expect(slowestMs).toBeLessThan(100)
  })

  test.each<[string, (tx: Transaction) => Promise<boolean>, number]>([
    ['if each value names the next key', async tx => (await tx.get(`item ${await tx.get('latest')}`)) === 'current', 3],
    [
      'if it reads a range',
      async tx => (await tx.values({ prefix: '{log}' }).all()).at(-1) === (await tx.get('latest')),
      2
    ]
  ])('%s', async (_, read, runsMax) => {
    const { reader, writer, sleep, beside } = await formed()
    const advance = (round: number): Promise<void> =>
      writer
        .batch()
        .put('latest', `${round}`)
        .put(`item ${round}`, 'current')
        .del(`item ${round - 1}`)
        .put(`{log}${1000 + round}`, `${round}`)
        .write()
    let runs = 0
    const isConsistent = await beside([advance], () =>
      reader.transaction(async tx => {
        runs++
        await sleep(50)
        const result = await read(tx)
        await sleep(50)
        return result
      })
    )
    expect([isConsistent, runs]).toEqual([true, runsMax])
  })

  test('of other keys, which push the entry of its read out of the log', async () => {
    const { reader, writer, settle, sleep, beside } = await formed({ replication: { logMemoryBytesMax: 0 } })
    await settle(writer.put('{tag}list/1', 'item'))
    const values = await beside(hammer(writer, tagged(1)), () =>
      reader.transaction(async tx => {
        const found = await tx.values({ prefix: '{tag}list/' }).all()
        await sleep(300)
        return found
      })
    )
    expect(values).toEqual(['item'])
  })

  test('whose clocks are behind', async () => {
    const { cluster, reader, sleep, beside } = await formed()
    const { transport, clock, random, log } = cluster.simulation.client('late')
    const late = { ...clock, wallNow: () => clock.wallNow() - 3_600_000 }
    const writer = new Client({ transport, clock: late, random, log }, { seeds: [cluster.addressOf(0)] })
    const batches = range(2).map(() => (round: number) => fill(writer, KEYS, `${round}`))
    const values = await beside(batches, () =>
      reader.transaction(async tx => {
        const found = []
        for (const key of KEYS) found.push(await tx.get(key))
        return found
      })
    )
    expect(new Set(values).size).toBe(1)
    // A slow function cannot slip between two commits. The writer passes its first two locks, and not the third.
    let runs = 0
    await beside([round => writer.transaction(tx => tx.put('{tag}0', `${round}`))], () =>
      reader.transaction(async tx => {
        runs++
        await tx.values({ prefix: '{tag}' }).all()
        await sleep(100)
      })
    )
    expect(runs).toBe(4)
  })
})

extendedTest.each(seedsToRun(2))('many readers and writers all advance, and no total is wrong: seed %i', async seed => {
  const { cluster, reader, writer, settle, sleep, beside } = await formed({ seed })
  const { random } = cluster.simulation
  const accounts = range(8).map(number => `account ${number}`)
  const keys = [...accounts, ...KEYS]
  await settle(fill(writer, accounts, '100'))
  const transfer = (): Promise<void> => {
    const [from, to] = random.shuffle([...accounts]) as [string, string]
    return writer.transaction(async tx => {
      const [source = '0', target = '0'] = await tx.getMany([from, to])
      // An account without money does not exist.
      await tx.del(from)
      await tx.put(to, String(Number(source) + Number(target)))
    })
  }
  const audit = (read: () => Promise<(string | undefined)[]>) => async (): Promise<void> => {
    const values = await read()
    expect(values.slice(0, accounts.length).reduce((sum, value) => sum + Number(value ?? 0), 0)).toBe(800)
  }
  const loops = [
    ...range(2).map(() => transfer),
    ...hammer(writer, KEYS),
    ...range(4).map(() => audit(() => reader.getMany(keys))),
    ...range(2).map(() => audit(() => reader.transaction(tx => Promise.all(keys.map(key => tx.get(key))))))
  ]
  const rounds = loops.map(() => 0)
  const counted = loops.map((loop, index) => (round: number) => loop(round).then(() => rounds[index]!++))
  await beside(counted, async () => {
    await sleep(500)
    rounds.fill(0)
    await sleep(1000)
    expect(Math.min(...rounds)).toBeGreaterThan(2)
    cluster.crash(random.below(3))
    await sleep(1000)
  })
})
