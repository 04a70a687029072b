/**
 * Counts, per epoch, the transfers that fill this store's replica slots, and their outcomes (rule S11).
 *
 * A transfer is identified by (epoch, partition, target store). A partition's state record shows whether the transfer
 * for its current slot is complete, and is written in the batch that completes it. So no transfer runs twice.
 *
 * A cluster that runs for years has any number of epochs. Only the latest are kept, each as one *page* on disk. Older
 * epochs are merged into a sum.
 *
 * Pure.
 */
import type { RebalanceCounter, RebalanceCounts } from '../../../protocol/cluster/status-parts.ts'

const EMPTY: RebalanceCounts = Object.freeze({
  planned: 0,
  done: 0,
  superseded: 0,
  snapshots: 0,
  restarted: 0,
  repaired: 0,
  duplicates: 0,
  bytes: 0,
  delta: 0
})

/** The epoch under which the sum of all dropped pages is stored. No configuration has this epoch. */
const DROPPED = 0

/** Maximum number of epochs kept. Only epochs that gave this store a slot have a page. */
export const PAGES_MAX = 1024

type Counts = Record<RebalanceCounter, number>

function addCounts(sum: Counts, page: RebalanceCounts): void {
  for (const field of Object.keys(EMPTY) as RebalanceCounter[]) sum[field] += page[field]
}

export class RebalanceStats {
  readonly #byEpoch = new Map<number, Counts>()
  /** For the pages that this process began: when it did, and how much later the latest move was done. Not on disk. */
  readonly #times = new Map<number, { readonly plannedAt: number; tookMs?: number }>()
  /** The sum of the dropped pages. */
  readonly #dropped: Counts = { ...EMPTY }
  /** The epochs whose pages must be written, or removed if they were dropped. */
  readonly #changed = new Set<number>()
  /** Pages up to this epoch were dropped and are never recreated. */
  #droppedUpTo = -1

  /** Restores a page that an earlier process wrote. */
  restore(epoch: number, page: Readonly<Record<string, number>>): void {
    const known = Object.fromEntries(Object.keys(EMPTY).map(field => [field, page[field] ?? 0])) as Counts
    if (epoch === DROPPED) addCounts(this.#dropped, known)
    else this.#byEpoch.set(epoch, known)
    this.#dropOldest()
  }

  /** @param now the time, for `tookMs` */
  add(epoch: number, field: RebalanceCounter, amount: number, now?: number): void {
    if (epoch <= this.#droppedUpTo) return
    let page = this.#byEpoch.get(epoch)
    if (page === undefined) {
      this.#byEpoch.set(epoch, (page = { ...EMPTY }))
      if (now !== undefined) this.#times.set(epoch, { plannedAt: now })
    }
    const times = this.#times.get(epoch)
    if (field === 'done' && times !== undefined && now !== undefined) times.tookMs = Math.round(now - times.plannedAt)
    page[field] += amount
    this.#changed.add(epoch)
    this.#dropOldest()
  }

  #dropOldest(): void {
    if (this.#byEpoch.size <= PAGES_MAX) return
    const oldest = Math.min(...this.#byEpoch.keys())
    addCounts(this.#dropped, this.#byEpoch.get(oldest)!)
    this.#byEpoch.delete(oldest)
    this.#times.delete(oldest)
    this.#droppedUpTo = oldest
    this.#changed.add(oldest).add(DROPPED)
  }

  /** The totals over all epochs, including dropped epochs. They never decrease. */
  get totals(): RebalanceCounts {
    const sum = { ...this.#dropped }
    for (const page of this.#byEpoch.values()) addCounts(sum, page)
    return sum
  }

  page(epoch: number): RebalanceCounts {
    return this.#byEpoch.get(epoch) ?? EMPTY
  }

  /** See `RebalanceStatus.tookMs`. */
  tookMs(epoch: number): number | undefined {
    return this.#times.get(epoch)?.tookMs
  }

  epochs(): number[] {
    return [...this.#byEpoch.keys()].sort((a, b) => a - b)
  }

  /**
   * Returns the pages that changed since the last call, to be written with the next batch. An undefined page must be
   * removed.
   */
  takeChanged(): [epoch: number, page: RebalanceCounts | undefined][] {
    if (this.#changed.size === 0) return []
    const changed = [...this.#changed].map((epoch): [number, RebalanceCounts | undefined] => {
      const page = epoch === DROPPED ? this.#dropped : this.#byEpoch.get(epoch)
      return [epoch, page === undefined ? undefined : { ...page }]
    })
    this.#changed.clear()
    return changed
  }
}
