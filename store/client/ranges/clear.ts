/**
 * Deletes the keys of a range.
 *
 * It scans the keys in order, without values, and deletes them in rounds with one write per partition. A round has many
 * keys because they spread over all partitions, and small writes would cost more. A scan returns no key before every
 * partition has responded, so a clear that cannot read some partition has no effect.
 *
 * Owns nothing: `PageFetcher` makes the calls.
 */
import { StoreError } from '../../errors.ts'
import type { Operation } from '../../protocol/client-messages.ts'
import type { CallOptions } from '../options.ts'
import { type FetchOptions, PageFetcher, type ScanComponents } from './page-fetcher.ts'
import { pagesFor } from '../snapshot/snapshot.ts'
import { MergedScan, SCAN_BYTES_MAX } from './scan.ts'

/** Maximum number of keys in one write. */
const WRITE_KEYS_MAX = 1000
/** A round ends when it has this many keys, or this many bytes of keys. */
const ROUND = Object.freeze({ keys: 100_000, bytes: SCAN_BYTES_MAX / 4 })

/** The options that abstract-level passes to `_clear`, with encoded bounds. */
export interface ClearOptions extends FetchOptions {
  readonly reverse: boolean
  /** -1 for no limit. */
  readonly limit: number
}

/** By partition, the deletions of each write. */
type Round = Map<number, Operation[][]>

class Clearing {
  readonly #components: ScanComponents
  readonly #pages: PageFetcher
  readonly #scan: MergedScan
  /** The number of keys that may still be deleted. 0 once the scan has ended. */
  #left: number
  #hasDeleted = false

  constructor(components: ScanComponents, options: ClearOptions) {
    const { reverse, limit } = options
    this.#components = components
    this.#pages = new PageFetcher(components, options)
    this.#left = limit >= 0 ? limit : Infinity
    const { from, to } = this.#pages.range
    const clears = from.length === 0 && to === null && limit < 0 ? 'all' : 'range'
    this.#scan = new MergedScan(pagesFor(components, options), { reverse, values: false, limit: this.#left, clears })
  }

  run(options: CallOptions): Promise<void> {
    return this.#components.runner.order.run(this.#pages.range, options, () => this.#deleteAll())
  }

  async #deleteAll(): Promise<void> {
    while (this.#left > 0) {
      const round = await this.#readRound().catch((error: unknown) => {
        throw error instanceof StoreError ? this.#errorOf([error]) : error
      })
      while (round.size > 0) await this.#deleteNext(round)
    }
  }

  async #readRound(): Promise<Round> {
    const { router } = this.#components.runner
    const round: Round = new Map()
    for (let [keys, bytes] = [0, 0]; this.#left > 0 && keys < ROUND.keys && bytes < ROUND.bytes; ) {
      const items = await this.#scan.take(Math.min(WRITE_KEYS_MAX, this.#left))
      this.#left = items.length === 0 ? 0 : this.#left - items.length
      keys += items.length
      for (const [key] of items) {
        bytes += key.length
        const partition = router.partitionOf(key)
        const writes = round.get(partition) ?? []
        round.set(partition, writes)
        if ((writes.at(-1)?.length ?? WRITE_KEYS_MAX) === WRITE_KEYS_MAX) writes.push([])
        writes.at(-1)!.push({ kind: 'del', key })
      }
    }
    return round
  }

  /** Sends the next write of each partition, and removes these writes from the round. */
  async #deleteNext(round: Round): Promise<void> {
    const calls = Array.from(round, ([partition, writes]) => {
      const operations = writes.shift()!
      if (writes.length === 0) round.delete(partition)
      const bytes = operations.reduce((sum, { key }) => sum + key.length, 0)
      return { payload: { kind: 'write', operations, isBatch: true, isClear: true } as const, partition, bytes }
    })
    const failures = (await this.#pages.performAll(calls)).filter(outcome => outcome instanceof StoreError)
    if (failures.length < calls.length) this.#hasDeleted = true
    if (failures.length > 0) throw this.#errorOf(failures)
  }

  /** The first failure, as an error that is definite only if no key was deleted and none will be. */
  #errorOf(failures: readonly StoreError[]): StoreError {
    const first = failures[0]!
    const definite = !this.#hasDeleted && failures.every(failure => failure.definite)
    if (definite === first.definite) return first
    const message = this.#hasDeleted ? `a part of the range is deleted already: ${first.message}` : first.message
    return new StoreError(first.code, message, { definite, waitingFor: first.waitingFor, cause: first })
  }
}

/** @throws {StoreError} as `Client.clear` */
export async function clearRange(components: ScanComponents, options: ClearOptions): Promise<void> {
  await new Clearing(components, options).run(options)
}
