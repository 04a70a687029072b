// Checks that every subpath has its documented exports, and that a node serves a client.
import { connect, startNode, startNodeInThread, StoreError } from 'coterie'
import { Membership } from 'coterie/membership'
import { foldPlacement, partitionOf } from 'coterie/ring'
import { startTestCluster } from 'coterie/testing'
import { rmSync } from 'node:fs'

const missing = Object.entries({
  connect,
  startNode,
  StoreError,
  Membership,
  foldPlacement,
  partitionOf,
  startTestCluster
}).filter(([, value]) => value === undefined)
if (missing.length > 0) throw new Error(`not exported: ${missing.map(([name]) => name).join(', ')}`)
const node = await startNode({ directory: './one-node', found: true, expect: 1, replicas: 1, partitions: 8 })
const db = await connect([node.address])
await db.put('hello', 'world')
if ((await db.get('hello')) !== 'world') throw new Error('the value did not come back')
await db.close()
await node.close()
const inThread = await startNodeInThread({ directory: './one-node', found: true })
const reader = await inThread.connect()
if ((await reader.get('hello')) !== 'world') throw new Error('the thread lacks the value')
await reader.close()
await inThread.close()
rmSync('./one-node', { recursive: true })
