/** An index module as the manual of 0.8.0 describes it. It saves its rows and positions to one file. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { IndexStore } from '../../../store/index.ts'

interface Saved {
  readonly positions: Record<number, string>
  /** By partition, and then by key. */
  readonly rows: Record<number, Record<string, number>>
}

export const prefix = 'docs/'
export const version = 1
export const parse = (value: Buffer): number => (JSON.parse(value.toString()) as { round: number }).round

export function open({ directory }: { readonly directory: string }): IndexStore<number> {
  const path = join(directory, 'index.json')
  const saved: Saved = existsSync(path)
    ? (JSON.parse(readFileSync(path, 'utf8')) as Saved)
    : { positions: {}, rows: {} }
  const { positions, rows } = saved
  return {
    positions: () => Object.entries(positions).map(([partition, position]) => [Number(partition), position] as const),
    apply(updates) {
      for (const { partition, changes, position } of updates) {
        const own = (rows[partition] ??= {})
        for (const { key, value } of changes) {
          if (value === undefined) Reflect.deleteProperty(own, key)
          else own[key] = value
        }
        positions[partition] = position
      }
    },
    drop(partition) {
      Reflect.deleteProperty(positions, partition)
      Reflect.deleteProperty(rows, partition)
    },
    query: (_input, partitions) => partitions.flatMap(partition => Object.entries(rows[partition] ?? {})),
    close() {
      writeFileSync(`${path}.new`, JSON.stringify(saved))
      renameSync(`${path}.new`, path)
    }
  }
}
