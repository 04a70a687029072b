/** Errors that come from abstract-level or an encoding have a `code` and `definite`, like all others. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { Client } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'

let cluster: TestCluster
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1, partitions: 4 })
})
afterAll(() => cluster.close())

const JSON_VALUES = { valueEncoding: 'json' }
const none = null as never
const aborted = { signal: AbortSignal.abort() }
const closed = async <T extends { close(): Promise<void> }>(resource: T): Promise<T> => {
  await resource.close()
  return resource
}

function abortedWhileReading(db: Client): Promise<unknown> {
  const abort = new AbortController()
  const reading = db.iterator({ signal: abort.signal }).next()
  abort.abort()
  return reading
}

async function undecodableChange(db: Client): Promise<unknown> {
  const watch = await db.sublevel('w', JSON_VALUES).watch('').ready()
  await db.sublevel('w').put('k', '{')
  return await watch.next()
}

const FAILURES: Record<string, ((db: Client) => unknown)[]> = {
  LEVEL_ABORTED: [
    abortedWhileReading,
    db => db.iterator(aborted).next(),
    db => db.keys(aborted).all(),
    db => db.values(aborted).nextv(1),
    db => db.iterator(aborted)[Symbol.asyncIterator]().next()
  ],
  LEVEL_INVALID_KEY: [
    ...(['get', 'getEntry', 'has', 'del', 'delEntry', 'increment', 'watch'] as const).map(
      name => (db: Client) => (db[name] as (key: string) => unknown)(none)
    ),
    db => db.touch(none, { ttlMs: 1 }),
    db => db.getMany([none]),
    db => db.batch([{ type: 'del', key: none }]),
    db => db.batch().del(none),
    db => db.transaction(tx => tx.get(none))
  ],
  LEVEL_INVALID_VALUE: [db => db.put('k', none), db => db.putEntry('k', none)],
  LEVEL_ENCODING_NOT_FOUND: [db => db.keys({ keyEncoding: 'no' }), db => db.count({ keyEncoding: 'no', gt: 'a' })],
  LEVEL_DECODE_ERROR: [db => db.get('text', JSON_VALUES), db => db.values(JSON_VALUES).all(), undecodableChange],
  LEVEL_ITERATOR_NOT_OPEN: [async db => (await closed(db.iterator())).next()],
  LEVEL_BATCH_NOT_OPEN: [async db => (await closed(db.batch())).write()],
  LEVEL_SNAPSHOT_NOT_OPEN: [async db => db.get('k', { snapshot: await closed(db.snapshot()) })],
  STORE_INVALID_OPTIONS: [db => db.getMany(none), db => db.batch(none), db => db.keys().nextv(none)],
  STORE_INVALID_VALUE: [db => db.put('k', 1n, JSON_VALUES)],
  LEVEL_DATABASE_NOT_OPEN: [async db => (await closed(db)).put('k', 'v'), async db => (await closed(db)).clear()]
}

describe.each(['a client', 'a sublevel'])('%s', kind => {
  test.each(Object.entries(FAILURES))('fails with %s', async (code, calls) => {
    const client = await cluster.connect({ deadlineMs: 60_000 })
    const db = kind === 'a client' ? client : (client.sublevel('a') as unknown as Client)
    await db.put('text', 'not JSON')
    for (const call of calls)
      await expect((async () => await call(db))(), String(call)).rejects.toMatchObject({ code, definite: true })
  })
})

test('the error of a write listener is not called definite, because the write has succeeded', async () => {
  const db = await cluster.connect({ deadlineMs: 60_000 })
  const error = new TypeError('a bug in the listener')
  db.on('write', () => {
    throw error
  })
  await expect(db.sublevel('a').put('k', 'v')).rejects.toBe(error)
  expect(error).not.toHaveProperty('definite')
})
