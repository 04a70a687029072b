/** Opens a storage engine on an in-memory database, and writes to it as a node does. Background work is not started. */
import { MemoryLevel } from 'memory-level'
import type { Clock, Database } from '../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import type { StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import { DatabaseSegments } from '../../../../../store/server/storage/segments/database-segments.ts'
import type { StorageEngine } from '../../../../../store/server/storage/engine.ts'
import { type OpenedStore, type OpenOptions, openStore } from '../../../../../store/server/storage/directory/open.ts'
import { SegmentReader } from '../../../../../store/server/storage/reads/segment-reader.ts'

/** A frozen clock. */
export const STILL: Clock = { now: () => 0, wallNow: () => 0, setTimer: () => () => {} }

export const memoryDatabase = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database

/** Reads the segments that a database holds. */
export const segmentReaderOf = (database: Database): SegmentReader =>
  new SegmentReader(new DatabaseSegments({ database, clock: STILL }), STILL)

/** By default every commit ends a segment. */
export function opened(database: Database, options: Partial<OpenOptions> = {}): Promise<OpenedStore> {
  return openStore(
    { database, clock: STILL, random: new SeededRandom(1), log: silentLog },
    { directory: 'here', clusterName: 'test', durability: 'sync', bootId: undefined, logDiskBytes: 1, ...options }
  )
}

/** Writes one synced frame of the log, and then one batch of the database. */
export async function commit(engine: StorageEngine, partition: number, writes: readonly StoreWrite[]): Promise<void> {
  engine.journal.add(partition, writes, new BodyBytes())
  await engine.journal.commit(true)
  await engine.checkpoint()
}
