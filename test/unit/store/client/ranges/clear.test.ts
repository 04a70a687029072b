/** `clear` deletes the keys that a scan of its range finds: the requests that it sends, and the keys that it keeps. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import type { Database, Transport } from '../../../../../membership/environment/environment.ts'
import { createSystemClock, createSystemRandom, silentLog } from '../../../../../membership/environment/system.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import type { ClientRequest } from '../../../../../store/protocol/client-messages.ts'
import { unpackResponses } from '../../../../../store/protocol/bundles.ts'
import { decodeResponse } from '../../../../../store/protocol/client-codec.ts'
import type { ScanSpec } from '../../../../../store/protocol/scan-messages.ts'
import { Client } from '../../../../../store/client/client.ts'
import { type CoterieNode, startNode, StoreError } from '../../../../../store/index.ts'
import { Fixture, requestsIn, type Sent, watch, written } from '../fixture.ts'

const PARTITIONS = 64
const clock = createSystemClock()
const storage = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database

let node: CoterieNode
let db: Client
let sent: ClientRequest[] = []
/** The nodes' responses. */
let answered: { readonly kind: string; readonly values?: readonly (Uint8Array | null)[] }[] = []

function noting(): Transport {
  const real = createWebSocketTransport({ clock, log: silentLog })
  const send = real.send.bind(real)
  real.send = (to, channel, message, stream) => {
    sent.push(...requestsIn(message).filter(({ kind }) => kind !== 'view'))
    send(to, channel, message, stream)
  }
  const receive = real.receive.bind(real)
  real.receive = (channel, receiver) => {
    receive(channel, (message, from) => {
      answered.push(...unpackResponses(message).map(decodeResponse))
      receiver(message, from)
    })
  }
  return real
}

const keysOf = (count: number, prefix = 'key '): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${String(index).padStart(5, '0')}`)
const fill = (keys: readonly string[]): Promise<void> =>
  db.batch(
    keys.map(key => ({ type: 'put', key, value: 'x'.repeat(100) })),
    { atomic: false }
  )

beforeAll(async () => {
  node = await startNode(
    { directory: 'a', found: true, expect: 1, partitions: PARTITIONS, replicas: 1 },
    { storage, log: silentLog }
  )
  db = new Client(
    { transport: noting, clock, random: createSystemRandom(), log: silentLog },
    { seeds: [node.address], deadlineMs: 120_000, attemptTimeoutMs: 60_000 }
  )
  await db.open()
}, 120_000)

beforeEach(() => db.clear())

afterAll(async () => {
  await db.close()
  await node.close()
})

describe('the requests of a clear', () => {
  test('reads a few pages without values, then sends one write per partition', async () => {
    await fill(keysOf(5000))
    sent = []
    await db.clear()
    const scans = sent.filter(request => request.kind === 'scan')
    const writes = sent.filter(request => request.kind === 'write')
    expect(scans.length).toBeLessThanOrEqual(3)
    expect(scans.every(({ scan }) => scan.returns === 'keys')).toBe(true)
    expect(writes).toHaveLength(PARTITIONS)
    expect(writes.flatMap(({ operations }) => operations)).toHaveLength(5000)
    expect(await db.keys().all()).toEqual([])
  })

  test('sends no write for an empty range', async () => {
    sent = []
    await db.clear({ prefix: 'absent' })
    expect(sent.map(({ kind }) => kind)).toEqual(['scan'])
  })

  test('deletes the keys of one partition in writes of up to 1000', async () => {
    const [keys, others] = [keysOf(3500, '{tag}'), keysOf(100, '{other}')]
    await fill([...keys, ...others])
    sent = []
    await db.clear({ gte: '{tag}', lt: '{tag~' })
    expect(sent.filter(({ kind }) => kind === 'write')).toHaveLength(4)
    expect(sent.filter(({ kind }) => kind === 'scan').length).toBeLessThanOrEqual(5)
    expect(await db.keys().all()).toEqual(others)
  })
})

describe('the keys that a clear deletes', () => {
  test.each([
    { gte: 'key 00100', lt: 'key 00200' },
    { gt: 'key 00100', lte: 'key 00200', reverse: true },
    { prefix: 'key 001' },
    { prefix: 'key 001', gt: 'key 00150', limit: 7, reverse: true },
    { limit: 17 },
    { limit: 17, reverse: true },
    { gte: 'key 00100', limit: 1200 },
    { lt: 'key 00500', reverse: true, limit: 1 },
    { limit: 0 },
    { limit: -1, lt: 'key 00010' },
    { gte: 'key 00500', lt: 'key 00100' },
    { gte: 'nothing', lt: 'nothing more' }
  ])('with %j, deletes exactly the keys that an iterator finds', async range => {
    const keys = keysOf(1500)
    await fill(keys)
    const found = new Set(await db.keys(range).all())
    await db.clear(range)
    expect(await db.keys().all()).toEqual(keys.filter(key => !found.has(key)))
  })

  test('in a sublevel, deletes only its keys, with or without a limit', async () => {
    const [inner, beside] = [db.sublevel('inner'), db.sublevel('inner2')]
    await fill(['a', 'z'])
    await Promise.all(
      [inner, beside].map(level =>
        level.batch(
          keysOf(300).map(key => ({ type: 'put', key, value: 'v' })),
          { atomic: false }
        )
      )
    )
    await inner.clear({ limit: 100 })
    expect(await inner.keys().all()).toEqual(keysOf(300).slice(100))
    await inner.clear()
    expect(await inner.keys().all()).toEqual([])
    expect(await beside.keys().all()).toHaveLength(300)
    expect([await db.get('a'), await db.get('z')]).toEqual(['x'.repeat(100), 'x'.repeat(100)])
  })

  test('stops when aborted, and reports that part of the range is deleted', async () => {
    await fill(keysOf(1000))
    const before = new AbortController()
    before.abort()
    await expect(db.clear({ signal: before.signal } as object)).rejects.toMatchObject({
      code: 'STORE_ABORTED',
      definite: true
    })
    expect(await db.keys().all()).toHaveLength(1000)
    await expect(db.clear({ deadlineMs: 0 } as object)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  })
})

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f']
const scanOf = ({ message }: Sent): ScanSpec => (message as ClientRequest & { kind: 'scan' }).scan

function respond(fixture: Fixture, sent: Sent, keys: readonly string[], next: Buffer | null = null): void {
  const { partitions } = scanOf(sent)
  const own = keys.filter(key => partitions.includes(fixture.cluster.partitionOf(key)))
  const [bytes, lengths] = [Buffer.from(own.join('')), own.map(({ length }) => length)]
  fixture.answer(sent, {
    kind: 'page',
    page: { logIndexes: partitions.map(() => 7), count: own.length, bytes, lengths, next }
  })
}

test.each([false, true])('does not read a part of the range twice; reverse: %s', async reverse => {
  const fixture = await Fixture.open()
  const cleared = watch(fixture.client.clear({ gte: '{t}a', lt: '{t}z', reverse }))
  respond(fixture, (await fixture.take())[0]!, ['{t}m'], Buffer.from(reverse ? '{t}m' : '{t}m\0'))
  const [second] = await fixture.take()
  const { from, to } = scanOf(second!)
  expect([from, to].map(bound => Buffer.from(bound!).toString())).toEqual(
    reverse ? ['{t}a', '{t}m'] : ['{t}m\0', '{t}z']
  )
  respond(fixture, second!, [])
  fixture.answer(await fixture.one('write'), written(8))
  await fixture.turn()
  expect(cleared.state).toBe('done')
})

test('a session read after a scan requires the log index of the page', async () => {
  const fixture = await Fixture.open()
  const scanned = fixture.client.keys().all()
  for (const scan of await fixture.take()) respond(fixture, scan, [])
  await scanned
  for (const key of KEYS) {
    watch(fixture.client.get(key, { consistency: 'session' }))
    expect((await fixture.one('read')).message).toMatchObject({ after: 7 })
  }
})

describe('when partitions cannot be reached', () => {
  test('deletes nothing until every node has responded, and the error is definite', async () => {
    const fixture = await Fixture.open()
    const cleared = watch(fixture.client.clear())
    const [silent, ...scans] = await fixture.take()
    for (const scan of scans) respond(fixture, scan, KEYS)
    expect(await fixture.take()).toEqual([])
    expect(cleared.state).toBe('pending')
    fixture.refuse(silent!, 'STORE_INVALID_OPTIONS')
    await fixture.turn()
    expect(cleared.error).toMatchObject({ code: 'STORE_INVALID_OPTIONS', definite: true })
    expect(await fixture.take()).toEqual([])
  })

  test('an error after the first deletion is not definite', async () => {
    const fixture = await Fixture.open()
    const cleared = watch(fixture.client.clear())
    for (const scan of await fixture.take()) respond(fixture, scan, KEYS)
    const [first, ...others] = await fixture.take()
    expect(others.length).toBeGreaterThan(0)
    fixture.answer(first!, written(8))
    for (const other of others) fixture.refuse(other, 'STORE_INVALID_OPTIONS')
    await fixture.turn()
    expect(cleared.error).toBeInstanceOf(StoreError)
    expect(cleared.error).toMatchObject({ code: 'STORE_INVALID_OPTIONS', definite: false })
  })
})

test('has and hasMany transfer no values', async () => {
  await db.batch([
    { type: 'put', key: '{h}1', value: 'long' },
    { type: 'put', key: '{h}2', value: '' }
  ])
  sent = []
  answered = []
  expect([await db.has('{h}1'), await db.has('{h}3'), await db.hasMany(['{h}3', '{h}2', '{h}1'])]).toEqual([
    true,
    false,
    [false, true, true]
  ])
  expect(sent).toHaveLength(3)
  expect(sent.every(request => request.kind === 'read' && request.keysOnly === true)).toBe(true)
  const values = answered.flatMap(answer => (answer.kind === 'values' ? (answer.values ?? []) : []))
  expect(values.map(value => value?.length)).toEqual([0, undefined, undefined, 0, 0])
})
