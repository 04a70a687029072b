// Tests the bundled storage engines: each passes the conformance suite, and one cluster replicates a key across all of
// them.
import { connect, type CoterieNode, startNode } from 'coterie'
import { checkStorage } from 'coterie/testing'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ENGINES } from '../../../examples/engines/index.ts'

for (const [name, storage] of Object.entries(ENGINES))
  test(`${name} passes the storage suite`, () => checkStorage(storage, { directory: `data/${name}-check` }))

test('a cluster runs on a mix of all engines', async () => {
  const nodes: CoterieNode[] = []
  const expect = Object.keys(ENGINES).length
  for (const [name, storage] of Object.entries(ENGINES)) {
    const place =
      nodes.length === 0
        ? { found: true, expect, replicas: expect, partitions: 8 }
        : { seeds: nodes.map(({ address }) => address) }
    nodes.push(await startNode({ directory: `data/${name}`, ...place }, { storage }))
  }
  const db = await connect(nodes.map(({ address }) => address))
  await db.put('greeting', 'hello')
  assert.equal(await db.get('greeting'), 'hello')
  await db.close()
  await Promise.all(nodes.map(node => node.close()))
})
