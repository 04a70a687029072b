/** Access control and a storage plugin do not switch off blocks. */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import { meterBlocks } from '../../../../sim/store/harness/block-meter.ts'
import { eventually, SecuredCluster } from './cluster.ts'

test('writes under a token reach followers with a storage plugin in blocks', async () => {
  const cluster = new SecuredCluster()
  onTestFinished(() => cluster.close())
  await cluster.form(2, { durability: 'sync' }, { storage: () => new MemoryLevel({ storeEncoding: 'view' }) })
  const app = await cluster.as('app', { write: ['a/'] })
  const counts = meterBlocks()
  // A follower that is still being probed gets appends.
  await eventually(async () => {
    await app.put('a/key', 'value')
    expect(counts().logged).toBeGreaterThan(0)
  })
})
