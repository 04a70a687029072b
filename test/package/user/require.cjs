// Checks that require() loads every subpath, that LevelDB is loaded only when a node starts, and that keys can be
// placed synchronously after loading. check.sh also runs this as on a Node.js that cannot require() ES modules.
const assert = require('node:assert/strict')
const { rmSync } = require('node:fs')
const { get } = require('node:http')

const loaded = pattern => Object.keys(require.cache).filter(path => pattern.test(path))

const client = require('coterie/client')
assert.deepEqual(loaded(/\.node$/), [], 'coterie/client has loaded native code')

const { connect, startNode, startNodeInThread, StoreError } = require('coterie')
const { partitionOf } = require('coterie/ring')
const partition = partitionOf('greeting', 1024)
assert.equal(StoreError, client.StoreError)
for (const subpath of Object.keys(require('coterie/package.json').exports))
  assert.notDeepEqual(Object.keys(require(`coterie${subpath.slice(1)}`)), [])
assert.deepEqual(loaded(/classic-level/), [], 'LevelDB was loaded before a node started')

async function main() {
  // The stand-in's script is a file that the package has to find.
  const node = await startNode({ directory: 'required', found: true, partitions: 8, standIn: true })
  assert.notDeepEqual(loaded(/classic-level/), [])
  const page = await new Promise((resolve, reject) => get(`http://${node.address}/`, resolve).on('error', reject))
  assert.equal(page.resume().statusCode, 200)
  const db = await connect([node.address])
  await db.put('hello', 'world')
  assert.equal(await db.get('hello'), 'world')
  await db.close()
  await node.close()
  const inThread = await startNodeInThread({ directory: 'required', found: true })
  await assert.rejects(startNodeInThread({ directory: 'required', found: true }), StoreError)
  const reader = await inThread.connect()
  assert.equal(await reader.get('hello'), 'world')
  await reader.close()
  await inThread.close()
  rmSync('required', { recursive: true })
  assert.equal(partitionOf('greeting', 1024), partition, 'a key moved when hashing became fast')
  // Yarn's Plug'n'Play ignores the condition `module-sync`, and loads the CommonJS copy.
  if (process.features.require_module && process.versions.pnp === undefined)
    assert.equal((await import('coterie')).StoreError, StoreError)
}

void main()
