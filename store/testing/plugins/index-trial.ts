/**
 * One store of the index that `checkIndex` tests, driven as a node would drive it.
 *
 * Owns: the store while it is open.
 */
import { cpSync } from 'node:fs'
import type { IndexDescription, Tally } from '../../server/indexes/calls.ts'
import type { IndexDefinition, IndexStore } from '../../server/indexes/definition.ts'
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
  /** What it has told the node about itself. */
  description!: IndexDescription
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
        batchSize: definition.batchSize,
        concurrent: definition.concurrent,
        ...(definition.parse && { parse: definition.parse.bind(definition) }),
        open: async () => (this.store = await definition.open({ directory: this.#root }))
      },
      // Without a directory of its own, it keeps its ledger in memory, which saves a sync for each of many stores.
      undefined
    )
    this.description = await index.open()
    this.reported = new Map(this.description.positions)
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

  /**
   * Applies the rows in as few calls as the index's `batchSize` allows. The partitions in `empty` get an update even if
   * they have no rows.
   * @returns the first key that `parse` has rejected
   */
  async apply(rows: readonly Row[], empty: readonly number[] = []): Promise<Tally['example']> {
    const { batchSize } = this.description
    let { example } = await this.#applyBatch(rows.slice(0, batchSize), empty)
    for (let from = batchSize; from < rows.length; from += batchSize) {
      const tally = await this.#applyBatch(rows.slice(from, from + batchSize), [])
      example ??= tally.example
    }
    return example
  }

  async #applyBatch(rows: readonly Row[], empty: readonly number[]): Promise<Tally> {
    const updates = [...new Set([...rows.map(([partition]) => partition), ...empty])].map(partition => ({
      partition,
      changes: rows.filter(row => row[0] === partition).map(([, key, value]) => [Buffer.from(key), value] as const),
      // As long as a real position, and with its quotes.
      position: JSON.stringify({ update: ++this.#updates, source: "'".padEnd(200, '0') })
    }))
    const tally = await this.#index!.apply(updates)
    for (const { partition, position } of updates) this.written.set(partition, position)
    this.#setting.progressed()
    return tally
  }

  async drop(partition: number): Promise<void> {
    await this.#index!.drop(partition)
    this.written.delete(partition)
  }

  /** Returns the comparable result of each input. */
  async results(partitions: readonly number[], tag?: string): Promise<unknown[]> {
    const results: unknown[] = []
    for (const input of this.#setting.inputs) results.push(await this.result(input, partitions, tag))
    return results
  }

  /** Calls the store's `query` before it first waits. */
  async result(input: unknown, partitions: readonly number[], tag?: string): Promise<unknown> {
    const { comparable, progressed } = this.#setting
    const call = { tag, signal: new AbortController().signal }
    const result = await this.#index!.query(encodeUserValue(input ?? null, 'an input'), partitions, call)
    progressed()
    return comparable(decodeUserValue(result) as never)
  }
}
