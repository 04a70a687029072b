// Passes CoterieLevel to two libraries that take a Level class.
import { startNode } from 'coterie'
import { CoterieLevel } from 'coterie/client'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, test } from 'node:test'
import { SearchIndex } from 'search-index'
import { LeveldbPersistence } from 'y-leveldb'
import * as Y from 'yjs'

const node = await startNode({ directory: 'level-libraries', found: true, partitions: 8 })
after(() => node.close())

for (const name of ['', '/documents']) {
  test(`y-leveldb stores, merges and deletes a document at ADDRESS${name}`, async () => {
    const open = () => new LeveldbPersistence(node.address + name, { Level: CoterieLevel })
    const writer = open()
    const doc = new Y.Doc()
    doc.on('update', update => writer.storeUpdate('note', update))
    for (const word of ['hello', ' ', 'world']) doc.getText().insert(doc.getText().length, word)
    await writer.setMeta('note', 'owner', 'ada')
    await writer.flushDocument('note')
    await writer.destroy()

    const reader = open()
    assert.equal((await reader.getYDoc('note')).getText().toString(), 'hello world')
    assert.equal(await reader.getMeta('note', 'owner'), 'ada')
    assert.deepEqual(await reader.getAllDocNames(), ['note'])
    await reader.clearDocument('note')
    assert.deepEqual(await reader.getAllDocNames(), [])
    await reader.destroy()
  })
}

test('search-index finds documents, and flushes only its own keys', async t => {
  const db = await node.connect()
  t.after(() => db.close())
  await db.put('unrelated', 'kept')
  const index = new SearchIndex({ name: `${node.address}/search`, Level: CoterieLevel })
  t.after(() => index.INDEX.STORE.close())
  await once(index.EVENTS, 'ready')
  await index.PUT([
    { _id: 'a', text: 'red apples' },
    { _id: 'b', text: 'green apples' }
  ])
  const search = async word => (await index.SEARCH([word])).RESULT.map(({ _id }) => _id).sort()
  assert.deepEqual([await search('apples'), await search('green')], [['a', 'b'], ['b']])
  await index.DELETE('b')
  assert.deepEqual(await search('apples'), ['a'])
  await index.FLUSH()
  assert.deepEqual([await search('apples'), await db.get('unrelated')], [[], 'kept'])
})
