/** Tests `/keys`, `/entry` and `/hot-keys` on a real node. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { HotKeyList } from '../../../../../store/http/reports/hot-keys.ts'
import { type KeyEntry, type KeyPage, PREVIEW_BYTES } from '../../../../../store/http/data/key-browser.ts'
import { type Client, connect } from '../../../../../store/index.ts'
import { type CoterieNode, startNode } from '../../../../../store/launch/start.ts'

let directory: string
let node: CoterieNode
let db: Client<Buffer | string, Buffer | string>

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-browser-'))
  node = await startNode({ directory, found: true, partitions: 8, replicas: 1 }, { log: silentLog })
  db = await connect<Buffer | string, Buffer | string>([node.address], {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    log: silentLog
  })
})

afterAll(async () => {
  await db.close()
  await node.close()
  await rm(directory, { recursive: true })
})

const get = async <T>(path: string): Promise<T> => (await (await fetch(`http://${node.address}${path}`)).json()) as T
const percent = (bytes: Buffer): string => bytes.toString('hex').replace(/../g, '%$&')

async function pages(prefix: string, limit: number): Promise<string[][]> {
  const all: string[][] = []
  for (let after: string | undefined = ''; after !== undefined;) {
    const page: KeyPage = await get(`/keys?prefix=${prefix}&limit=${limit}${after}`)
    all.push(page.keys.map(({ key }) => key))
    after = page.next && `&after=${page.next}`
  }
  return all
}

test('lists the keys of a prefix in pages, with versions and TTLs', async () => {
  for (const key of ['p', 'p/', 'p/1', 'p/2', 'p0']) await db.put(key, 'value')
  const version = await db.putEntry('p/3', 'value', { ttlMs: 3_600_000 })
  expect(await pages('p/', 2)).toEqual([
    ['p/', 'p/1'],
    ['p/2', 'p/3']
  ])
  expect(await pages('p/', 1)).toEqual([['p/'], ['p/1'], ['p/2'], ['p/3']])
  expect(await get('/keys?prefix=p/3')).toEqual({ keys: [{ key: 'p/3', version, ttlMs: expect.any(Number) }] })
  expect(await get('/keys?prefix=none')).toEqual({ keys: [] })
})

test('pages through the longest binary keys', async () => {
  const prefix = Buffer.alloc(4095, 0xff)
  const keys = [0, 0xff].map(last => Buffer.concat([prefix, Buffer.of(last)]))
  for (const key of keys) await db.put(key, '')
  expect(await pages(percent(prefix), 1)).toEqual(keys.map(key => [key.toString('base64')]))
  expect(await get(`/entry?key=${percent(keys[1]!)}`)).toMatchObject({ keyEncoding: 'base64', bytes: 0, preview: '' })
})

test('describes a key that a path cannot name, with only the start of a large value', async () => {
  const version = await db.putEntry('..', Buffer.alloc(3 * PREVIEW_BYTES, 'ab'))
  const entry = await get<KeyEntry>('/entry?key=..')
  expect(entry).toMatchObject({ key: '..', version, bytes: 3 * PREVIEW_BYTES })
  expect(Buffer.from(entry.preview, 'base64').toString()).toBe('ab'.repeat(PREVIEW_BYTES / 2))
})

test.each([
  ['/keys?limit=0', 'STORE_INVALID_OPTIONS'],
  ['/keys?limit=201', 'STORE_INVALID_OPTIONS'],
  ['/keys?after=!', 'STORE_INVALID_OPTIONS'],
  ['/keys?prefx=a', 'STORE_INVALID_OPTIONS'],
  ['/keys?prefix=%zz', 'STORE_INVALID_KEY'],
  ['/entry', 'STORE_INVALID_KEY'],
  ['/entry?key=absent', 'NOT_FOUND']
])('rejects %s', async (path, code) => {
  expect(await get(path)).toMatchObject({ code })
})

test('reports a hot key on its own route, and nowhere else', async () => {
  await db.put('confidential', 'value')
  await Promise.all(Array.from({ length: 50 }, () => db.get('confidential')))
  const { keys, unreachable } = await get<HotKeyList>('/hot-keys')
  expect([keys[0], unreachable]).toMatchObject([{ key: 'confidential', writes: 1 }, []])
  expect(keys[0]!.reads).toBeGreaterThan(0)
  for (const path of ['/overview', '/status', '/metrics'])
    expect(await (await fetch(`http://${node.address}${path}`)).text()).not.toContain('confidential')
})
