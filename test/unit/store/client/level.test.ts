/** Tests `CoterieLevel` on one node. `test/package/` runs it under y-leveldb and search-index. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { createMemoryHub } from '../../../../membership/transport/index.ts'
import { CoterieLevel, type CoterieLevelOptions } from '../../../../store/client/level.ts'
import { startNode } from '../../../../store/launch/start.ts'

const directory = mkdtempSync(join(tmpdir(), 'coterie-level-'))
const node = await startNode(
  { directory, found: true, partitions: 4 },
  { commands: { echo: (_store, input) => input } }
)
afterAll(async () => {
  await node.close()
  rmSync(directory, { recursive: true })
})

function level(location: string, options?: CoterieLevelOptions): CoterieLevel {
  const db = new CoterieLevel(location, options)
  onTestFinished(() => db.close())
  return db
}

test.each(['', '/named'])('every kind of call waits until the location ADDRESS%s is open', async name => {
  const db = level(node.address + name)
  const watcher = db.watch('seen')
  expect(db.status).toBe('opening')
  const results = await Promise.all([
    db.increment('counter'),
    db.touch('absent', { ttlMs: 1000 }),
    db.count({ prefix: 'absent' }),
    db.getEntry('absent'),
    db.keys({ prefix: 'absent' }).all(),
    db.transaction(tx => tx.has('absent')),
    db.run('echo', 'hello', { tag: 'a' }),
    db.elected('nothing'),
    db.lock('lock').then(lock => lock.release().then(() => 'released')),
    db.nodeStatus(node.address).then(({ address }) => address),
    db.sublevel('nested').increment('counter'),
    watcher.ready().then(() => db.put('seen', 'yes'))
  ])
  expect(results).toEqual([
    1,
    false,
    0,
    undefined,
    [],
    false,
    'hello',
    undefined,
    'released',
    node.address,
    1,
    undefined
  ])
  expect((await watcher.next()).value).toMatchObject({ key: 'seen', value: 'yes' })
  expect(db.view).toBeDefined()
})

test('a name selects a sublevel, which clear() does not leave', async () => {
  const [one, two] = [level(`coterie://${node.address}/one`), level('two', { seeds: [node.address] })]
  await Promise.all([one.put('key', '1'), two.put('key', '2')])
  await one.clear()
  const root = level(`${node.address}, ${node.address}`)
  expect([await root.sublevel('one').get('key'), await root.sublevel('two').get('key')]).toEqual([undefined, '2'])
})

test('closing a named location closes its connection, also before it has opened, and it can be reopened', async () => {
  const db = level(`${node.address}/reopened`, { valueEncoding: 'json' })
  const watcher = db.watch('')
  await db.close()
  await expect(watcher.next()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  expect(db.view).toBeUndefined()
  await db.open()
  await db.put('key', 'value')
  expect(await db.get('key', { valueEncoding: 'utf8' })).toBe('"value"')
  await db.close()
  expect(db.view).toBeUndefined()
})

test.each(['', '/named'])('the location ADDRESS%s follows the last of overlapping open and close calls', async name => {
  const db = level(node.address + name)
  for (const round of ['before it has opened', 'once it is open']) {
    await Promise.all([db.close(), db.open()])
    await db.put('key', round)
  }
  await Promise.all([db.close(), db.open(), db.close()])
  expect([db.status, db.view]).toEqual(['closed', undefined])
})

test('a subclass keeps its own location', async () => {
  class Located extends CoterieLevel {}
  Object.defineProperty(Located.prototype, 'location', { get: () => 'its own' })
  const db = new Located(node.address)
  expect(db.location).toBe('its own')
  await db.close()
})

test.each(['', '/named'])('closing the location ADDRESS%s finishes the calls in flight', async name => {
  const db = level(node.address + name)
  expect(db.location).toBe(node.address + name)
  await db.put('read', 'value')
  const keys = ['a', 'b', 'c', 'd'].map(key => `closing/${key}`)
  const batch = keys.slice(1).map(key => ({ type: 'put' as const, key, value: 'batch' }))
  const calls = [db.get('read'), db.hasMany(['read']), db.put(keys[0]!, 'put'), db.batch(batch), db.del(keys[3]!)]
  const [results] = await Promise.all([Promise.all(calls), db.close()])
  expect(results.slice(0, 2)).toEqual(['value', [true]])
  await db.open()
  expect(await db.getMany(keys)).toEqual(['put', 'batch', 'batch', undefined])
})

test('a named location passes its options to a postopen hook, and disconnects if the hook fails', async () => {
  const db = level(`${node.address}/hooked`, { custom: 1, separator: '#' } as object)
  db.hooks.postopen.add(options => Promise.reject(new Error(String((options as { custom?: number }).custom))))
  await expect(db.open()).rejects.toMatchObject({ code: 'LEVEL_HOOK_ERROR', cause: { message: '1' } })
  expect([db.view, db.prefixKey('key', 'utf8')]).toEqual([undefined, '!hooked!key'])
})

test.each(['', '/named'])('waiting calls report why the location ADDRESS%s did not open', async name => {
  const db = level(`nowhere:7000${name}`, { transport: () => createMemoryHub().transport(), deadlineMs: 20 })
  const cause = { code: 'STORE_NO_SEED' }
  await Promise.all([
    expect(db.get('key')).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN', cause }),
    expect(db.open()).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN', cause }),
    expect(db.increment('key')).rejects.toMatchObject(cause),
    expect(db.watch('').next()).rejects.toMatchObject(cause)
  ])
})

test('ignores the options of other databases, but rejects paths and misspelt options', async () => {
  await level(node.address, { cacheSize: 1, compression: false } as object).open()
  expect(() => level('./data')).toThrow("the location './data' names no node")
  expect(() => level(undefined as never)).toThrow('the location must be a string')
  expect(() => level(`${node.address}/two words`)).toThrow("the name 'two words'")
  expect(() => level(node.address, { valueEncodng: 'json' } as object)).toThrow('valueEncoding')
})
