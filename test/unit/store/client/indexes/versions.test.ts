/** The arguments of `createIndex`, `openIndex` and `dropIndex`, on a node with real files and a storage plugin. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { listIndexVersions } from '../../../../../store/client/index-versions.ts'
import { CoterieLevel, type CoterieNode, type NodeOptions, startNode } from '../../../../../store/index.ts'
import { memoryDatabase as storage } from '../../server/storage/store-harness.ts'

const INVALID = { code: 'STORE_INVALID_OPTIONS' }

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-versions-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

/** Each start bootstraps a new cluster, because the data is in memory. */
const start = (directory: string, options: Partial<NodeOptions> = {}): Promise<CoterieNode> =>
  startNode({ directory, found: true, partitions: 2, replicas: 1, ...options }, { storage, log: silentLog })

test('bad arguments are refused, and change nothing', async () => {
  await using node = await start(temporaryDirectory())
  await using db = await node.connect()
  const index = await db.createIndex('a', { prefix: 'a/' })
  const calls = [
    () => db.createIndex('../a', { prefix: 'a/' }),
    () => db.createIndex('a', { prefix: '{a}/{*}/' }),
    () => db.createIndex('a', undefined as never),
    () => db.createIndex('a', { prefix: 'a/' }, { deadlineMs: 1000 } as never),
    () => db.openIndex(1 as never),
    () => db.dropIndex('a', { fingerprint: 'abc' }),
    () => db.dropIndex('a', { fingerprint: undefined } as never),
    () => db.dropIndex('a', { version: undefined } as never),
    () => db.dropIndex('a', index.fingerprint as never)
  ]
  for (const call of calls) await expect(call(), String(call)).rejects.toMatchObject(INVALID)
  const signal = AbortSignal.abort()
  await expect(db.createIndex('b', { prefix: 'b/' }, { signal })).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  await db.dropIndex('absent')
  await db.dropIndex('a', { fingerprint: '0'.repeat(16) })
  expect(await listIndexVersions(db)).toMatchObject([{ name: 'a', state: 'ready' }])
})

test.each([false, true])('a fifth version in use is accepted only with dev: %s', async dev => {
  await using node = await start(temporaryDirectory(), { dev })
  await using db = await node.connect()
  const first = await db.createIndex('a', { prefix: '1/' })
  for (const prefix of ['2/', '3/', '4/']) await db.createIndex('a', { prefix })
  const fifth = db.createIndex('a', { prefix: '5/' }).then(
    () => 'created',
    (error: { code: string }) => error.code
  )
  expect(await fifth).toBe(dev ? 'created' : 'STORE_CHANGE_REFUSED')
  expect(await first.count()).toBe(0)
  expect(await listIndexVersions(db)).toHaveLength(4)
})

test('a named location indexes only its own keys, and a handle outlives the reopening of its client', async () => {
  await using node = await start(temporaryDirectory())
  await using db = new CoterieLevel(`${node.address}/shop`)
  await expect(db.createIndex('items', { prefix: 'item/' })).rejects.toThrow("must begin with '!shop!'")
  const items = await db.createIndex('items', { prefix: '!shop!item/' })
  await db.put('item/1', '{}')
  await db.close()
  await expect(items.count()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  await db.open()
  expect(await items.count()).toBe(1)
})

test.each(['of another cluster', 'damaged'])('a copy of the catalog that is %s is ignored', async kind => {
  const directory = temporaryDirectory()
  {
    await using node = await start(directory)
    await using db = await node.connect()
    await db.createIndex('old', { prefix: 'a/' })
  }
  if (kind === 'damaged') writeFileSync(join(directory, 'indexes', 'catalog.json'), '{"store":')
  await using node = await start(directory)
  await using db = await node.connect()
  await db.createIndex('new', { prefix: 'a/' })
  expect((await listIndexVersions(db)).map(({ name }) => name)).toEqual(['new'])
  expect(node.status().indexes!.map(({ name }) => name)).toEqual(['new'])
})
