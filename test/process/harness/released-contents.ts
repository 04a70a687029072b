/**
 * Describes the directories in test/fixtures/released-directories.tar.gz. released-directories-program.ts generates
 * them with an earlier build, and released-directories.test.ts reads them.
 */
import type { Client } from 'coterie'

export interface ReleasedCluster {
  /** The directories of its nodes. */
  readonly nodes: readonly string[]
  readonly partitions: number
  readonly durability: 'sync' | 'os'
  /** The cluster's runs. Each writes keys under its name and ends with the given signal. */
  readonly lives: readonly { readonly name: string; readonly end: 'SIGTERM' | 'SIGKILL' }[]
}

export const RELEASED: readonly ReleasedCluster[] = Object.freeze([
  {
    nodes: ['sync-killed'],
    partitions: 4,
    durability: 'sync',
    lives: [
      { name: 'first', end: 'SIGTERM' },
      { name: 'second', end: 'SIGKILL' }
    ]
  },
  { nodes: ['os-killed'], partitions: 4, durability: 'os', lives: [{ name: 'first', end: 'SIGKILL' }] },
  { nodes: ['os-closed'], partitions: 4, durability: 'os', lives: [{ name: 'first', end: 'SIGTERM' }] },
  {
    nodes: ['three-a', 'three-b', 'three-c'],
    partitions: 8,
    durability: 'sync',
    lives: [{ name: 'first', end: 'SIGKILL' }]
  }
])

const KEYS = 50
const YEARS_MS = 9 * 365 * 86_400_000

/** Writes puts, a batch, a TTL, deletes and overwrites. */
export async function writeLife(client: Client, name: string): Promise<void> {
  for (let index = 0; index < KEYS; index++) await client.put(`${name}:${index}`, `value ${index}`)
  await client.batch([
    { type: 'put', key: `{${name}}:a`, value: 'together' },
    { type: 'put', key: `{${name}}:b`, value: '' }
  ])
  await client.put(`${name}:expires`, 'not soon', { ttlMs: YEARS_MS })
  for (let index = 0; index < KEYS; index += 10) await client.del(`${name}:${index}`)
  for (let index = 1; index < KEYS; index += 10) await client.put(`${name}:${index}`, `again ${index}`)
}

/** The expected contents afterwards, sorted by key. */
export function contentsOf({ lives }: ReleasedCluster): [string, string][] {
  return lives
    .flatMap(({ name }): [string, string][] => [
      ...Array.from({ length: KEYS }, (_, index): [string, string] => [
        `${name}:${index}`,
        index % 10 === 1 ? `again ${index}` : `value ${index}`
      ]).filter((_, index) => index % 10 !== 0),
      [`{${name}}:a`, 'together'],
      [`{${name}}:b`, ''],
      [`${name}:expires`, 'not soon']
    ])
    .sort(([a], [b]) => (a < b ? -1 : 1))
}
