/**
 * A user's store for simulations, which promises no more than the manual asks for. Its calls take virtual time and are
 * not atomic, and a crash loses any suffix of what it has not synced. Its `query` returns all rows.
 */
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { IndexDefinition, IndexQueryContext, IndexStore, IndexUpdate } from '../../../store/index.ts'
import { INDEXED_PREFIX, type IndexedRows } from '../../../store/testing/verify/index-workload.ts'

type FileWrite =
  | { readonly kind: 'row'; readonly partition: number; readonly key: string; readonly value: string | undefined }
  | { readonly kind: 'position'; readonly partition: number; readonly position: string | undefined }

/** The files of one index on one machine. */
export class IndexFiles {
  readonly rows = new Map<number, Map<string, string>>()
  readonly positions = new Map<number, string>()
  readonly writes: FileWrite[] = []

  write(write: FileWrite): void {
    this.writes.push(write)
    const { partition } = write
    if (write.kind === 'position') {
      if (write.position === undefined) this.positions.delete(partition)
      else this.positions.set(partition, write.position)
      return
    }
    const rows = this.rows.get(partition) ?? this.rows.set(partition, new Map()).get(partition)!
    if (write.value === undefined) rows.delete(write.key)
    else rows.set(write.key, write.value)
  }

  /** The files as they were before their last writes. */
  without(writes: number): IndexFiles {
    const files = new IndexFiles()
    for (const write of this.writes.slice(0, Math.max(0, this.writes.length - writes))) files.write(write)
    return files
  }
}

export interface SimulatedIndexOptions
  extends Partial<
    Pick<IndexDefinition<string>, 'prefix' | 'version' | 'parse' | 'batchSize' | 'fingerprint' | 'concurrent'>
  > {
  readonly clock: Clock
  /** Returns the files when the index is opened. Without them, the store is in memory. */
  readonly files?: () => IndexFiles
  /** The time of each call of `apply` and `query`, whatever its size. */
  readonly callMs?: number
  readonly changeMs?: number
  /** Called in the middle of every `apply`, after its rows and before its positions. It may throw or take time. */
  readonly duringApply?: (updates: readonly IndexUpdate<string>[]) => unknown
  readonly query?: (input: never, rows: IndexedRows, context: IndexQueryContext) => unknown
  /** Receives the violations of what the manual promises a store. */
  readonly violated: (sentence: string) => void
}

const CALL_MS = 0.2
const QUERY_MS = 2

export function simulatedIndex(options: SimulatedIndexOptions): IndexDefinition<string> {
  const {
    clock,
    changeMs = 0.05,
    prefix = INDEXED_PREFIX,
    version,
    parse,
    batchSize,
    fingerprint,
    duringApply,
    violated
  } = options
  const { query = (_input, rows) => rows, callMs = 0, concurrent } = options

  function open(): IndexStore<string> {
    const files = options.files?.() ?? new IndexFiles()
    let isBusy = false
    async function alone<Result>(ms: number, call: () => Result): Promise<Awaited<Result>> {
      if (isBusy) violated('two calls of an index overlap')
      isBusy = true
      try {
        await delay(clock, ms)
        return await call()
      } finally {
        isBusy = false
      }
    }
    return {
      ...(options.files && { positions: () => files.positions }),
      apply: updates =>
        alone(CALL_MS + callMs + changeMs * updates.reduce((sum, { changes }) => sum + changes.length, 0), async () => {
          for (const { partition, changes } of updates) {
            if (new Set(changes.map(({ key }) => key)).size < changes.length) violated('an update has a key twice')
            for (const { key, value } of changes) files.write({ kind: 'row', partition, key, value })
          }
          await duringApply?.(updates)
          for (const { partition, position } of updates) files.write({ kind: 'position', partition, position })
        }),
      drop: partition =>
        alone(0, () => {
          if (files.positions.has(partition)) files.write({ kind: 'position', partition, position: undefined })
          for (const key of [...(files.rows.get(partition)?.keys() ?? [])])
            files.write({ kind: 'row', partition, key, value: undefined })
        }),
      async query(input, partitions, context) {
        if (partitions.some(partition => !files.positions.has(partition)))
          violated('a query names an unknown partition')
        const rows = partitions.flatMap(partition => [...(files.rows.get(partition) ?? [])])
        if (concurrent !== true) return await alone(QUERY_MS + callMs, () => query(input, rows, context))
        await delay(clock, QUERY_MS + callMs)
        return query(input, rows, context)
      }
    }
  }
  return { prefix, version, batchSize, fingerprint, concurrent, open, ...(parse && { parse }) }
}
