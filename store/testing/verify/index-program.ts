/**
 * The index that the nodes of `coterie verify --churn` run: a map with a journal, so that it resumes after a kill.
 *
 * Owns: the journal, which has one line for each call.
 */
import { appendFileSync, readFileSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { tagOf } from '../../protocol/indexes/prefix.ts'
import type { IndexStore, IndexUpdate } from '../../server/indexes/definition.ts'
import { INDEXED_PREFIX, type IndexedRows } from './index-workload.ts'

type JournalLine = readonly IndexUpdate<string>[] | number

export const prefix: string = INDEXED_PREFIX

export function open({ directory }: { readonly directory: string }): IndexStore<string> {
  const journal = join(directory, 'journal')
  const partitions = new Map<number, { position: string; readonly rows: Map<string, string> }>()

  function replay(line: JournalLine): void {
    if (typeof line === 'number') return void partitions.delete(line)
    for (const { partition, changes, position } of line) {
      const rows = partitions.get(partition)?.rows ?? new Map<string, string>()
      for (const { key, value } of changes)
        if (value === undefined) rows.delete(key)
        else rows.set(key, value)
      partitions.set(partition, { position, rows })
    }
  }
  function record(line: JournalLine): void {
    appendFileSync(journal, `${JSON.stringify(line)}\n`)
    replay(line)
  }

  const stored = readFileSync(journal, { flag: 'a+' })
  // A kill may have cut the last line short.
  truncateSync(journal, stored.lastIndexOf('\n') + 1)
  for (const line of stored.toString().split('\n').slice(0, -1)) replay(JSON.parse(line) as JournalLine)
  return {
    positions: () => [...partitions].map(([partition, { position }]) => [partition, position] as const),
    apply: record,
    drop: record,
    query(input: unknown, wanted, { tag }): IndexedRows {
      if (input !== null) throw new TypeError('this index takes no input')
      const rows = wanted.flatMap(partition => [...partitions.get(partition)!.rows])
      return tag === undefined ? rows : rows.filter(([key]) => tagOf(key) === tag)
    }
  }
}
