/**
 * Builds a replica's disk batches: its state record, log entries, applied items, and deletions of old data.
 *
 * Rule S2 requires that a replica is always a prefix of the history, and that a store reports only durable state. So
 * modules send their responses from the `then` callback, which runs once the batch is durable. A batch includes the
 * state record whenever that has changed. Committed entries are applied in batches that are written anyway.
 *
 * Pure.
 */
import type { ReplicaData } from '../../log/replica-data.ts'
import type { Durability, EffectQueue } from '../protocol/effects.ts'
import type { DurableState, StoreWrite } from '../../log/store-writes.ts'
import { compareBallots, type Entry, type Group, isStamp, NO_BALLOT } from '../../log/entries.ts'
import type { ReplicaCallbacks } from './inputs.ts'
import type { BlockCount } from '../../plane/blocks.ts'
import type { ReplicaState } from './replica-state.ts'

const NOTHING = (): void => {}
const NO_DATA_IDS: readonly number[] = []

/**
 * With durability `'os'`, decides which entries must still be synced, and tracks how much of the log is synced.
 *
 * A power loss then drops the latest batches, and returns the store to a slightly earlier state. The store may lose
 * only what a leader can restore: writes, and the positions of the log and the applied items. Everything else is
 * synced: promises, generations, data IDs, slots, the progress of transfers, stop signs, and each ballot's first entry.
 * A sync covers all earlier batches.
 */
class SyncedLog {
  readonly #always: boolean
  #dataId: number | undefined
  /** The last live entry handed to the disk. */
  #issued = 0
  /** The last live entry known to be synced. Invariant: `#synced <= #issued`. */
  #synced = 0
  /** A sync that started before a truncation does not cover the entries logged after it. */
  #truncations = 0

  constructor(durability: Durability, data: ReplicaData | undefined) {
    this.#always = durability === 'sync'
    // Opening the database syncs everything in it.
    this.#dataId = data?.id
    this.#issued = this.#synced = data?.log.last ?? 0
  }

  /** True if these writes must be synced even if the state record is unchanged. */
  mustSync(writes: readonly StoreWrite[]): boolean {
    return this.#always || writes.some(write => write.kind === 'entry' && write.entry.body.kind !== 'write')
  }

  /** Records a batch that is handed to the disk. Returns a function to call once the batch is synced. */
  issue(data: ReplicaData | undefined, writes: readonly StoreWrite[]): () => void {
    if (this.#always || data === undefined) return NOTHING
    if (data.id !== this.#dataId) {
      this.#truncations++
      this.#dataId = data.id
      this.#issued = data.log.last
      this.#synced = 0
    }
    for (const write of writes)
      if (write.kind === 'entry' && write.dataId === data.id) this.#issued = Math.max(this.#issued, write.entry.seq)
    const [issued, truncations] = [this.#issued, this.#truncations]
    return () => {
      if (truncations === this.#truncations) this.#synced = Math.max(this.#synced, issued)
    }
  }

  /** Records that the live entries up to `last` are handed to the disk, in a block. */
  issueRun(last: number): void {
    this.#issued = last
  }

  /** Called when the entries from `from` on are removed. */
  truncate(from: number): void {
    this.#truncations++
    this.#issued = Math.min(this.#issued, from - 1)
    this.#synced = Math.min(this.#synced, from - 1)
  }

  /** The last synced entry, or Infinity if every batch is synced. */
  get end(): number {
    return this.#always ? Infinity : this.#synced
  }
}

export class ReplicaDisk {
  readonly #state: ReplicaState
  readonly #out: EffectQueue
  readonly #callbacks: ReplicaCallbacks
  readonly #syncedLog: SyncedLog
  /** The latest state record handed to the disk. */
  #recorded: DurableState | undefined
  /** The latest state record known to be durable. */
  #durable: DurableState | undefined
  /** The data IDs to delete once a state record that no longer refers to them is durable. */
  #unused = NO_DATA_IDS
  /** When to write the state record, if it lacks applied stamps and no other batch comes first. */
  #recordAt = Infinity

  /** @param stored the state record left by an earlier process, which `state` has already loaded */
  constructor(
    state: ReplicaState,
    out: EffectQueue,
    callbacks: ReplicaCallbacks,
    durability: Durability,
    stored: DurableState | undefined
  ) {
    this.#state = state
    this.#out = out
    this.#callbacks = callbacks
    this.#recorded = this.#durable = stored
    this.#syncedLog = new SyncedLog(durability, state.data)
  }

  /** True if the current promise is durable. */
  get promiseDurable(): boolean {
    const { group, promised } = this.#state
    return this.#durable?.group === group && compareBallots(this.#durable?.promised ?? NO_BALLOT, promised) === 0
  }

  /** Durable entries of the live log up to this index would survive a power loss. */
  get syncedUpTo(): number {
    return this.#syncedLog.end
  }

  /** Persists and syncs `writes` with the state record, and applies all committed entries. */
  persist(writes: readonly StoreWrite[], then: () => void = NOTHING): void {
    this.#persist(this.#withApplied(writes), then, true)
  }

  /**
   * Applies all committed entries. A lone stamp changes no item, so it needs no batch (rule S37). It counts as applied
   * once it is on disk, and the batch of the next stamp records that.
   */
  applyCommitted(): void {
    const { data, now, options } = this.#state
    if (data === undefined || data.commit !== data.applying + 1 || !isStamp(data.log.decodedBody(data.commit)))
      this.#persist(this.#withApplied([]), NOTHING, false)
    else if (!this.#out.hasPendingWrites) {
      data.skipUnapplied()
      this.#recordAt = now + 2 * options.expiryStampMs
    }
  }

  /** Records the last stamp as applied if no other follows. Until then, the collector keeps its segment. */
  tick(now: number): void {
    if (now >= this.#recordAt) this.#persist([], NOTHING, false)
  }

  #withApplied(writes: readonly StoreWrite[]): readonly StoreWrite[] {
    const { data } = this.#state
    return data?.hasUnapplied === true ? [...writes, ...data.takeUnappliedWrites()] : writes
  }

  /**
   * Persists log entries with the configured durability.
   *
   * Committed entries are normally applied by a later tick, so that each key is written once. They are applied in this
   * batch if a transfer is reading the items, or if too many of them are waiting in memory.
   */
  log(writes: readonly StoreWrite[], then: () => void): void {
    this.#persist(this.#mayApplyLater() ? writes : this.#withApplied(writes), then, false)
  }

  /**
   * Records that the entries up to `last` go to the disk in the next block, with the configured durability. They are
   * writes of the promised ballot, so the state record is unchanged.
   */
  logRun(last: number, blocks: BlockCount): void {
    this.#syncedLog.issueRun(last)
    this.#out.beginRun(blocks)
  }

  /** Applies the committed entries if `log` would. A replica that logs runs has no batches that could do so. */
  applyIfDue(): void {
    if (this.#state.data!.hasUnapplied && !this.#mayApplyLater()) this.applyCommitted()
  }

  #mayApplyLater(): boolean {
    const { data, options } = this.#state
    if (data === undefined || this.#callbacks.isSending) return false
    return data.mayApplyLater(options.batchEntriesMax)
  }

  #persist(writes: readonly StoreWrite[], then: () => void, synced: boolean): void {
    const state = this.#state
    const { data } = state
    const out = this.#out
    const applied = data?.applying ?? 0
    const compacted = data?.compact(data.exceedsLimits ? this.#callbacks.neededAfter : undefined) ?? []
    const change = this.#stateChange(applied)
    const record = change === 'nothing' ? this.#recorded! : state.record(applied)
    const sync = synced || change === 'more' || this.#syncedLog.mustSync(writes)
    const nowSynced = this.#syncedLog.issue(data, writes)
    this.#recorded = record
    this.#recordAt = Infinity
    const unused = this.#unused
    this.#unused = NO_DATA_IDS
    const logged = compacted.length === 0 ? writes : writes.concat(compacted)
    const all: readonly StoreWrite[] = change === 'nothing' ? logged : [{ kind: 'state', state: record }, ...logged]
    out.persist(
      all,
      () => {
        if (sync) nowSynced()
        data?.markApplied(applied)
        this.#durable = record
        // Trim the expiry index only once the removals are synced. Otherwise a power loss could restore values that
        // would never expire.
        const swept = sync ? (data?.takeSwept() ?? 0) : 0
        if (swept > 0) out.push({ kind: 'trimExpiryIndex', dataId: data!.id, time: swept })
        for (const number of unused) out.push({ kind: 'deleteData', dataId: number })
        then()
      },
      sync
    )
  }

  /**
   * Reports how the state record has changed: not at all, only in `positions` (which a leader can rediscover), or in
   * `more`.
   */
  #stateChange(applied: number): 'nothing' | 'positions' | 'more' {
    const last = this.#recorded
    if (last === undefined || !this.#state.isRecordedBy(last)) return 'more'
    const { compactedIndex = 0, compactedTime = 0 } = this.#state.data?.log ?? {}
    return last.compactedIndex === compactedIndex && last.time === compactedTime && last.applied === applied
      ? 'nothing'
      : 'positions'
  }

  /** Removes the entries from `from` on, which must be uncommitted. */
  truncate(data: ReplicaData, from: number, writes: StoreWrite[]): void {
    data.truncate(from)
    if (data === this.#state.data) this.#syncedLog.truncate(from)
    writes.push({ kind: 'truncate', dataId: data.id, from })
  }

  /** Ends the log with the stop sign that `group` starts from, and commits everything up to it. */
  endGeneration(data: ReplicaData, group: Group, writes: StoreWrite[]): void {
    if (data.log.last >= group.base) this.truncate(data, group.base, writes)
    data.advanceCommit(group.base - 1)
    const entry: Entry = { seq: group.base, ballot: group.previous.ballot, body: { kind: 'stop', next: group } }
    data.log.append(entry)
    data.advanceCommit(group.base)
    writes.push({ kind: 'entry', dataId: data.id, entry })
  }

  /**
   * Makes the data of a finished full transfer live, and deletes the old data. The next batch switches atomically, so
   * the replica is always a prefix of the history (rule S2).
   */
  makeLive(data: ReplicaData, writes: StoreWrite[]): void {
    const state = this.#state
    const { group } = state
    if (state.data !== undefined) this.deleteData(state.data)
    state.replaceData(data)
    if (group !== undefined && group.base > 0 && data.commit === group.base - 1) this.endGeneration(data, group, writes)
  }

  /** Deletes `data` after the next batch, whose state record must no longer refer to it. */
  deleteData(data: ReplicaData): void {
    data.close()
    this.#unused = [...this.#unused, data.id]
  }

  /** True while a deletion is waiting for the next batch. */
  get hasDeletions(): boolean {
    return this.#unused.length > 0
  }
}
