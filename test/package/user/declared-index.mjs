// A declared index runs in a thread, whose script must be found in the installed package. After a restart, it continues
// from its files, here with the node in a thread too.
import { connect, startNode, startNodeInThread } from 'coterie'
import { deepEqual, equal } from 'node:assert/strict'
import { rmSync } from 'node:fs'

const options = { directory: './declared-index', found: true, replicas: 1, partitions: 8 }
const cheapTea = { search: 'tea', where: { 'price <': 5 }, orderBy: 'price', limit: 10 }
const keysOf = page => page.entries.map(({ key }) => key)

async function withNode(start, use) {
  const node = await start(options)
  const db = await connect([node.address], { valueEncoding: 'json' })
  await use(db, node.address)
  await db.close()
  await node.close()
}

await withNode(startNode, async db => {
  await db.put('drinks/sencha', { name: 'Green tea', price: 4 })
  await db.put('drinks/mocha', { name: 'Black coffee', price: 3 })
  const drinks = await db.createIndex('drinks', { prefix: 'drinks/', fields: { price: 'number' }, search: ['name'] })
  await db.put('drinks/assam', { name: 'Black tea', price: 6 })
  deepEqual(keysOf(await drinks.find(cheapTea)), ['drinks/sencha'])
})

await withNode(startNodeInThread, async (db, address) => {
  const drinks = await db.openIndex('drinks')
  await db.put('drinks/assam', { name: 'Black tea', price: 2 })
  deepEqual(keysOf(await drinks.find(cheapTea)), ['drinks/assam', 'drinks/sencha'])
  const { indexes } = await db.nodeStatus(address)
  equal(indexes[0].builds, 0, 'the index was built again instead of continuing from its files')
})

rmSync(options.directory, { recursive: true })
