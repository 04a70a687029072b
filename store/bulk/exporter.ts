/**
 * Reads the keys with a prefix in order, with their values and times of expiry, for `coterie export`.
 *
 * An export shows one moment, or fails. It reads from a snapshot, and starts over if that is lost and its destination
 * allows it. With `inconsistent`, it continues after the last key instead of failing, if need be as an ordinary scan.
 *
 * Owns: the snapshot while `items` runs.
 */
import { countKeys } from '../client/ranges/count.ts'
import { type FetchOptions, PageFetcher, type Pages, type ScanComponents } from '../client/requests/page-fetcher.ts'
import type { Runner } from '../client/calls/runner.ts'
import { MergedScan, type ScanItem } from '../client/ranges/scan.ts'
import type { PinSet } from '../client/snapshot/pin-set.ts'
import { SnapshotPages } from '../client/snapshot/reads.ts'
import { takeSnapshot } from '../client/snapshot/take.ts'
import { StoreError } from '../base/errors.ts'
import { tagOfRange } from '../protocol/records/key-range.ts'
import { SNAPSHOT_LOST_ADVICE } from '../protocol/snapshot-messages.ts'

const ITEMS_AT_ONCE = 1000
/** After losing this many snapshots, an export gives up. */
const SNAPSHOTS_MAX = 3

export interface ExportOptions {
  readonly deadlineMs: number
  readonly signal: AbortSignal
  /** Discards the items so far. Undefined if the destination cannot take them back. */
  readonly restart?: (() => Promise<void>) | undefined
  /** Accepts records from different moments, if one moment cannot be had. */
  readonly inconsistent?: boolean | undefined
  readonly warn: (message: string) => void
}

/** The next snapshot or scan gets around a node that hangs, so a timeout counts as a loss too. */
const isLoss = (error: unknown): error is StoreError =>
  error instanceof StoreError && (error.code === 'SNAPSHOT_LOST' || error.code === 'STORE_DEADLINE_EXCEEDED')

export class Exporter {
  readonly #components: ScanComponents
  readonly #options: ExportOptions
  readonly #bounds: FetchOptions
  readonly #current: PageFetcher
  /** The last key that was returned. */
  #last: Buffer | undefined
  #isConsistent = true
  /** The wall-clock time from which the TTLs of the latest batch count, or just after it. */
  #readAt = 0

  /** @throws {StoreError} STORE_INVALID_KEY for a prefix that is longer than any key */
  constructor(runner: Runner, prefix: Buffer, options: ExportOptions) {
    const { deadlineMs, signal } = options
    this.#components = { runner, closing: signal, deadlineMs }
    this.#options = options
    this.#bounds = { encodedPrefix: prefix, deadlineMs, signal }
    this.#current = new PageFetcher(this.#components, this.#bounds)
  }

  /** The wall-clock time at which an item of the latest batch expires. */
  expiresAt([, , ttlMs]: ScanItem): number | undefined {
    return ttlMs === undefined ? undefined : this.#readAt + ttlMs
  }

  /** True while all items are from one moment. */
  get isConsistent(): boolean {
    return this.#isConsistent
  }

  /** @throws {StoreError} SNAPSHOT_FAILED; SNAPSHOT_LOST; as an iterator of the client */
  async *items(): AsyncGenerator<ScanItem[]> {
    const { runner } = this.#components
    const { restart, warn } = this.#options
    const tag = tagOfRange(this.#current.range)
    for (let snapshots = 1; snapshots <= SNAPSHOTS_MAX; snapshots++) {
      const pins = await this.#takeSnapshot(tag)
      if (pins === undefined) break
      try {
        return yield* this.#read(new SnapshotPages({ runner, tag, pins, taken: Promise.resolve(pins) }, this.#rest()))
      } catch (error) {
        if (!isLoss(error)) throw error
        const reason = `the snapshot was lost (${error.message.replace(SNAPSHOT_LOST_ADVICE, '')})`
        if (snapshots === SNAPSHOTS_MAX || (restart === undefined && this.#last !== undefined))
          this.#giveUpMoment(new StoreError('SNAPSHOT_LOST', reason, { cause: error }))
        else if (restart !== undefined && this.#last !== undefined) {
          warn(`${reason}, so the export starts over`)
          await restart()
          this.#last = undefined
        }
      } finally {
        await pins.close()
      }
    }
    yield* this.#read(new PageFetcher(this.#components, this.#rest()))
  }

  async #takeSnapshot(tag: Uint8Array | undefined): Promise<PinSet | undefined> {
    const { runner } = this.#components
    const { deadlineMs, signal } = this.#options
    try {
      return await takeSnapshot(runner, { tag, signal, remainingMs: runner.countdown({ deadlineMs }) })
    } catch (error) {
      if (!(error instanceof StoreError) || error.code !== 'SNAPSHOT_FAILED') throw error
      this.#giveUpMoment(error)
      return undefined
    }
  }

  #giveUpMoment(error: StoreError): void {
    if (this.#options.inconsistent !== true) throw error
    if (this.#isConsistent)
      this.#options.warn(`${error.message}. The export continues, but its records may be from different moments`)
    this.#isConsistent = false
  }

  #rest(): FetchOptions {
    return { ...this.#bounds, gt: this.#last }
  }

  async *#read(pages: Pages): AsyncGenerator<ScanItem[], void> {
    const { clock } = this.#components.runner
    this.#readAt = clock.wallNow()
    const scan = new MergedScan(pages, { reverse: false, values: true, ttls: true, only: 'lasting', limit: Infinity })
    for (let items = await scan.take(ITEMS_AT_ONCE); items.length > 0; items = await scan.take(ITEMS_AT_ONCE)) {
      this.#last = items.at(-1)![0]
      // The TTLs in a snapshot stand still.
      if (pages instanceof PageFetcher) this.#readAt = clock.wallNow()
      yield items
    }
  }

  /**
   * Counts the keys, for the progress bar. The export may find a different number if clients write meanwhile.
   *
   * @throws as `items`
   */
  estimateKeys(): Promise<number> {
    return countKeys(this.#current)
  }
}
