/**
 * The data of one replica: its log, and how much of the log is committed and applied.
 *
 *     log.archivedIndex <= applied <= applying <= commit <= log.last
 *
 * To *apply* an entry is to write its changes to the items in the storage engine. Entries are applied lazily and in
 * batches, so a key that is written several times is applied once. Until then, reads find the changes in
 * `UnappliedChanges`.
 *
 * During a full transfer, a replica has two of these objects, with different data IDs: the live data and the incoming
 * data.
 *
 * Pure.
 */
import type { KeyRange } from '../../protocol/records/key-range.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { ArchivedLog } from './archived-log.ts'
import { compareBallots, type Entry, type EntryBody, isKeysOnly } from './entries.ts'
import { PartitionLog, type LogOptions } from './log.ts'
import { LogMemory } from './log-memory.ts'
import type { StoreWrite } from './store-writes.ts'
import { type UnappliedChange, UnappliedChanges } from './unapplied-changes.ts'

/** Holds the applied index at the time of a call to `retainChanges`. */
interface Retention {
  readonly applied: number
}

/** See `mayApplyLater`. */
const UNAPPLIED_BYTES_MAX = 16 * 1024

const NO_RETENTIONS: readonly Retention[] = []

export class ReplicaData {
  /** Identifies this log and its items in the storage engine, within the partition. Ids are never reused. */
  readonly id: number
  readonly log: PartitionLog
  readonly #unapplied: UnappliedChanges
  /** Invariant: never decreases, and `#commit <= log.last`. Changes only in `#setCommit`. */
  #commit: number
  /** Invariant: never decreases, and `#applied <= #applying`. Changes only in `#setApplied`. */
  #applied: number
  /** Invariant: `#applying <= #commit`, because it only ever moves to the commit index. */
  #applying: number
  /** The entries up to this index, and their changes, are on disk. */
  #stored: number
  #retentions = NO_RETENTIONS
  /** Number of batches in flight with committed values that are not in memory (see `beginInstall`). */
  #installing = 0
  #installed = 0
  /** Values that expire up to this partition time have been removed, but the expiry index may still list them. */
  #swept: number
  #timeReceivedAt: number | undefined

  /**
   * @param entries the end of the log, which is kept in memory
   * @param archive the entries between `compactedIndex` and `entries`
   */
  constructor(
    id: number,
    compactedIndex: number,
    applied: number,
    entries: readonly Entry[],
    options: LogOptions,
    compactedTime = 0,
    archive = new ArchivedLog(compactedIndex, compactedTime)
  ) {
    this.id = id
    const account = (options.logMemory ?? new LogMemory(Infinity)).open(this)
    const log = (this.log = new PartitionLog(archive, compactedTime, account, options))
    this.#unapplied = new UnappliedChanges(log, account)
    this.#stored = archive.last
    this.#swept = archive.swept
    this.#commit = this.#applied = this.#applying = applied
    for (const entry of entries) log.append(entry)
    log.clearTimedBy()
    for (const entry of entries) if (isKeysOnly(entry)) log.dropValues(entry.seq)
    for (const entry of entries) if (entry.seq <= applied) this.#sweep(entry.body)
    if (log.last < applied)
      throw new Error(`invariant: the log of data ${id} ends at ${log.last}, before the applied index ${applied}`)
  }

  /**
   * The monotonic time at which this process received the latest partition time in the log from the leader that logged
   * it. Undefined if it was loaded from disk, or passed on by a later leader that may not have measured the gap yet.
   */
  get timeReceivedAt(): number | undefined {
    return this.log.timedBy === undefined ? this.#timeReceivedAt : undefined
  }

  /** Call it after appending entries. @param promised the ballot that the replica follows */
  noteTime(now: number, promised: Ballot): void {
    const { timedBy } = this.log
    if (timedBy === undefined) return
    this.log.clearTimedBy()
    this.#timeReceivedAt = compareBallots(timedBy, promised) < 0 ? undefined : now
  }

  get commit(): number {
    return this.#commit
  }
  /** The entries up to this index are durably applied. */
  get applied(): number {
    return this.#applied
  }
  /** The entries up to this index are applied, or are in a batch that is in flight. */
  get applying(): number {
    return this.#applying
  }
  /** The latest index whose changes have come with a transfer. `retainChanges` does not keep those. */
  get installed(): number {
    return this.#installed
  }

  #setCommit(seq: number): void {
    const { last } = this.log
    if (seq < this.#commit) throw new Error(`invariant: the commit index falls from ${this.#commit} to ${seq}`)
    if (seq > last) throw new Error(`invariant: commit index ${seq} is beyond the last entry ${last}`)
    this.#commit = seq
  }

  /** Callers only raise the index: a late batch is ignored, and an installed entry is committed first. */
  #setApplied(seq: number): void {
    if (seq > this.#applying)
      throw new Error(`invariant: entry ${seq} is applied, but only those up to ${this.#applying} went to the disk`)
    for (let next = this.#applied + 1; next <= seq; next++) this.#sweep(this.log.decodedBody(next))
    this.#applied = seq
  }

  /** Commits the entries up to `seq`. A lower index than the current one is old news, and is ignored. */
  advanceCommit(seq: number): void {
    const { log } = this
    for (let next = this.#commit + 1, to = Math.min(seq, log.last); next <= to; next++) {
      const body = log.decodedBody(next)
      if (body?.kind === 'write' && body.operations === null)
        throw new Error(`invariant: entry ${next} was committed without its values`)
    }
    if (seq > this.#commit) this.#setCommit(seq)
    // These changes must be retained even after they are applied, and by then the log may have dropped their values.
    if (this.#retentions.length > 0) this.#indexUnapplied()
  }

  /** Removes the entries from `seq` on, which must be uncommitted. */
  truncate(seq: number): void {
    if (seq <= this.#commit) throw new Error(`invariant: entry ${seq} truncated below the commit index ${this.#commit}`)
    const { time } = this.log
    this.log.truncate(seq)
    if (this.log.time === time) return
    this.log.clearTimedBy()
    this.#timeReceivedAt = undefined
  }

  #indexUnapplied(): void {
    this.#unapplied.update(this.#applied, this.#commit)
  }

  /** Returns the latest committed change of a key, or undefined if the value on disk is current. */
  unappliedChange(key: Uint8Array): UnappliedChange | undefined {
    this.#indexUnapplied()
    return this.#unapplied.get(key)
  }

  /** Returns the unapplied and retained changes in a range, in key order. */
  changesWithin(range: KeyRange): UnappliedChange[] {
    this.#indexUnapplied()
    return this.#unapplied.within(range)
  }

  /**
   * Keeps in memory every change that is unapplied now or committed later. A reader can then read the disk at any
   * moment, merge `changesWithin` into the result, and get exactly the committed state.
   * @returns a function that releases the changes
   */
  retainChanges(): () => void {
    const retention = { applied: this.#applied }
    this.#indexUnapplied()
    this.#retentions = [...this.#retentions, retention]
    return () => {
      this.#retentions = this.#retentions.filter(other => other !== retention)
      this.#unapplied.drop(this.#beforeRetained(this.#applied))
    }
  }

  /** Lowers `seq` to the last entry whose changes are not retained. */
  #beforeRetained(seq: number): number {
    for (const { applied } of this.#retentions) seq = Math.min(seq, applied)
    return seq
  }

  /** True if some committed entries have not been handed to the disk for applying. */
  get hasUnapplied(): boolean {
    return this.#applying < this.#commit
  }

  /** False once so many committed entries are waiting in memory that the next batch must apply them. */
  mayApplyLater(entriesMax: number): boolean {
    const [from, to] = [this.#applying, this.#commit]
    return to - from < entriesMax && this.log.bytesBetween(from, to) < UNAPPLIED_BYTES_MAX
  }

  /**
   * Returns the writes that apply all committed entries. Once they are durable, call `markApplied` with the value that
   * `applying` had after this call.
   */
  takeUnappliedWrites(): StoreWrite[] {
    if (!this.hasUnapplied) return []
    const first = this.#applying + 1
    const bodies = new Array<EntryBody>(this.#commit - this.#applying)
    for (let index = 0; index < bodies.length; index++) bodies[index] = this.log.body(first + index)
    const changes = this.log.changesBetween(this.#applying, this.#commit)
    this.#applying = this.#commit
    return [{ kind: 'apply', dataId: this.id, first, bodies, changes }]
  }

  /** Marks the committed entries as applied without a batch. They must be on disk, and change no key. */
  skipUnapplied(): void {
    this.#applying = this.#commit
    this.markApplied(this.#commit)
  }

  /** Records that the entries up to `seq` are durably applied. */
  markApplied(seq: number): void {
    this.#stored = Math.max(this.#stored, seq)
    if (seq <= this.#applied) return
    this.#setApplied(seq)
    this.#unapplied.drop(this.#beforeRetained(seq))
  }

  #sweep(body: EntryBody | undefined): void {
    if (body?.kind === 'write') this.#swept = Math.max(this.#swept, body.swept ?? 0)
  }

  /**
   * Returns the partition time up to which the expiry index may be trimmed, or 0 if there is nothing new since the last
   * call.
   */
  takeSwept(): number {
    const swept = this.#swept
    this.#swept = 0
    return swept
  }

  /** Appends the keys-only entries of a delta. The caller writes the delta's items in the same batch. */
  installDelta(entries: readonly Entry[]): void {
    const { log } = this
    if (log.last > this.#commit)
      throw new Error(`invariant: a delta follows the uncommitted entry ${log.last} of data ${this.id}`)
    for (const entry of entries) log.append(entry)
    this.markInstalled(log.last)
    log.dropValues(log.last)
  }

  /**
   * Marks the entries up to `seq` as committed and applied. The receiver of a transfer calls this, because it writes
   * the items itself. `hasUnapplied` must be false.
   */
  markInstalled(seq: number): void {
    if (this.hasUnapplied)
      throw new Error(
        `invariant: entries ${this.#applying + 1} to ${this.#commit} of data ${this.id} would never be applied`
      )
    this.#setCommit(seq)
    this.#applying = this.#installed = seq
    this.#setApplied(seq)
    this.#unapplied.drop(Infinity)
  }

  /**
   * Records that a batch of a transfer is in flight. Its values are committed but are not in memory, so reads must wait
   * until the disk has them.
   * @returns a function to call once the batch is durable
   */
  beginInstall(): () => void {
    const { commit } = this
    this.#installing++
    return () => {
      this.#installing--
      this.#stored = Math.max(this.#stored, commit)
    }
  }

  /** True if every committed value is in memory or on disk. */
  get readable(): boolean {
    return this.#installing === 0
  }

  /** Evicts entries up to `upTo`, if they are on disk and not retained. Returns the last entry not in memory. */
  evict(upTo: number): number {
    this.log.evict(this.#beforeRetained(Math.min(upTo, this.#stored)))
    return this.log.archivedIndex
  }

  /** True if `compact` may have something to remove. */
  get exceedsLimits(): boolean {
    return this.log.exceedsLimits(this.#applied)
  }

  /**
   * Compacts the log (see `PartitionLog.compact`). The caller persists the returned writes in one batch with the new
   * `compactedIndex`.
   */
  compact(needed = Infinity): StoreWrite[] {
    const { log } = this
    const before = log.compactedIndex
    log.compact(this.#applied, needed)
    return log.compactedIndex === before ? [] : [{ kind: 'dropEntries', dataId: this.id, to: log.compactedIndex }]
  }

  /** Returns this object's memory to the node's budget. */
  close(): void {
    this.log.close()
  }

  /** Throws if an invariant is broken. Tests and the simulator call this after every step. */
  invariants(): void {
    const { log, applied, applying, commit } = this
    log.invariants()
    if (log.archivedIndex > applied)
      throw new Error(`invariant: entries up to ${log.archivedIndex} are evicted, but the applied index is ${applied}`)
    const { compactedIndex, valuesCompactedIndex, last } = log
    const ordered =
      compactedIndex <= valuesCompactedIndex &&
      valuesCompactedIndex <= applied &&
      applied <= applying &&
      applying <= commit &&
      commit <= last
    if (!ordered)
      throw new Error(
        `invariant: compacted ${compactedIndex} <= ${valuesCompactedIndex} <= applied ${applied} <= commit ${commit} <= last ${last}`
      )
  }
}
