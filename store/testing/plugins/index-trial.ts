/**
 * One store of the index that `checkIndex` tests, driven as a node would drive it.
 *
 * Owns: the store while it is open.
 */
import { cpSync } from 'node:fs'
import type { IndexDefinition, IndexStore } from '../../server/indexes/definition.ts'
import type { Tally } from '../../server/indexes/calls.ts'
import { OpenedIndex } from '../../server/indexes/opened-index.ts'
import { decodeUserValue, encodeUserValue } from '../../protocol/records/user-values.ts'

/** A key in its partition. A null value is a deletion. */
export type Row = readonly [partition: number, key: string, value: Uint8Array | null]

export interface TrialSetting {
  readonly definition: IndexDefinition
  readonly inputs: readonly unknown[]
  readonly comparable: (result: never) => unknown
  /** Called after each call of the user's code. */
  readonly progressed: () => void
}

export class IndexTrial {
  /** What the store should report: the position of each partition's last update. */
  readonly written = new Map<number, string>()
  /** What it has reported when it was last opened. */
  reported = new Map<number, string>()
  /** The user's own object. */
  store!: IndexStore
  readonly #setting: TrialSetting
  #root: string
  #index: OpenedIndex | undefined
  #updates = 0

  constructor(setting: TrialSetting, root: string) {
    this.#setting = setting
    this.#root = root
  }

  /** Opens the store, after closing it if it is open. */
  async open(): Promise<void> {
    const { definition } = this.#setting
    await this.close()
    const index = new OpenedIndex(
      {
        prefix: definition.prefix,
        version: definition.version,
        ...(definition.parse && { parse: definition.parse.bind(definition) }),
        open: async context => (this.store = await definition.open(context))
      },
      this.#root
    )
    this.reported = new Map((await index.open()).positions)
    this.#index = index
  }

  /**
   * Continues with a copy of the files as a killed process would leave them, without what `close` writes.
   * @param root an empty directory for the copy
   */
  async crash(root: string): Promise<void> {
    try {
      cpSync(this.#root, root, { recursive: true, verbatimSymlinks: true })
      this.#root = root
    } catch (error) {
      // Windows refuses to copy a locked file, and a background thread may delete one. That is no fault of the store,
      // so it gets an orderly restart instead.
      if (!['EBUSY', 'ENOENT'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    }
    await this.open()
  }

  async close(): Promise<void> {
    const index = this.#index
    this.#index = undefined
    await index?.close()
  }

  /** Makes one call of `apply`, with an update for each partition of the rows and for each of `empty`. */
  async apply(rows: readonly Row[], empty: readonly number[] = []): Promise<Tally['example']> {
    const updates = [...new Set([...rows.map(([partition]) => partition), ...empty])].map(partition => ({
      partition,
      changes: rows.filter(row => row[0] === partition).map(([, key, value]) => [Buffer.from(key), value] as const),
      // As long as a real position, and with its quotes.
      position: JSON.stringify({ update: ++this.#updates, source: "'".padEnd(200, '0') })
    }))
    const { example } = await this.#index!.apply(updates)
    for (const { partition, position } of updates) this.written.set(partition, position)
    this.#setting.progressed()
    return example
  }

  async drop(partition: number): Promise<void> {
    await this.#index!.drop(partition)
    this.written.delete(partition)
  }

  /** Returns the comparable result of each input. */
  async results(partitions: readonly number[]): Promise<unknown[]> {
    const { inputs, comparable, progressed } = this.#setting
    const results: unknown[] = []
    for (const input of inputs) {
      const result = await this.#index!.query(encodeUserValue(input ?? null, 'an input'), partitions, {
        tag: undefined,
        signal: new AbortController().signal
      })
      results.push(comparable(decodeUserValue(result) as never))
      progressed()
    }
    return results
  }
}
