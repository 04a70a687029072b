/** The deprecated component `standIn` of a `StoreNode`. */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import { withSystemDefaults } from '../../../../membership/environment/system.ts'
import { createWebSocketTransport, type Database, type DetectorFactory } from '../../../../membership/index.ts'
import { StoreNode } from '../../../../store/index.ts'

test('is started, announced and closed like a detector, and satisfies the option of its name', async () => {
  const calls: string[] = []
  const standIn = {
    start: async () => void calls.push('start'),
    close: async () => void calls.push('close'),
    tags: { 'stand-in': 'here' },
    detector: (usual: DetectorFactory) => usual
  }
  const environment = {
    ...withSystemDefaults({}),
    transport: createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } }),
    storage: () => new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database
  }
  const node = new StoreNode({ environment, standIn }, { directory: 'a', found: true, partitions: 1, standIn: true })
  onTestFinished(() => node.close())
  await node.start()
  expect(node.membership.self.metadata.tags).toMatchObject(standIn.tags)
  await node.close()
  expect(calls).toEqual(['start', 'close'])
})
