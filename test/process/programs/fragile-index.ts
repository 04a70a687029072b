/** An index in memory whose values and inputs make it crash, hang and throw, as a native library can. */
import { writeFileSync } from 'node:fs'
import type { IndexStore } from '../../../store/index.ts'

export const prefix = 'docs/'

export function open(): IndexStore<string> {
  const rows = new Map<string, number>()
  return {
    apply(updates) {
      for (const { partition, changes } of updates)
        for (const { key, value } of changes) {
          if (value === 'crash') process.kill(process.pid, 'SIGKILL')
          if (value === undefined) rows.delete(key)
          else rows.set(key, partition)
        }
    },
    drop(partition) {
      for (const [key, own] of rows) if (own === partition) rows.delete(key)
    },
    query(input: 'crash' | { readonly hang: string } | null, partitions) {
      if (input === 'crash') process.exit(3)
      if (input !== null) {
        writeFileSync(input.hang, '')
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
      }
      return [...rows.values()].filter(partition => partitions.includes(partition)).length
    }
  }
}
