/** Reads the data files of a partition as one sequence of records, in key order. */
import type { BackupRecord } from '../protocol/backup-page.ts'
import { compareKeys } from '../protocol/records/key-range.ts'
import { type LocatedFile, readDataFile } from './data-file.ts'

interface Source {
  readonly blocks: AsyncGenerator<BackupRecord[], void>
  records: BackupRecord[]
  index: number
}

/**
 * Yields the latest record of each key, in batches of at most one block from each file. A batch may be empty.
 * @param files oldest first
 * @param keepsTombstones false to leave deleted keys out
 * @throws {StoreError} BACKUP_DAMAGED; BACKUP_IO_FAILED
 */
export async function* mergeFiles(
  files: readonly LocatedFile[],
  keepsTombstones = false
): AsyncGenerator<BackupRecord[], void> {
  let sources = files.map((file): Source => ({ blocks: readDataFile(file), records: [], index: 0 }))
  try {
    while (true) {
      for (const source of sources.filter(isUsedUp)) {
        source.records = (await source.blocks.next()).value ?? []
        source.index = 0
      }
      sources = sources.filter(source => !isUsedUp(source))
      if (sources.length === 0) return
      const batch = mergeBlocks(sources)
      yield keepsTombstones ? batch : batch.filter(({ value }) => value !== null)
    }
  } finally {
    for (const { blocks } of sources) await blocks.return()
  }
}

const isUsedUp = ({ records, index }: Source): boolean => index === records.length

/** Merges until a source needs its next block. */
function mergeBlocks(sources: readonly Source[]): BackupRecord[] {
  if (sources.length === 1) return sources[0]!.records.splice(sources[0]!.index)
  const merged: BackupRecord[] = []
  while (!sources.some(isUsedUp)) {
    let first = sources[0]!
    for (let next = 1; next < sources.length; next++) {
      const source = sources[next]!
      const order = compareKeys(source.records[source.index]!.key, first.records[first.index]!.key)
      // The older record of the same key is dropped. Its replacement stays until it is the first of all.
      if (order === 0) first.index++
      if (order <= 0) first = source
    }
    merged.push(first.records[first.index++]!)
  }
  return merged
}
