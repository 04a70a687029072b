/**
 * Each limit in the table "Data" of store/docs/reference/limits.md holds at its value with the costliest options, and
 * the next larger input is refused definitely. The nodes are real and replicate over WebSockets. The limits of snapshots
 * are tested in test/sim/store/data/snapshots.test.ts.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { partitionOf } from '../../ring/index.ts'
import type { CommandStore } from '../../store/server/commands/command.ts'
import { lock as lockCommand } from '../../store/server/commands/built-in/lock.ts'
import { type Client, type Commands, connect, type CoterieNode, createService, createToken } from '../../store/index.ts'
import { fitsInTags, ForceOrder } from '../../store/protocol/cluster/force-order.ts'
import { encodeQueue, type LockRefusal, queueKey } from '../../store/protocol/records/lock-records.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { extendedDescribe, extendedTest } from '../extended.ts'
import { freeAddress } from '../real-io.ts'
import { Nodes } from './nodes.ts'

const [KIB, MIB] = [1024, 1024 * 1024]
const YEAR_MS = 365 * 24 * 3_600_000
const PARTITIONS = 4
const COSTLIEST = { ifAbsent: true, ttlMs: 10 * YEAR_MS, keepTtl: true } as const
/** The most that the encoding adds to a string. */
const OVERHEAD = 16

const times = <Item>(count: number, create: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => create(index))
const text = (length: number): string => 'x'.repeat(length)
/** Each character takes three bytes. */
const wide = (length: number): string => '€'.repeat(length)
const nested = (levels: number): unknown => (levels === 0 ? 1 : [nested(levels - 1)])

/** Puts to one partition, whose keys and values add up to exactly `bytes`. */
function puts(tag: string, count: number, bytes: number, options: object = {}) {
  return times(count, index => {
    const key = `{${tag}}${index}`
    const share = Math.floor(bytes / count) + (index < bytes % count ? 1 : 0)
    return { type: 'put', key, value: text(share - key.length), ...options } as const
  })
}

const commands: Commands = {
  size: (_store, input: { readonly length: number }) => input.length,
  text: (_store, length: number) => text(length),
  write(store, [tag, count, bytes]: [string, number, number]) {
    for (const { key, value } of puts(tag, count, bytes)) store.put(key, value, { ttlMs: 10 * YEAR_MS, keepTtl: true })
  },
  range: async (store, prefix: string) => (await store.getRange({ prefix })).length
}

let nodes: Nodes
let members: CoterieNode[]
let db: Client

beforeAll(async () => {
  nodes = await Nodes.create()
  // Both nodes share this thread with the client, and must not suspect each other while it encodes a batch.
  const options = { commandTimeoutMs: 60_000, durability: 'os', membership: { preset: 'wan' } } as const
  const listen = await freeAddress()
  members = await Promise.all([
    nodes.start({ ...options, listen, found: true, expect: 2, partitions: PARTITIONS, replicas: 2 }, { commands }),
    nodes.start({ ...options, seeds: [listen] }, { commands })
  ])
  db = await connect([listen], { deadlineMs: WAIT_TIMEOUT_MS, attemptTimeoutMs: 60_000 })
})

afterAll(async () => {
  await db.close()
  await nodes.close()
})

async function expectRefused(call: () => unknown, code: string, message = ''): Promise<void> {
  const failure = (async () => await call())()
  await expect(failure).rejects.toMatchObject({ code, definite: true, message: expect.stringContaining(message) })
}

test('keys, values and TTLs', async () => {
  await db.put(text(4096), text(8 * MIB), COSTLIEST)
  expect(await db.get(text(4096))).toHaveLength(8 * MIB)
  await db.put('brief', 'value', { ttlMs: 1 })
  await expectRefused(() => db.put(text(4097), 'value'), 'STORE_INVALID_KEY')
  await expectRefused(() => db.put('key', text(8 * MIB + 1)), 'STORE_INVALID_VALUE')
  for (const ttlMs of [0, 10 * YEAR_MS + 1])
    await expectRefused(() => db.put('key', 'value', { ttlMs }), 'STORE_INVALID_OPTIONS')
})

extendedDescribe('a batch in one partition', () => {
  test.each([
    ['one', 100_000, { ttlMs: 10 * YEAR_MS }],
    ['two', 90_000, { ifAbsent: true, ttlMs: 10 * YEAR_MS }],
    ['three', 76_000, COSTLIEST]
  ])('with %s of the options has %i operations and 16 MiB', async (tag, count, options) => {
    await db.batch(puts(tag, count, 16 * MIB, options))
    expect(await db.hasMany([`{${tag}}0`, `{${tag}}${count - 1}`])).toEqual([true, true])
  })

  test('is refused beyond that', async () => {
    await expectRefused(() => db.batch(puts('no', 100_001, 2 * MIB)), 'STORE_INVALID_VALUE', '100000 operations')
    await expectRefused(() => db.batch(puts('no', 3, 16 * MIB + 1)), 'STORE_INVALID_VALUE', 'bytes')
    await expectRefused(() => db.batch(puts('no', 77_000, 2 * MIB, COSTLIEST)), 'STORE_INVALID_VALUE', 'about 76000')
    const coupons = puts('no', 95_000, 2 * MIB, { ifAbsent: true, ttlMs: 3_600_000 })
    await expectRefused(() => db.batch(coupons), 'STORE_INVALID_VALUE', 'at most about 90000 operations')
    expect(await db.has('{no}0')).toBe(false)
  })
})

extendedDescribe('a transaction', () => {
  /** Two equal parts, so that the participant's record is as large as it can be. */
  const halves = (name: string, count: number, bytes: number, options: object) => {
    const tags = times(9, index => `${name}${index}`)
    const other = tags.find(tag => partitionOf(tag, PARTITIONS) !== partitionOf(tags[0]!, PARTITIONS))!
    return [
      ...puts(tags[0]!, Math.ceil(count / 2), Math.ceil(bytes / 2), options),
      ...puts(other, Math.floor(count / 2), Math.floor(bytes / 2), options)
    ]
  }

  test('has 20,000 steps and 12 MiB', async () => {
    const operations = halves('t', 20_000, 12 * MIB, COSTLIEST)
    await db.batch(operations)
    expect(await db.hasMany([operations[0]!.key, operations.at(-1)!.key])).toEqual([true, true])
    await expectRefused(() => db.batch(halves('u', 20_001, MIB, COSTLIEST)), 'TRANSACTION_TOO_LARGE')
    await expectRefused(() => db.batch(halves('u', 4, 12 * MIB + 1, COSTLIEST)), 'TRANSACTION_TOO_LARGE')
  })

  test('counts an ephemeral key twice, and its session once', async () => {
    await expectRefused(() => db.batch(halves('e', 10_000, MIB, { ephemeral: true })), 'TRANSACTION_TOO_LARGE')
    const operations = halves('e', 9999, MIB, { ephemeral: true, ifAbsent: true })
    await db.batch(operations)
    expect(await db.has(operations.at(-1)!.key)).toBe(true)
  })
})

describe('a command', () => {
  const run = (name: string, input: unknown, tag = 'c'): Promise<unknown> => db.run(name, input, { tag })

  extendedTest('has an input of 8 MiB, a million values or 64 levels', async () => {
    expect(await run('size', text(8 * MIB - OVERHEAD), text(4096))).toBe(8 * MIB - OVERHEAD)
    expect(await run('size', new Array(999_999).fill(0))).toBe(999_999)
    expect(await run('size', nested(64))).toBe(1)
    for (const input of [text(8 * MIB), new Array(1_000_000).fill(0), nested(65)])
      await expectRefused(() => run('size', input), 'STORE_INVALID_VALUE')
  })

  test('has a result of 64 KiB', async () => {
    expect(await run('text', 64 * KIB - OVERHEAD)).toHaveLength(64 * KIB - OVERHEAD)
    await expectRefused(() => run('text', 64 * KIB), 'COMMAND_FAILED', 'limit')
  })

  extendedTest('writes 10,000 keys and 16 MiB, and reads as much from a range', async () => {
    await run('write', ['c', 10_000, 16 * MIB])
    expect(await run('range', '{c}')).toBe(10_000)
    await expectRefused(() => run('write', ['d', 10_001, MIB], 'd'), 'COMMAND_FAILED', '10000 keys')
    await expectRefused(() => run('write', ['d', 3, 16 * MIB + 1], 'd'), 'COMMAND_FAILED', 'bytes')
    await db.batch([{ type: 'put', key: '{c}0', value: text(MIB) }])
    await expectRefused(() => run('range', '{c}'), 'COMMAND_FAILED', 'bytes from ranges')
  })
})

test('locks and periodic jobs', async () => {
  const lock = await db.lock(wide(1000), { ttlMs: 3_600_000 })
  const waiter = db.lock(wide(1000), { ttlMs: 3_600_000 })
  await db.put('fenced', 'value', { lock })
  await lock.release()
  await (await waiter).release()
  const stop = new AbortController()
  await db.oncePer(wide(1000), 100, () => stop.abort(), { signal: stop.signal })
  await expectRefused(() => db.lock(text(1001)), 'STORE_INVALID_OPTIONS')
  for (const ttlMs of [99, 3_600_001]) await expectRefused(() => db.lock('name', { ttlMs }), 'STORE_INVALID_OPTIONS')
  await expectRefused(() => db.oncePer('name', 99, () => {}), 'STORE_INVALID_OPTIONS')
})

extendedTest('the queue of a lock takes 4,000 waiters, and tells the next one to wait outside', async () => {
  const waiters = times(3999, ticket => ({ id: `a.${ticket}`, ticket, hasAnswered: false, isSuspect: false }))
  const values = new Map([
    ['lock', JSON.stringify({ holder: 'holder', value: '', ttlMs: 1000 })],
    [queueKey('lock'), encodeQueue(waiters)]
  ])
  const store = {
    getMany: async (keys: string[]) => keys.map(key => values.get(key)),
    put: (key: string, value: string) => values.set(key, value)
  } as unknown as CommandStore
  const ticketOf = async (holder: string): Promise<number | null> => {
    const input = { act: 'take', key: 'lock', holder, ttlMs: 1000, value: '', wait: true, ticket: null } as const
    return ((await lockCommand(store, input)) as LockRefusal).ticket
  }
  expect([await ticketOf('b.1'), await ticketOf('b.2')]).toEqual([3999, null])
})

test('the longest token, of the shortest secret, works for a client and over HTTP', async () => {
  const secret = text(32)
  const tokenOf = (length: number, name = text(64)): string =>
    createToken(name, { secret, write: ['key', text(4000), 'y'.repeat(length)], ttlMs: YEAR_MS })
  let length = 2000
  const fits = (): boolean => {
    try {
      return tokenOf(length) !== ''
    } catch {
      return false
    }
  }
  while (length > 0 && !fits()) length--
  const token = tokenOf(length)
  expect(token.length).toBeGreaterThan(7995)
  const { address } = await nodes.found({ secret })
  const client = await connect([address], { token, deadlineMs: WAIT_TIMEOUT_MS })
  await client.put('key', 'value')
  await client.close()
  const response = await fetch(`http://${address}/kv/key`, { headers: { authorization: `Bearer ${token}` } })
  expect(await response.text()).toBe('value')
  await expectRefused(() => tokenOf(length + 1), 'STORE_INVALID_OPTIONS', 'more than 8000 characters')
  await expectRefused(() => tokenOf(1, text(65)), 'STORE_INVALID_OPTIONS')
  await expectRefused(() => createToken('name', { secret: text(31) }), 'STORE_INVALID_OPTIONS', 'fewer than 32')
})

test('a force abandons 256 stores, or 1,024 without a quorum', () => {
  const orderOf = (stores: number, more: object = {}): ForceOrder => {
    const abandoned = times(stores, index => index.toString(16).padStart(32, '0'))
    const survivors = [{ partition: 0, store: text(32), empty: false }]
    return ForceOrder.decode({ epoch: 1, abandoned, survivors, ...more }, 'the order')
  }
  const recovery = { configurationId: 'a', epoch: 2, members: [] }
  expect(fitsInTags(orderOf(256))).toBe(true)
  expect(orderOf(1024, { recovery }).abandoned).toHaveLength(1024)
  expect(() => orderOf(257)).toThrow('cannot be sent')
  expect(() => orderOf(1025, { recovery })).toThrow('at most 1024')
})

describe('a queue', () => {
  test('has names, values, delays and attempts up to their limits', async () => {
    const queue = db.queue(wide(128))
    const options = { id: wide(200), delayMs: 5 * YEAR_MS, attempts: 1_000_000, backoffMs: 5 * YEAR_MS }
    await queue.add(text(4 * MIB - OVERHEAD), options)
    expect((await queue.get(wide(200)))!.value).toHaveLength(4 * MIB - OVERHEAD)
    await expectRefused(() => db.queue(text(129)), 'STORE_INVALID_OPTIONS')
    await expectRefused(() => queue.add(text(4 * MIB)), 'STORE_INVALID_VALUE')
    for (const beyond of [{ id: text(201) }, { delayMs: 5 * YEAR_MS + 1 }, { attempts: 1_000_001 }])
      await expectRefused(() => queue.add(1, beyond), 'STORE_INVALID_OPTIONS')
    await expectRefused(() => queue.work(() => {}, { concurrency: 4097 }), 'STORE_INVALID_OPTIONS')
  })

  extendedTest('runs 256 jobs of one shard at once, with the longest IDs and errors', async () => {
    const queue = db.queue(`${wide(127)}a`)
    // These IDs need a tag to be encoded, and so does an error that is cut within a surrogate pair.
    const ids = times(256, index => `\uFEFF{s}${String(index).padStart(3, '0')}${wide(193)}`)
    await Promise.all(ids.map(id => queue.add(1, { id, attempts: 1 })))
    const stop = new AbortController()
    const failures: (() => void)[] = []
    const handler = (): Promise<void> =>
      new Promise((_resolve, reject) => {
        if (failures.push(() => reject(new Error(`€${'😀'.repeat(2000)}`))) < ids.length) return
        stop.abort()
        for (const fail of failures) fail()
      })
    await queue.work(handler, { concurrency: 4096, leaseMs: 3_600_000, signal: stop.signal, onError: () => {} })
    expect(await queue.counts()).toMatchObject({ dead: 256, running: 0 })
  })
})

extendedTest('services', async () => {
  const bytesMax = 32 * MIB - KIB - OVERHEAD
  const states: unknown[] = []
  const options = {
    name: 'limits',
    partitions: 1,
    deadlineMs: WAIT_TIMEOUT_MS,
    leaseMs: 8000,
    acquire: (_partition: number, { state }: { readonly state: unknown }) => states.push(state),
    release: () => text(40 * MIB),
    call: (message: string | number) => (typeof message === 'number' ? text(message) : message.length)
  }
  const services = await Promise.all(members.map(node => createService(node, options)))
  await expect.poll(() => services.some(service => service.owns('k'))).toBe(true)
  const [owner, caller] = services[0]!.owns('k') ? services : services.reverse()
  expect(await caller!.call('k', text(bytesMax - 1))).toBe(bytesMax - 1)
  expect(await caller!.call('k', bytesMax)).toHaveLength(bytesMax)
  await expectRefused(() => caller!.call('k', text(32 * MIB)), 'STORE_INVALID_VALUE')
  await expect(caller!.call('k', 32 * MIB)).rejects.toMatchObject({ code: 'SERVICE_CALL_FAILED' })
  states.length = 0
  await owner!.close()
  await expect.poll(() => (states[0] as string | undefined)?.length, { timeout: WAIT_TIMEOUT_MS }).toBe(40 * MIB)
  await caller!.close()
  const widest = await createService(members[0]!, {
    name: 'widest',
    partitions: 1024,
    acquire: () => null,
    call: () => 1
  })
  expect(await widest.call('k', null, { deadlineMs: WAIT_TIMEOUT_MS })).toBe(1)
  await widest.close()
  await expectRefused(() => createService(members[0]!, { ...options, partitions: 2048 }), 'STORE_INVALID_OPTIONS')
})
