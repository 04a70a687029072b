/**
 * Describes test/fixtures/layout-2.tar.gz, which layout-2-program.ts generates. It contains `data`, the directory of a
 * node that was killed with unapplied entries, and `client.json`, the state of its client.
 */
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Commands } from 'coterie'
import type { OperationId } from '../../../store/protocol/client-messages.ts'

export const CLUSTER_NAME = 'test'
export const PARTITIONS = 4
export const YEARS_MS = 9 * 365 * 86_400_000

export interface Put {
  readonly key: string
  readonly value: string
  readonly ttlMs?: number
}

const puts = (name: string): Put[] => [
  ...Array.from({ length: 12 }, (_, index) => ({
    key: `${name}:${index}`,
    value: `${name} ${index};`.repeat(index % 3 === 0 ? 300 : 1)
  })),
  { key: `${name}:expires`, value: 'not soon;'.repeat(50), ttlMs: YEARS_MS }
]

/** Written before the watch cursor was taken, after it, and just before the kill. */
export const PUTS = Object.freeze({
  early: [...puts('early'), { key: 'early:large', value: 'large;'.repeat(20_000) }],
  watched: puts('watched'),
  last: puts('last')
})
export const DELETED = 'early:1'

/** `count` adds 1 to its key, and returns the sum with some padding. */
export const COMMANDS: Commands = {
  count: async (store, { key, padding }: { key: string; padding: number }) => {
    const count = Number((await store.get(key)) ?? 0) + 1
    store.put(key, String(count))
    return { count, padding: 'x'.repeat(padding) }
  }
}

/** Each was run once. The large result does not fit into a stub. */
export const RUNS = Object.freeze([
  { key: '{short}count', padding: 10, tag: 'short' },
  { key: '{long}count', padding: 2000, tag: 'long' }
])

export const CONTENTS: readonly [string, string][] = [
  ...Object.values(PUTS).flat(),
  ...RUNS.map(({ key }) => ({ key, value: '1' }))
]
  .filter(({ key }) => key !== DELETED)
  .map(({ key, value }): [string, string] => [key, value])
  .sort(([a], [b]) => (a < b ? -1 : 1))

export interface ClientMemory {
  /** The cursor of a watch on the prefix `watched:`. */
  readonly cursor: string
  /** The operation ids of `RUNS`. */
  readonly ids: readonly OperationId[]
}

/** Unpacks the archive, whose path is relative to the root of the repository. */
export async function unpackLayout2(root: string): Promise<{ directory: string; memory: ClientMemory }> {
  await promisify(execFile)('tar', ['-xzf', 'test/fixtures/layout-2.tar.gz', '-C', root])
  return {
    directory: join(root, 'data'),
    memory: JSON.parse(await readFile(join(root, 'client.json'), 'utf8')) as ClientMemory
  }
}
