/** Describes the directories in test/fixtures/damaged-0.7.0.tar.br, which damaged-directories-program.ts generates. */
import { createHash } from 'node:crypto'

const noise = (seed: string, length: number): string =>
  createHash('shake256', { outputLength: length }).update(seed).digest('base64url').slice(0, length)

/**
 * With keys of this length, every block of a table ends between two versions of a key, and so does every table. The
 * noise repeats at a distance that the archive's compression spans, and LevelDB's does not.
 */
export const KEYS: readonly string[] = Array.from(
  { length: 1200 },
  (_, index) => `${1000 + index}/${noise(`key ${index % 2}`, 2100)}`
)

export interface Scenario {
  readonly nodes: number
  /** Every key has this value at first. */
  readonly before: string
  /** Every key gets this value while a snapshot is open. Undefined deletes the keys. */
  readonly after: string | undefined
  /** If true, the newer versions move down after the snapshot has closed, which lets LevelDB drop deletions. */
  readonly movesLater: boolean
  /** If true, the collector runs on the damaged database. */
  readonly collects?: true
}

const [OLD, NEW] = ['o'.repeat(1500), 'n'.repeat(1500)]

export const SCENARIOS = Object.freeze({
  'old-values': { nodes: 1, before: 'old', after: 'new', movesLater: true },
  'old-pointers': { nodes: 1, before: OLD, after: NEW, movesLater: true },
  'lost-values': { nodes: 1, before: OLD, after: NEW, movesLater: true, collects: true },
  'hidden-deletions': { nodes: 1, before: 'old', after: undefined, movesLater: false },
  'dropped-deletions': { nodes: 1, before: 'old', after: undefined, movesLater: true },
  'dropped-pointers': { nodes: 1, before: OLD, after: undefined, movesLater: true, collects: true },
  'cluster-dropped-deletions': { nodes: 3, before: 'old', after: undefined, movesLater: true },
  'cluster-lost-values': { nodes: 3, before: OLD, after: NEW, movesLater: true, collects: true }
} satisfies Record<string, Scenario>)

export type ScenarioName = keyof typeof SCENARIOS
