/** The public watch API, against three nodes in this process. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, expectTypeOf, test } from 'vitest'
import type { Database } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import {
  type Client,
  connect,
  type CoterieNode,
  startNode,
  type SyncEvent,
  type WatchEvent
} from '../../../../../store/index.ts'

const storage = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
const nodes: CoterieNode[] = []
let db: Client

beforeAll(async () => {
  const parts = { storage, log: silentLog }
  const replication = { logEntriesMax: 1024 }
  const founder = await startNode({ directory: 'a', found: true, expect: 3, partitions: 16, replication }, parts)
  nodes.push(
    founder,
    ...(await Promise.all(
      ['b', 'c'].map(directory => startNode({ directory, seeds: [founder.address], replication }, parts))
    ))
  )
  db = await connect([founder.address], { deadlineMs: 30_000 })
})

afterAll(async () => {
  await db.close()
  await Promise.all(nodes.map(node => node.close()))
})

async function take(
  watch: AsyncIterator<WatchEvent<string, string>, undefined>,
  count: number
): Promise<WatchEvent<string, string>[]> {
  const events: WatchEvent<string, string>[] = []
  while (events.length < count) {
    const { value, done } = await watch.next()
    if (done === true) throw new Error('the watch has ended')
    events.push(value)
  }
  return events
}

async function untilSynced(watch: AsyncIterable<SyncEvent<string, string>>): Promise<string[]> {
  const events: string[] = []
  for await (const event of watch) {
    events.push(event.type === 'put' ? `${event.key}=${event.value}` : event.type)
    if (event.type === 'synced') break
  }
  return events
}

const brief = ({ type, key, value }: WatchEvent<string, string>): string =>
  type === 'put' ? `${key}=${value}` : `${key} deleted`

test('delivers the puts and deletions of a prefix after ready(), in order', async () => {
  await db.put('a1', 'before')
  const watch = await db.watch('a').ready()
  await db.put('a1', '1')
  await db.put('b1', 'not watched')
  await db.del('a1')
  await db.put('a1', '2')
  const events = await take(watch, 3)
  expect(events.map(brief)).toEqual(['a1=1', 'a1 deleted', 'a1=2'])
  expect(events[0]!.version).toBeLessThan(events[1]!.version)
  await watch.return()
  expect(await watch.next()).toEqual({ done: true, value: undefined })
})

test('resumes after any event, even in the middle of a batch', async () => {
  const watch = await db.watch('c').ready()
  await db.batch([1, 2, 3].map(number => ({ type: 'put', key: `c{tag}${number}`, value: 'x' })))
  await db.put('c{tag}4', 'y')
  const events = await take(watch, 4)
  expect(events.map(({ key }) => key)).toEqual(['c{tag}1', 'c{tag}2', 'c{tag}3', 'c{tag}4'])
  expect(new Set(events.slice(0, 3).map(({ version }) => version)).size).toBe(1)
  for (let index = 0; index < 3; index++) {
    const rest = db.watch('c', { since: events[index]!.cursor })
    expect((await take(rest, 3 - index)).map(({ key }) => key)).toEqual(events.slice(index + 1).map(({ key }) => key))
    await rest.return()
  }
  await watch.return()
})

test('delivers each of 1,000 changes once while a leader crashes', async () => {
  const watch = await db.watch('d').ready()
  const received = take(watch, 1000)
  for (let index = 0; index < 1000; index += 50) {
    await Promise.all(Array.from({ length: 50 }, (_, offset) => db.put(`d${index + offset}`, String(index))))
    if (index === 500) await nodes.pop()!.kill()
  }
  const keys = (await received).map(({ key }) => key)
  expect(new Set(keys).size).toBe(1000)
  // No duplicate follows.
  const more = watch.next()
  await db.put('d last', 'x')
  expect(brief((await more).value!)).toBe('d last=x')
  await watch.return()
})

test('ends with a coded error when it is aborted or its cursor is invalid', async () => {
  const controller = new AbortController()
  const watch = await db.watch('e', { signal: controller.signal }).ready()
  const next = expect(watch.next()).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  controller.abort()
  await next
  expect(await watch.next()).toEqual({ done: true, value: undefined })
  await expect(db.watch('f', { since: watch.cursor }).next()).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  const foreign = db.watch('e', { since: 'nonsense' })
  await expect(foreign.next()).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  expect(foreign.ended.aborted).toBe(true)
  expect(() => db.watch('e', { waitMs: 0 })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }) as Error
  )
})

test('fails with WATCH_TOO_OLD once the log has dropped its changes, or reloads with initial', async () => {
  const watch = await db.watch('{old}').ready()
  const { cursor } = watch
  await watch.return()
  // More entries than the log of a partition keeps.
  for (let round = 0; round < 20; round++)
    await Promise.all(Array.from({ length: 100 }, () => db.put('{old}', String(round))))
  await expect(db.watch('{old}', { since: cursor }).next()).rejects.toMatchObject({
    code: 'WATCH_TOO_OLD',
    definite: true
  })
  expect(await untilSynced(db.watch('{old}', { since: cursor, initial: true }))).toEqual([
    'reset',
    '{old}=19',
    'synced'
  ])
})

test('with initial, delivers the contents of a sublevel and then its changes', async () => {
  const sublevel = db.sublevel<string, { n: number }>('s', { valueEncoding: 'json' })
  await sublevel.batch(['a', 'k1', 'k2', 'z'].map((key, n) => ({ type: 'put', key, value: { n } })))
  const watch = sublevel.watch('k', { initial: true })
  const next = async (): Promise<unknown> => (await watch.next()).value
  const put = { type: 'put', reason: undefined, version: undefined, cursor: undefined }
  expect([await next(), await next(), await next(), watch.cursor]).toEqual([
    { type: 'reset' },
    { ...put, key: 'k1', value: { n: 1 } },
    { ...put, key: 'k2', value: { n: 2 } },
    undefined
  ])
  expect(await next()).toEqual({ type: 'synced', cursor: watch.cursor })
  const version = await sublevel.delEntry('k1')
  expect(await next()).toEqual({ type: 'del', key: 'k1', reason: 'deleted', version, cursor: watch.cursor })
  await watch.return()
})

test('with initial and a valid cursor, delivers the missed changes and then synced', async () => {
  await db.put('r1', 'old')
  const first = db.watch('r', { initial: true })
  await untilSynced(first)
  await Promise.all([db.put('r2', 'new'), db.put('other', 'x')])
  expect(await untilSynced(db.watch('r', { initial: true, since: first.cursor }))).toEqual(['r2=new', 'synced'])
  expect(() => db.watch('r', { initial: 'yes' as never })).toThrow(/initial/)
})

test('with initial, ends when it is aborted while it loads', async () => {
  const controller = new AbortController()
  const watch = db.watch('', { initial: true, signal: controller.signal })
  expect((await watch.next()).value).toEqual({ type: 'reset' })
  controller.abort()
  await expect(watch.next()).rejects.toMatchObject({ code: 'STORE_ABORTED' })
})

test('the type of an event narrows its fields', async () => {
  const watch = await db.watch('t').ready()
  await db.put('t', 'x')
  const event = (await watch.next()).value!
  expectTypeOf(event).toExtend<WatchEvent<string, string>>()
  if (event.type === 'put') expectTypeOf(event.value).toEqualTypeOf<string>()
  else expectTypeOf(event.reason).toEqualTypeOf<'deleted' | 'expired'>()
  await watch.return()
})

test('closing the client ends its watches', async () => {
  const other = await connect(nodes.map(node => node.address))
  const watch = await other.watch('g').ready()
  const next = expect(watch.next()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  const beginning = expect(other.watch('h').ready()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  await other.close()
  await Promise.all([next, beginning])
})
