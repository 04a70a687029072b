/**
 * Makes the stamps of all partitions share a few syncs (rule S37). A *stamp* is an entry that only logs the partition
 * time (../replication/leader/guards/expiry.ts).
 *
 * A *round* begins on a node when it logs a stamp, as a leader or as a follower. The node's other leaders then stamp
 * early, and it invites the stores whose stamps it follows to do the same. So the first stamp that is due sets off all
 * others, and they are next due together, whatever the nodes' clocks say. The disk waits briefly for the stamps that
 * are on their way.
 *
 * Each leader keeps its own deadline, so a lost invitation costs only a sync.
 *
 * Owns one timer.
 */
import { type CancelTimer, type Clock, inMicrotask } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { type Entry, isStamp } from '../log/entries.ts'
import type { StoreWrite } from '../log/store-writes.ts'
import { type StampTimes, stampTimes } from '../replication/leader/guards/expiry.ts'

export interface StampRoundsComponents {
  readonly clock: Clock
  readonly self: StoreId
  /** Has this node's leaders stamp early. */
  readonly join: () => void
  readonly invite: (store: StoreId) => void
  /** Writes the stamps that are waiting for the disk. */
  readonly write: () => void
}

export class StampRounds {
  readonly #components: StampRoundsComponents
  readonly #times: StampTimes
  /** When each store last sent a stamp. A store is forgotten when it is invited. */
  readonly #stampedAt = new Map<StoreId, number>()
  /** Set while the disk waits. */
  #cancel: CancelTimer | undefined

  constructor(components: StampRoundsComponents, expiryStampMs: number) {
    this.#components = components
    this.#times = stampTimes(expiryStampMs)
  }

  /** Returns true if a replica's batch only logs a stamp. It may then wait for the call of `write`. */
  gathers(writes: readonly StoreWrite[]): boolean {
    const stamp = onlyStamp(writes)
    if (stamp === undefined) return false
    const { clock, self, write } = this.#components
    if (stamp.ballot.store !== self) this.#stampedAt.set(stamp.ballot.store, clock.now())
    if (this.#cancel !== undefined) return true
    this.#cancel = clock.setTimer(this.#times.gatherMs, () => {
      this.#cancel = undefined
      write()
    })
    // The caller is handling an input of a replica, which takes one at a time.
    inMicrotask(() => this.#spread())
    return true
  }

  #spread(): void {
    const { clock, join, invite } = this.#components
    join()
    for (const [store, at] of this.#stampedAt) {
      if (clock.now() - at < this.#times.earlyMs) continue
      this.#stampedAt.delete(store)
      invite(store)
    }
  }

  stop(): void {
    this.#cancel?.()
    this.#stampedAt.clear()
  }
}

/** Returns the stamp of a batch that has no other entry, and no items of a transfer. */
function onlyStamp(writes: readonly StoreWrite[]): Entry | undefined {
  let stamp: Entry | undefined
  for (const write of writes) {
    if (write.kind === 'entry' && stamp === undefined && isStamp(write.entry.body)) stamp = write.entry
    else if (write.kind !== 'state' && write.kind !== 'apply' && write.kind !== 'dropEntries') return undefined
  }
  return stamp
}
