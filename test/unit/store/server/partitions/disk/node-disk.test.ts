/** Rule S8: the node's durability decides whether a batch is synced, even if the replica has nothing to write. */
import { expect, test, vi } from 'vitest'
import { silentLog } from '../../../../../../membership/index.ts'
import { NodeDisk, type NodeDiskComponents } from '../../../../../../store/server/partitions/disk/node-disk.ts'
import { StoreWriter } from '../../../../../../store/server/storage/wal/writer.ts'
import { STILL } from '../../storage/store-harness.ts'

// The writer may add write marks or rebalance stats to an empty batch. Losing that frame would leave a hole in the log.
test.each([
  ['sync', true],
  ['os', false]
])("with durability '%s', the writer is told to sync an empty batch: %s", (durability, synced) => {
  const persist = vi.spyOn(StoreWriter.prototype, 'persist').mockReturnValue()
  const components = { environment: { clock: STILL, log: silentLog }, engine: {}, durability }
  const disk = new NodeDisk(components as unknown as NodeDiskComponents)
  disk.persist(0, { kind: 'persist', token: 1, writes: [], synced: false }, false)
  expect(persist).toHaveBeenCalledExactlyOnceWith(0, [], expect.any(Function), synced)
})
