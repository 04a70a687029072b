/** The index module of the matrix. It only counts keys, so that the rows show the cost of Coterie's part. */
import type { IndexStore } from '../../../store/index.ts'

export const prefix = 'indexed/'

export function open(): IndexStore<string> {
  const keys = new Map<number, Set<string>>()
  return {
    apply(updates) {
      for (const { partition, changes } of updates) {
        const own = keys.get(partition) ?? new Set()
        keys.set(partition, own)
        for (const { key, value } of changes) {
          if (value === undefined) own.delete(key)
          else own.add(key)
        }
      }
    },
    drop: partition => keys.delete(partition),
    query: (_, partitions) => partitions.reduce((sum, partition) => sum + (keys.get(partition)?.size ?? 0), 0)
  }
}
