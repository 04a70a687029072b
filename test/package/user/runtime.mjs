// Runs in Bun or Deno: uses the cluster of the given seed as a client, and then joins it with an embedded node.
import { startNode, startNodeInThread } from 'coterie'
import { connect } from 'coterie/client'
import assert from 'node:assert/strict'
import process from 'node:process'

const [seed, directory] = process.argv.slice(2)

const db = await connect([seed], { valueEncoding: 'json' })
const watch = await db.watch('count').ready()
await db.put('count', 1)
await db.transaction(async tx => tx.put('count', (await tx.get('count')) + 1))
assert.deepEqual([(await watch.next()).value.value, (await watch.next()).value.value], [1, 2])
assert.deepEqual(await db.iterator().all(), [['count', 2]])
await assert.rejects(db.put('count', 3, { ifAbsent: true }), { name: 'StoreError' })
await db.close()

const node = await startNode({ directory, seeds: [seed], standIn: true })
for (const start of [startNode, startNodeInThread])
  await assert.rejects(start({ directory, seeds: [seed] }), { code: 'STORE_DIRECTORY_LOCKED' })
assert.equal(await (await fetch(`http://${node.address}/kv/count`)).text(), '2')
await node.close()

// A node of its own shows that LevelDB keeps the data, in any thread.
for (const [start, expected] of [[startNode], [startNodeInThread, 'kept'], [startNode, 'kept']]) {
  const alone = await start({ directory: `${directory}-alone`, found: true, partitions: 4 })
  const own = await connect([alone.address])
  assert.equal(await own.get('key'), expected)
  await own.put('key', 'kept')
  await own.close()
  await alone.close()
}

console.log(['bun', 'deno'].find(name => name in process.versions))
