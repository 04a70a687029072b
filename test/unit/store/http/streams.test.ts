/**
 * Event streams over HTTP: a real node and real sockets, with the timers of the streams on a manual clock.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, get, type IncomingMessage, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import type { Client } from '../../../../store/client/client.ts'
import { connect } from '../../../../store/client/connect.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { errorResponse } from '../../../../store/http/base/responses.ts'
import { ChangeRoutes, STREAMS_MAX } from '../../../../store/http/data/changes.ts'
import { CURSOR_CHECK_MS, HEARTBEAT_MS, ID_EVERY_MS } from '../../../../store/http/data/event-stream.ts'
import { BodyStream } from '../../../../store/http/base/body-stream.ts'
import { type CoterieNode, startNode } from '../../../../store/launch/start.ts'
import { FakeCluster, Fixture, ManualClock } from '../client/fixture.ts'
import { ScriptedStream } from '../client/watch/scripted-stream.ts'

const PARTITIONS = 8
const LOG_ENTRIES = 64
const SOON = { interval: 5 }

let directory: string
let node: CoterieNode
let db: Client
let server: Server
let clock: ManualClock
let closing: AbortController
/** Returns the client that the route uses. */
let clientOf: () => Client

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-streams-'))
  node = await startNode(
    { directory, found: true, partitions: PARTITIONS, durability: 'os', replication: { logEntriesMax: LOG_ENTRIES } },
    { log: silentLog }
  )
  db = await connect([node.address])
})

afterAll(async () => {
  await db.close()
  await node.close()
  await rm(directory, { recursive: true })
})

beforeEach(async () => {
  clock = new ManualClock()
  closing = new AbortController()
  clientOf = () => db
  const routes = new ChangeRoutes({ connect: async () => clientOf(), clock, closing: closing.signal }, 2 ** 20)
  // The header limit is that of nginx.
  server = createServer({ maxHeaderSize: 8192 }, (request, response) => {
    const query = new URL(request.url!, 'http://node').searchParams
    const bodyStream = new BodyStream(request, response, clock)
    routes
      .serve(query, bodyStream, () => {})
      .catch((error: unknown) => {
        bodyStream.refuse(errorResponse(error))
      })
  })
  await new Promise<void>(resolve => {
    server.listen(0, '127.0.0.1', resolve)
  })
})

afterEach(async () => {
  server.closeAllConnections()
  await new Promise(resolve => {
    server.close(resolve)
  })
  await expect.poll(() => [node.watchStreams, clock.timers], SOON).toEqual([0, 0])
})

interface Event {
  readonly key: string
  readonly value?: string
  readonly version: number
}

class Reader {
  readonly response: IncomingMessage
  text = ''

  constructor(response: IncomingMessage) {
    this.response = response
    response
      .setEncoding('utf8')
      .on('data', (text: string) => {
        this.text += text
      })
      .on('error', () => {})
  }

  #fields(name: string): string[] {
    return this.text
      .split('\n')
      .slice(0, -1)
      .filter(line => line.startsWith(`${name}: `))
      .map(line => line.slice(name.length + 2))
  }

  get ids(): string[] {
    return this.#fields('id')
  }
  get events(): Event[] {
    return this.#fields('data').map(data => JSON.parse(data) as Event)
  }
  get keys(): string[] {
    return this.events.map(({ key }) => key)
  }
}

const request = (query: string, headers: Record<string, string> = {}): Promise<Reader> =>
  new Promise((resolve, reject) => {
    const { port } = server.address() as AddressInfo
    get({ host: '127.0.0.1', port, path: `/changes?${query}`, headers, agent: false }, response => {
      resolve(new Reader(response))
    }).on('error', reject)
  })

async function open(query: string, headers: Record<string, string> = {}): Promise<Reader> {
  const reader = await request(query, headers)
  expect(reader.response.statusCode).toBe(200)
  await expect.poll(() => reader.ids.length, SOON).toBeGreaterThan(0)
  return reader
}

/** Waits until the route has opened streams to scripted nodes. */
async function nextStreams(fixture: Fixture): Promise<ScriptedStream[]> {
  for (;;) {
    const streams = await ScriptedStream.opened(fixture)
    if (streams.length > 0) return streams
  }
}

/** Writes a key until the log has dropped the entries after a cursor. */
async function outrun(key: string, cursor: string, prefix: string): Promise<void> {
  for (;;) {
    await Promise.all(Array.from({ length: LOG_ENTRIES / 4 }, () => db.put(key, 'x')))
    const watch = db.watch(prefix, { since: cursor })
    const outcome = await watch.next().then(
      () => watch.return(),
      (error: StoreError) => error.code
    )
    if (typeof outcome === 'string') return expect(outcome).toBe('WATCH_TOO_OLD')
  }
}

test('each of many streams gets its own changes once and in order', async () => {
  const long = 'p'.repeat(200)
  const prefixes = [
    's',
    's1',
    '{t}',
    `${long}a`,
    `${long}b`,
    ...Array.from({ length: STREAMS_MAX - 5 }, (_, index) => `idle${index}/`)
  ]
  const readers = await Promise.all(prefixes.map(prefix => open(`prefix=${encodeURIComponent(prefix)}`)))
  expect(readers[0]!.response.headers['x-accel-buffering']).toBe('no')
  expect((await request('prefix=more')).response).toMatchObject({ statusCode: 503, headers: { 'retry-after': '1' } })
  const keys = ['s1a', 's1b', 's2', '{t}x', `${long}a`, `${long}b`, 'other', 'idle7/x']
  await Promise.all(
    keys.map(async key => {
      for (let value = 0; value < 10; value++) await db.put(key, String(value))
    })
  )
  for (const [index, prefix] of prefixes.entries()) {
    const own = keys.filter(key => key.startsWith(prefix))
    await expect.poll(() => readers[index]!.events.length, SOON).toBe(10 * own.length)
    for (const key of own)
      expect(
        readers[index]!.events.filter(event => event.key === key)
          .map(({ value }) => value)
          .join('')
      ).toBe('0123456789')
  }
})

test('an id follows the last event, and Last-Event-ID wins over ?since=', async () => {
  const query = `prefix=job&since=${(await open('prefix=job')).ids[0]}`
  const first = await open(query)
  for (const key of ['job1', 'job2']) await db.put(key, 'x')
  await expect.poll(() => first.keys.sort(), SOON).toEqual(['job1', 'job2'])
  await clock.advance(ID_EVERY_MS)
  await expect.poll(() => first.ids.length, SOON).toBe(2)
  const second = await open(query, { 'last-event-id': first.ids[1]! })
  await db.put('job3', 'x')
  await expect.poll(() => second.keys, SOON).toContain('job3')
  expect(second.keys).toEqual(['job3'])
})

test('a cursor of a watch resumes in the middle of a batch', async () => {
  const watch = await db.watch('{b}').ready()
  await db.batch(['{b}1', '{b}2', '{b}3'].map(key => ({ type: 'put', key, value: 'x' })))
  const { cursor } = (await watch.next()).value!
  await watch.return()
  const reader = await open(`prefix=%7Bb%7D&since=${cursor}`)
  await expect.poll(() => reader.keys, SOON).toEqual(['{b}2', '{b}3'])
})

test('a cursor that is too old gets 410, and the heartbeat of a quiet stream has one that is not', async () => {
  const quiet = await open('prefix=%7Bq%7Dquiet')
  const [old] = quiet.ids
  await db.put('{q}quiet-mark', 'x')
  await expect.poll(() => quiet.keys, SOON).toHaveLength(1)
  await outrun('{q}busy', old!, '{q}quiet')
  expect(
    (await request('prefix=%7Bq%7Dquiet', { 'last-event-id': old!, accept: 'text/event-stream' })).response.statusCode
  ).toBe(410)
  for (const _beat of [1, 2]) {
    const { length } = quiet.ids
    await clock.advance(HEARTBEAT_MS)
    await expect.poll(() => quiet.ids.length, SOON).toBeGreaterThan(length)
  }
  await open('prefix=%7Bq%7Dquiet', { 'last-event-id': quiet.ids.at(-1)! })
})

test('values that are larger than the budget arrive whole, as text or as base64', async () => {
  const reader = await open('prefix=big')
  const text = '\u0000"é😀\n'.repeat(150_000)
  const bytes = Buffer.alloc(1_200_001, 0xfe)
  await Promise.all([
    db.put('big-text', text),
    db.put('big-bytes', bytes, { valueEncoding: 'buffer' }),
    db.put('big-empty', '')
  ])
  await expect.poll(() => reader.text.match(/"version":\d+\}\n/g)?.length, SOON).toBe(3)
  const events = Object.fromEntries(reader.events.map(event => [event.key, event]))
  expect([events['big-text']!.value === text, events['big-bytes']!.value === bytes.toString('base64')]).toEqual([
    true,
    true
  ])
  expect(events).toMatchObject({ 'big-bytes': { valueEncoding: 'base64' }, 'big-empty': { value: '' } })
})

test('a stream resumes while a partition is unavailable, and gets its changes later', async () => {
  const fixture = await Fixture.open()
  clientOf = () => fixture.client
  const first = open('prefix=')
  for (const stream of await nextStreams(fixture)) stream.accept(0)
  const opening = open(`since=${(await first).ids[0]}`)
  const [stuck, ...others] = await nextStreams(fixture)
  for (const stream of others) stream.accept(0)
  // The node responds, but does not accept its partitions.
  stuck!.send()
  await fixture.clock.advance(CURSOR_CHECK_MS)
  const reader = await opening
  stuck!.push({ 1: { key: 'x' } })
  await expect.poll(() => reader.keys, SOON).toEqual(['key'])
})

test('the ID of 1,024 partitions with large, uneven positions fits a header, and resumes exactly', async () => {
  const fixture = await Fixture.open(new FakeCluster(['a', 'b', 'c'], { partitions: 1024 }))
  clientOf = () => fixture.client
  const random = new SeededRandom(1)
  const commits = Array.from({ length: 1024 }, () => random.below(2 ** 20) * 2 ** 32 + random.below(2 ** 32))
  const acceptAt = async (offset: number): Promise<void> => {
    for (const stream of await nextStreams(fixture))
      stream.send({
        segments: stream.open.partitions.flatMap(partition => [partition, -1, commits[partition]! + offset, 0])
      })
  }
  const first = open('prefix=')
  await acceptAt(0)
  const [id] = (await first).ids
  expect(id!.length).toBeLessThanOrEqual(4096)
  const resumed = open('prefix=', { 'last-event-id': id! })
  await acceptAt(1000)
  const streams = await nextStreams(fixture)
  expect(streams.flatMap(({ positions }) => [...positions]).sort(([a], [b]) => a - b)).toEqual([...commits.entries()])
  for (const stream of streams) stream.accept(0)
  expect((await resumed).ids).toEqual([id])
  const late = request('prefix=', { 'last-event-id': id! })
  await acceptAt(2 ** 30)
  expect((await late).response.statusCode).toBe(410)
})

test('?initial=true sends the contents between reset and synced, without an ID', async () => {
  await db.put('i/old', '1')
  const reader = await open('prefix=i/&initial=true')
  await expect.poll(() => reader.text, SOON).toMatch(/"synced"\}\nid: \S+\n\n$/)
  expect(reader.events).toEqual([{ type: 'reset' }, { type: 'put', key: 'i/old', value: '1' }, { type: 'synced' }])
  expect(new Set(reader.ids.slice(0, -1))).toEqual(new Set(['']))
  const version = await db.putEntry('i/new', '2')
  const resumed = await open('prefix=i/&initial=true', { 'last-event-id': reader.ids.at(-1)! })
  await expect
    .poll(() => resumed.events, SOON)
    .toEqual([{ type: 'put', key: 'i/new', value: '2', version }, { type: 'synced' }])
  expect((await request('initial=yes')).response.statusCode).toBe(400)
})

test('an EventSource that reconnects gets no status that would end it for good, unless it has to', async () => {
  const [cursor] = (await open('prefix=a')).ids
  clientOf = () => {
    throw new StoreError('STORE_CLOSED', 'closed')
  }
  expect((await request('prefix=a', { 'last-event-id': cursor! })).response.statusCode).toBe(503)
  const reader = await open('prefix=a', { 'last-event-id': cursor!, accept: 'text/event-stream' })
  expect(reader.ids).toEqual([cursor])
  clientOf = () => db
  expect(
    (await request('prefix=b', { 'last-event-id': cursor!, accept: 'text/event-stream' })).response.statusCode
  ).toBe(400)
})

test('a stream ends with its latest id when the node closes', async () => {
  const reader = await open('prefix=last')
  await db.put('last', 'x')
  await expect.poll(() => reader.keys, SOON).toEqual(['last'])
  closing.abort()
  await expect.poll(() => reader.response.complete, SOON).toBe(true)
  expect(new Set(reader.ids).size).toBe(2)
})
