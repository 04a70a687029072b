/**
 * The records of locks, elections, jobs and services are not user data.
 *
 * Mutations caught: scans or watches show internal keys; a user's key that resembles one is hidden.
 */
import { readFileSync } from 'node:fs'
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { Database } from '../../../../../membership/index.ts'
import { type Client, type CommandStore, connect, type CoterieNode, startNode } from '../../../../../store/index.ts'
import { INTERNAL_KEY_FORMS, isInternalKey } from '../../../../../store/protocol/records/internal-keys.ts'

const USER_KEYS = [
  'a',
  'coterie.',
  'coterie.config',
  'coterie.lock/mine',
  'coterie.lock/{}',
  'coterie.lock/{held}\n',
  'coterie.lock/{held}.mine',
  'coterie.once/{job}s',
  'my.coterie.lock/{held}',
  '{coterie.service.rooms}',
  '{coterie.service.rooms}owner/me',
  '{held}data'
].sort()

const commands = {
  remove: (store: CommandStore, key: string): void => {
    store.del(key)
  }
}

let node: CoterieNode
let db: Client<string, unknown>

beforeAll(async () => {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  node = await startNode(
    { directory: 'memory', found: true, partitions: 2, replicas: 1 },
    { commands, storage, log: silentLog }
  )
  db = await connect<string, unknown>([node.address], { valueEncoding: 'json' })
})

afterAll(async () => {
  await db.close()
  await node.close()
})

test('the keys that released versions wrote are internal', () => {
  const service = ['partitions', 'owner/12', 'state/0', 'session/3f9a'].map(
    rest => `{coterie.service.my-rooms.2}${rest}`
  )
  const keys = [
    'coterie.lock/{a b/ü\n}',
    'coterie.lock/{a}.wanted',
    'coterie.elect/{a}',
    'coterie.elect/{a}.wanted',
    'coterie.once/{a}',
    ...service
  ]
  expect(keys.filter(key => !isInternalKey(Buffer.from(key)))).toEqual([])
})

test("ranges, watches and clear see all of the user's keys, and no others", async () => {
  const watch = await db.watch('').ready()
  // Creates more consecutive internal keys than fit into a first page.
  const locks = await Promise.all([
    db.lock('held'),
    db.elect('boss'),
    ...Array.from({ length: 60 }, (_, index) => db.lock(`many ${index}`))
  ])
  const waiting = db.lock('held')
  const ending = new AbortController()
  await db.oncePer(
    'job',
    2_000_000_000,
    () => {
      ending.abort()
    },
    { signal: ending.signal }
  )
  for (const key of USER_KEYS) await db.put(key, { key })

  expect(await db.iterator().all()).toEqual(USER_KEYS.map(key => [key, { key }]))
  expect(await db.keys({ reverse: true }).all()).toEqual(USER_KEYS.toReversed())
  expect(await db.keys({ gt: 'coterie.lock/{held}.mine', limit: 2 }).all()).toEqual([
    'coterie.lock/{}',
    'coterie.once/{job}s'
  ])
  const watched: string[] = []
  for await (const { key } of watch) if (watched.push(key) === USER_KEYS.length) break
  expect(watched.sort()).toEqual(USER_KEYS)

  await db.clear({ limit: 3 })
  await db.clear()
  expect(await db.getMany(USER_KEYS)).toEqual(USER_KEYS.map(() => undefined))
  await expect(db.lock('held', { waitMs: 0 })).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
  expect(await db.elected('boss')).toBe('')
  await Promise.all(locks.map(lock => lock.release()))
  await (await waiting).release()
})

test('an internal key is read as absent and cannot be written, by a client, a command or HTTP', async () => {
  const lock = await db.lock('guarded')
  const key = 'coterie.lock/{guarded}'
  const version = await db.putEntry('mine', 1)
  expect([await db.get(key), await db.has(key), await db.getEntries([key, 'mine'])]).toMatchObject([
    undefined,
    false,
    [undefined, { version }]
  ])
  for (const write of [
    () => db.put(key, 1),
    () => db.del(key),
    () =>
      db.batch([
        { type: 'del', key: 'mine' },
        { type: 'del', key }
      ])
  ]) {
    await expect(write()).rejects.toMatchObject({ code: 'STORE_INVALID_KEY', definite: true })
  }
  for (const run of [
    () => db.touch(key, { ttlMs: 1000 }),
    () => db.increment(key),
    () => db.run('remove', key, { tag: key })
  ]) {
    await expect(run()).rejects.toMatchObject({ code: 'COMMAND_FAILED', cause: { code: 'STORE_INVALID_KEY' } })
  }
  const statusOf = async (method: string): Promise<number> => {
    const response = await fetch(`http://${node.address}/kv/${encodeURIComponent(key)}`, {
      method,
      headers: { 'coterie-write': '1' }
    })
    await response.text()
    return response.status
  }
  expect([await statusOf('GET'), await statusOf('PUT'), await statusOf('DELETE')]).toEqual([404, 400, 400])
  expect(await db.get('mine')).toBe(1)
  await expect(db.lock('guarded', { waitMs: 0 })).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
  await lock.release()
})

test('the manual lists exactly the forms of internal keys', () => {
  const manual = readFileSync('store/docs/reference/limits.md', 'utf8')
  const table = /^\| Records of \|.*?\n\n/ms.exec(manual)![0]
  expect(Array.from(table.matchAll(/`(.+?)`/g), ([, form]) => form)).toEqual(INTERNAL_KEY_FORMS)
})
