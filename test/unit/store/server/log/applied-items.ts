/** Shows what a replica's writes would do to its items. */
import type { StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import { itemsOf } from '../../../../../store/server/storage/wal/applied-items.ts'

export const appliedItems = (writes: readonly StoreWrite[]): ReturnType<typeof itemsOf> =>
  writes.flatMap(write => (write.kind === 'apply' ? itemsOf(write) : []))
