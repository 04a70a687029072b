/**
 * Runs one cluster whose nodes use different storage engines: LevelDB, SQLite, LMDB and, if installed, RocksDB.
 *
 * SQLite and LMDB are imported from `coterie/engines/sqlite` and `coterie/engines/lmdb` (see engines/index.ts).
 * engines/rocksdb.ts uses the package `@nxtedition/rocksdb`.
 *
 * Run it: npm run example -- storage-engines
 */
import { connect, type CoterieNode, createNode } from 'coterie'
import { join } from 'node:path'
import { ENGINES } from './engines/index.ts'
import { Workspace } from './base/workspace.ts'

const KEYS = 300
const workspace = new Workspace('engines')
const nodes = new Map<string, CoterieNode>()
const seeds = (): string[] => [...nodes.values()].map(node => node.address)

async function start(name: string): Promise<CoterieNode> {
  const storage = ENGINES[name]
  const isFirst = nodes.size === 0
  const bootstrapOrJoin = isFirst
    ? { found: true, expect: Object.keys(ENGINES).length + 1, partitions: 32, replicas: 3 }
    : { seeds: seeds() }
  const node = createNode(
    { directory: join(workspace.directory, name), membership: { preset: 'test' }, ...bootstrapOrJoin },
    storage === undefined ? {} : { storage }
  )
  await workspace.addNode(node).start()
  nodes.set(name, node)
  return node
}

async function main(): Promise<void> {
  // A node without a `storage` plugin uses LevelDB.
  await start('level')
  await Promise.all(Object.keys(ENGINES).map(start))
  for (const [name, { address }] of nodes) console.log(`${name.padEnd(8)} node at ${address}`)

  const db = await connect(seeds())
  await db.batch(
    Array.from({ length: KEYS }, (_, index) => ({ type: 'put', key: `key ${index}`, value: `value ${index}` }))
  )
  console.log(`wrote ${KEYS} keys, each to three databases`)

  for (const [name, node] of [...nodes]) {
    const { storeId } = node
    // Stop a node only when the one before it has caught up.
    await db.waitFor('healthy')
    await node.close()
    nodes.delete(name)
    const restarted = await start(name)
    console.log(
      `${name.padEnd(8)} node restarted: ${restarted.storeId === storeId ? 'it kept its data' : 'IT LOST ITS DATA'}`
    )
    if (restarted.storeId !== storeId) process.exitCode = 1
  }

  const values = await db.getMany(Array.from({ length: KEYS }, (_, index) => `key ${index}`))
  const correct = values.filter((value, index) => value === `value ${index}`).length
  console.log(`${correct} of ${KEYS} keys are correct`)
  if (correct !== KEYS) process.exitCode = 1
  await db.close()
}

await workspace.run(main)
