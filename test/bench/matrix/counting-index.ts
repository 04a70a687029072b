/** The index module of the matrix. It only counts keys, so that the rows show the cost of Coterie's part. */
import type { IndexQueryContext, IndexStore } from '../../../store/index.ts'

export const prefix = 'indexed/'

export function open(): IndexStore<string> {
  /** By partition, the tag of each key. */
  const tags = new Map<number, Map<string, string>>()
  function countIn(partition: number, tag: string | undefined): number {
    const own = tags.get(partition) ?? new Map<string, string>()
    return tag === undefined ? own.size : [...own.values()].filter(other => other === tag).length
  }
  return {
    apply(updates) {
      for (const { partition, changes } of updates) {
        const own = tags.getOrInsertComputed(partition, () => new Map())
        for (const { key, tag, value } of changes) {
          if (value === undefined) own.delete(key)
          else own.set(key, tag)
        }
      }
    },
    drop: partition => tags.delete(partition),
    // The matrix also runs releases that pass no context.
    query(input: unknown, partitions, context?: IndexQueryContext) {
      if (input !== null) throw new TypeError('this index takes no input')
      return partitions.reduce((sum, partition) => sum + countIn(partition, context?.tag), 0)
    }
  }
}
