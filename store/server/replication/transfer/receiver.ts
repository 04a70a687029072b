/**
 * The receiving side of a transfer. It builds new replica data from a full transfer and catch-up entries, or updates
 * the live data with a delta or catch-up entries.
 *
 * A receiver gets only committed entries. If a chunk and a catch-up entry both have a key, the higher version wins,
 * including deletions. Otherwise an old value from the full transfer could hide a newer one (rule S6).
 *
 * A full transfer is written under a new data ID. Its data goes live in one batch, once all chunks have arrived and
 * the catch-up entries cover every entry that the chunks may reflect. Until then it does not count, and a restart
 * discards it. So the live data is always a prefix of the history (rule S2).
 *
 * Live data that is marked as damaged does not count as progress. It keeps following the log while the full transfer
 * arrives, and its last entries are carried over, so the store never loses an entry that it acknowledged (rule D3).
 *
 * Pure.
 */
import { plainCount } from '../../../../membership/base/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { ArchivedLog } from '../../log/archived-log.ts'
import { ReplicaData } from '../../log/replica-data.ts'
import { keyText, sameKey } from '../../../protocol/records/key-range.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import type { StoreWrite } from '../../log/store-writes.ts'
import type { Ballot, LogPosition } from '../../../protocol/records/log-position.ts'
import { compareBallots, type Entry, eraOf, NO_BALLOT } from '../../log/entries.ts'
import { packItems, summarizeItems, unpackItems } from '../../log/item-block.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import { archiveDedupRecords } from '../../log/entry-summary.ts'
import type { ReplicaDisk } from '../state/disk.ts'
import type { ReplicaCallbacks } from '../state/inputs.ts'
import type { PartitionView, ReplicaState } from '../state/replica-state.ts'
import type { SurplusReplica } from './replica-release.ts'
import type { ReplicaSlot } from './replica-slot.ts'
import { mark } from '../protocol/marks.ts'

type TransferMessage = GroupMessage & { kind: 'transferStart' | 'chunk' | 'delta' | 'catchUp' }
type TransferAck = GroupMessage & { kind: 'transferAck' }

interface PartialData {
  readonly data: ReplicaData
  /** The full transfer reflects all entries up to this index. Later entries arrive as catch-up entries. */
  readonly start: number
  /** The last key received, or null before the first. */
  cursor: Uint8Array | null
  /**
   * The chunks may reflect entries up to this index. The data is a prefix of the history only once it has all of them.
   */
  coversUpTo: number
  /** The ballot of that entry, if it is known and the entry is after `start`. */
  coversBallot: Ballot | undefined
  /**
   * By key, the index of its latest catch-up change, so that a chunk does not overwrite it with an older value. Changes
   * up to `reported` are dropped, because every later chunk reflects them. So the map holds only the changes of about
   * two chunk intervals, however long the full transfer takes.
   */
  readonly newest: Map<string, number>
  /**
   * The commit index at the last chunk. The sender learned it before reading the next chunk, which therefore reflects
   * all entries up to it.
   */
  reported: number
  /** True once the last chunk has arrived. */
  scanned: boolean
}

export class TransferReceiver {
  readonly #state: ReplicaState
  readonly #disk: ReplicaDisk
  readonly #out: EffectQueue
  readonly #callbacks: ReplicaCallbacks
  readonly #slot: ReplicaSlot
  readonly #surplus: SurplusReplica
  #partial: PartialData | undefined
  /** The generation and ballot of the latest sender. Lower ballots are rejected. */
  #generation = -1
  #ballot: Ballot = NO_BALLOT
  /** The highest round received from that sender. */
  #round = 0
  /** The epoch in which this store got its slot, according to the sender. Received bytes are counted under it. */
  #slotEpoch = 0
  /** The sender that was last told to wait for its turn (rule S18). */
  #deferredSender: StoreId | undefined
  /** True if the latest request was refused under rule R1. A chunk may have been pushed behind it. */
  #hasOtherPlacement = false

  constructor(
    state: ReplicaState,
    disk: ReplicaDisk,
    out: EffectQueue,
    callbacks: ReplicaCallbacks,
    slot: ReplicaSlot,
    surplus: SurplusReplica
  ) {
    this.#state = state
    this.#disk = disk
    this.#out = out
    this.#callbacks = callbacks
    this.#slot = slot
    this.#surplus = surplus
  }

  /** True while a full transfer is arriving. */
  get active(): boolean {
    return this.#partial !== undefined
  }

  /** The data of the incoming full transfer. */
  get data(): ReplicaData | undefined {
    return this.#partial?.data
  }

  /** The live data, unless it is marked as damaged. */
  get #intactData(): ReplicaData | undefined {
    return this.#state.isDamaged ? undefined : this.#state.data
  }

  /**
   * Drops an unfinished full transfer whose slot is gone. Live data stays until a leader releases it, because a quorum
   * may depend on it.
   */
  viewChanged(view: PartitionView): void {
    if (this.#partial !== undefined && !this.#state.isWanted(view)) this.#drop(this.#partial)
  }

  /**
   * Drops an unfinished full transfer that no sender will continue: the slot was lost while its first chunk was in
   * flight, its generation ended without this store, or appends have taken the live data past it.
   */
  tick(): void {
    const partial = this.#partial
    if (partial === undefined) return
    const { view } = this.#state
    const data = this.#intactData
    const isOvertaken = data !== undefined && data.commit >= partial.data.commit
    if (!isOvertaken && (view === undefined || this.#state.isWanted(view))) return
    this.#drop(partial)
    this.#disk.persist([])
  }

  receive(now: number, from: StoreId, message: TransferMessage): void {
    if (!this.#accepts(now, from, message)) return
    switch (message.kind) {
      case 'transferStart':
        this.#begin(from, message)
        return
      case 'chunk':
        if (!this.#hasOtherPlacement) this.#chunk(from, message)
        return
      case 'delta':
        this.#delta(from, message)
        return
      case 'catchUp':
        this.#tail(from, message)
        return
    }
  }

  /**
   * Accepts data only in the current generation, and only from the highest ballot that was promised or has sent data.
   */
  #accepts(now: number, from: StoreId, message: TransferMessage): boolean {
    const { generation, ballot } = message
    const { group } = this.#state
    const known = group?.generation ?? -1
    if (generation < known) {
      this.#out.send(from, { kind: 'groupUpdate', group: group! })
      return false
    }
    if (generation > known) {
      if (message.kind !== 'transferStart') {
        this.#out.send(from, { kind: 'groupRequest', generation: known })
        return false
      }
      this.#callbacks.adoptGroup(now, message.group, ballot)
      // The group is not adopted if a forced recovery has ended its history.
      if (this.#state.group?.generation !== generation) {
        mark('recovery: ignores a transfer of the ended history')
        return false
      }
    }
    const { promised } = this.#state
    const own = this.#generation === generation ? this.#ballot : NO_BALLOT
    const lowest = compareBallots(promised, own) > 0 ? promised : own
    if (compareBallots(ballot, lowest) < 0) {
      this.#out.send(from, { kind: 'refused', generation, promised: lowest })
      return false
    }
    // A leader that receives a transfer must step down, because its data may be replaced.
    this.#callbacks.observeBallot(now, ballot)
    if (this.#generation !== generation || compareBallots(ballot, own) > 0) this.#round = 0
    this.#generation = generation
    this.#ballot = ballot
    if (message.kind !== 'catchUp') this.#round = Math.max(this.#round, message.round)
    return true
  }

  /** Handles the start or resumption of a transfer by reporting this store's progress. */
  #begin(from: StoreId, message: GroupMessage & { kind: 'transferStart' }): void {
    const { view, isMember, data, group } = this.#state
    this.#hasOtherPlacement = view?.epoch === message.placementEpoch && view.digest !== message.digest
    if (view !== undefined && this.#hasOtherPlacement) {
      const text = `the placement of epoch ${view.epoch} has digest ${view.digest} here and ${message.digest} at ${from}`
      this.#out.push({ kind: 'fault', message: text })
      return
    }
    // A completed transfer must not run again, unless a forced recovery has since ended the history that it delivered,
    // or has split the cluster.
    const slot = this.#slot
    if (
      !isMember &&
      slot.completed &&
      slot.epoch === message.transfer &&
      !slot.mayBeReplaced &&
      data !== undefined &&
      eraOf(data.commit) === eraOf(group!.base)
    ) {
      this.#out.count(message.transfer, 'duplicates')
      this.#out.push({
        kind: 'fault',
        message: `transfer of epoch ${message.transfer} is complete, but was started again by ${from}`
      })
      return
    }
    this.#surplus.keep()
    this.#slotEpoch = message.transfer
    this.#state.setPlacementEpoch(message.placementEpoch)
    this.#report(from)
  }

  /**
   * Reports this store's progress once it is durable. The commit index must be durable too, because a replica that
   * later misses a generation keeps only the entries that it knows to be committed.
   */
  #report(to: StoreId): void {
    const live = this.#intactData
    if (this.#partial !== undefined && live !== undefined && live.commit >= this.#partial.data.commit) {
      mark('transfer: the live data overtakes the copy')
      this.#drop(this.#partial)
    }
    const partial = this.#partial
    const known = this.#lastCommitted
    const message: TransferAck = {
      kind: 'transferAck',
      generation: this.#generation,
      ballot: this.#ballot,
      round: this.#round,
      position: partial?.data.commit ?? live?.commit ?? -1,
      ...(known === undefined ? {} : { known }),
      complete: partial === undefined && live !== undefined,
      scanned: partial?.scanned === true,
      cursor: partial?.cursor ?? null
    }
    const data = partial?.data ?? live
    // Chunks that share a commit get different times this way, so that their successors do not arrive in one burst.
    const nextChunkAt = this.#state.now + this.#state.intake.waitMs()
    this.#disk.persist([], () => {
      // With a slow disk, the reported data may have been scheduled for deletion in the meantime.
      if (data !== undefined && data !== this.#state.data && data !== this.#partial?.data) return
      this.#out.send(to, this.#withPace(to, message, data !== undefined, nextChunkAt))
    })
  }

  /** Adds a request to wait, if this store wants other replicas first, is at its work limit or builds an index. */
  #withPace(sender: StoreId, ack: TransferAck, hasData: boolean, nextChunkAt: number): TransferAck {
    const { intake, now } = this.#state
    if (!hasData && intake.defers()) {
      this.#deferredSender = sender
      return { ...ack, deferred: true }
    }
    if (ack.complete && intake.isWarming()) return { ...ack, warming: true }
    const waitMs = ack.complete || ack.scanned ? 0 : Math.round(nextChunkAt - now)
    return waitMs > 0 ? { ...ack, waitMs } : ack
  }

  /** Tells the waiting sender to start. It needs no disk, so that a sender notices if this store's disk hangs. */
  due(): void {
    if (this.#deferredSender !== undefined)
      this.#out.send(this.#deferredSender, { kind: 'transferDue', generation: this.#generation, ballot: this.#ballot })
  }

  /** The last entry known to be committed, if its ballot is known. This store may not have that entry yet. */
  get #lastCommitted(): LogPosition | undefined {
    const partial = this.#partial
    if (partial !== undefined && partial.coversUpTo > partial.data.commit) {
      return partial.coversBallot === undefined ? undefined : { seq: partial.coversUpTo, ballot: partial.coversBallot }
    }
    const data = partial?.data ?? this.#state.data
    const ballot = data?.log.ballotAt(data.commit)
    return ballot === undefined ? undefined : { seq: data!.commit, ballot }
  }

  #chunk(from: StoreId, message: GroupMessage & { kind: 'chunk' }): void {
    const writes: StoreWrite[] = []
    if (message.after === null) {
      if (!this.#beginFullTransfer(message, writes)) {
        this.#report(from)
        return
      }
    }
    const partial = this.#partial
    if (partial === undefined || !sameKey(partial.cursor, message.after)) {
      this.#report(from)
      return
    }
    for (const [key, seq] of partial.newest) if (seq <= partial.reported) partial.newest.delete(key)
    partial.reported = partial.data.commit
    const { bytes, records, lastKey } = summarizeItems(message.items)
    this.#state.transfers.worked(this.#state.now, { bytes, records, replicas: message.after === null ? 1 : 0 })
    if (lastKey !== undefined)
      writes.push({ kind: 'items', dataId: partial.data.id, block: withoutOutdated(message.items, partial.newest) })
    partial.cursor = lastKey ?? partial.cursor
    if (message.coversUpTo > partial.coversUpTo) {
      partial.coversUpTo = message.coversUpTo
      partial.coversBallot = message.coversBallot
    }
    this.#count(bytes)
    partial.scanned = message.done
    const durable = partial.data.beginInstall()
    this.#finish(partial, writes)
    this.#disk.persist(writes, durable)
    this.#report(from)
  }

  /**
   * Handles a first chunk. Returns true if it starts a new full transfer or repeats the start of the current one, and
   * false if it must be ignored.
   */
  #beginFullTransfer(message: GroupMessage & { kind: 'chunk' }, writes: StoreWrite[]): boolean {
    const { start, compactedIndex, retries, time } = message
    const before = this.#partial
    if (before !== undefined && before.data.commit >= start)
      return before.start === start && before.data.log.compactedIndex === compactedIndex && before.cursor === null
    const live = this.#intactData
    // The message is late: the live data already covers the full transfer.
    if (live !== undefined && live.commit >= start) return false
    const archive = this.#dedupRecords(message)
    if (archive === undefined) return false
    if (before !== undefined) {
      mark('transfer: starts again')
      this.#drop(before)
      this.#out.count(this.#slotEpoch, 'restarted')
    }
    const data = new ReplicaData(
      this.#state.takeDataId(),
      compactedIndex,
      start,
      [],
      this.#state.options,
      time,
      archive
    )
    data.log.adoptPastWriters(message.writers, start)
    data.log.adoptKeyless(message.keyless)
    if (!this.#slot.completed) this.#out.count(this.#slotEpoch, 'snapshots')
    if (start > compactedIndex)
      writes.push({ kind: 'summaries', dataId: data.id, first: compactedIndex + 1, block: retries })
    this.#partial = {
      data,
      start,
      cursor: null,
      coversUpTo: start,
      coversBallot: undefined,
      newest: new Map(),
      reported: start,
      scanned: false
    }
    return true
  }

  /** Decodes the dedup records of a first chunk. If they are invalid, reports a fault and returns undefined. */
  #dedupRecords({ start, compactedIndex, retries, time }: GroupMessage & { kind: 'chunk' }): ArchivedLog | undefined {
    let problem: string
    try {
      const archive = archiveDedupRecords(retries, compactedIndex, time)
      if (archive.last === start) return archive
      problem = `${plainCount(archive.last - compactedIndex, 'entry', 'entries')} after ${compactedIndex}`
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      problem = `invalid dedup records: ${error.message}`
    }
    this.#out.push({ kind: 'fault', message: `a snapshot at ${start} came with ${problem}` })
    return undefined
  }

  /**
   * Makes the data of a finished full transfer live, unless the live log already covers it.
   *
   * The live log may end in acknowledged entries that this store does not know to be committed. The transfer's last
   * entry is committed. If the live log has the same entry at that index, it has the same history and possibly later
   * entries that a quorum depends on, so it stays. If it is shorter or has a different entry there, none of its further
   * entries can ever commit.
   */
  #finish(partial: PartialData, writes: StoreWrite[]): void {
    const isComplete = partial.scanned && partial.data.commit >= partial.coversUpTo
    this.#state.intake.received(isComplete)
    if (!isComplete) return
    const live = this.#state.data
    const end = partial.data.commit
    const ballot = partial.data.log.ballotAt(end)
    const overlaps = live !== undefined && live.log.last >= end
    // A sender's log keeps its last applied entry, so a complete transfer lacks one only at the start of a history,
    // where no log overlaps it. Replacing the log without a comparison could lose acknowledged entries.
    if (overlaps && live.commit < end && ballot === undefined) {
      this.#out.push({ kind: 'fault', message: `a snapshot at ${end} came without its last entry` })
      return
    }
    const common = overlaps && (live.commit >= end || compareBallots(live.log.ballotAt(end)!, ballot!) === 0)
    const { isDamaged } = this.#state
    if (common && isDamaged && !carryOverLog(live, partial.data, writes)) return
    this.#partial = undefined
    if (common && !isDamaged) {
      mark('transfer: the log already has the copy')
      live.advanceCommit(end)
      this.#disk.deleteData(partial.data)
    } else this.#disk.makeLive(partial.data, writes)
    if (isDamaged) {
      mark('transfer: rebuilds a damaged replica')
      this.#out.push({ kind: 'rebuilt' })
    }
    this.#slot.dataChanged()
  }

  /** Installs a delta in one batch, so that the live data is a prefix of the history both before and after. */
  #delta(from: StoreId, { from: start, entries, items, removed }: GroupMessage & { kind: 'delta' }): void {
    const { data } = this.#state
    const end = entries.at(-1)
    if (this.#partial !== undefined || data?.commit !== start || end === undefined) {
      this.#report(from)
      return
    }
    // As in `#finish`: if the log has the delta's last entry, it already has all of the delta, with values.
    if (data.log.last >= end.seq && compareBallots(data.log.entry(end.seq)!.ballot, end.ballot) === 0) {
      mark('transfer: the log already has the delta')
      data.advanceCommit(end.seq)
    } else {
      // Apply the older committed entries first, in the same batch.
      const writes: StoreWrite[] = data.hasUnapplied ? data.takeUnappliedWrites() : []
      if (data.log.last > start) {
        mark('log: a delta truncates the tail')
        this.#disk.truncate(data, start + 1, writes)
      }
      data.installDelta(entries)
      for (const entry of entries) writes.push({ kind: 'entry', dataId: data.id, entry })
      let bytes = 0
      for (const key of removed) {
        bytes += key.length
        writes.push({ kind: 'item', dataId: data.id, key, value: null, seq: end.seq })
      }
      for (const item of items) {
        bytes += item.key.length + item.value.length
        writes.push({ kind: 'item', dataId: data.id, ...item })
      }
      this.#count(bytes)
      this.#disk.persist(writes, data.beginInstall())
    }
    this.#slot.dataChanged()
    this.#report(from)
  }

  /** Handles catch-up entries, which are committed. */
  #tail(from: StoreId, message: GroupMessage & { kind: 'catchUp' }): void {
    const { isMember, hasBase } = this.#state
    const partial = this.#partial
    const data = partial?.data ?? this.#state.data
    // A member that has its generation's base gets appends. Catch-up entries must not touch its uncommitted entries.
    const getsAppends = partial === undefined && isMember && hasBase
    if (data === undefined || getsAppends || message.from > data.commit) {
      this.#report(from)
      return
    }
    const writes: StoreWrite[] = []
    let bytes = 0
    for (const entry of message.entries) {
      if (entry.seq <= data.commit) continue
      data.log.append(entry)
      writes.push({ kind: 'entry', dataId: data.id, entry })
      bytes += this.#apply(data, entry, partial, writes)
      data.markInstalled(entry.seq)
    }
    data.noteTime(this.#state.now, this.#state.promised)
    this.#count(bytes)
    // Every batch compacts the live log. The transfer's log needs compacting too, or it would keep all catch-up
    // entries.
    if (partial !== undefined) writes.push(...partial.data.compact())
    if (partial === undefined) this.#slot.dataChanged()
    else this.#finish(partial, writes)
    if (writes.length > 0) this.#disk.persist(writes, data.beginInstall())
    this.#report(from)
  }

  /**
   * Applies an entry, even if a chunk has already delivered a newer value. The entry with that newer value also arrives
   * before the full transfer goes live.
   * @returns the size of the keys and values
   */
  #apply(data: ReplicaData, entry: Entry, partial: PartialData | undefined, writes: StoreWrite[]): number {
    if (entry.body.kind !== 'write') return 0
    let bytes = 0
    for (const operation of entry.body.operations ?? []) {
      bytes += operation.key.length + (operation.kind === 'put' ? operation.value.length : 0)
      partial?.newest.set(keyText(operation.key), entry.seq)
      const expires = operation.kind === 'put' && operation.expires !== undefined ? { expires: operation.expires } : {}
      writes.push({
        kind: 'item',
        dataId: data.id,
        key: operation.key,
        value: operation.kind === 'put' ? operation.value : null,
        seq: entry.seq,
        ...expires
      })
    }
    return bytes
  }

  /** Drops an unfinished full transfer whose history a forced recovery has ended. */
  forget(): void {
    if (this.#partial !== undefined) this.#drop(this.#partial)
  }

  /** Drops an unfinished full transfer that this node has no room to finish (rule S31). */
  refuse(): void {
    this.forget()
    this.#disk.persist([])
  }

  #drop(partial: PartialData): void {
    this.#partial = undefined
    this.#disk.deleteData(partial.data)
  }

  #count(bytes: number): void {
    if (bytes > 0) this.#out.count(this.#slotEpoch, this.#slot.completed ? 'repaired' : 'bytes', bytes)
  }
}

/**
 * Appends the entries that `live` has beyond `incoming` to the log of `incoming`. Returns false if some are no longer
 * in memory. These entries are committed, so catch-up entries will bring `incoming` past them.
 */
function carryOverLog(live: ReplicaData, incoming: ReplicaData, writes: StoreWrite[]): boolean {
  const { log } = live
  if (incoming.commit < Math.max(log.archivedIndex, log.valuesCompactedIndex)) return false
  for (let seq = incoming.commit + 1; seq <= log.last; seq++) {
    const entry = log.entry(seq)!
    mark('transfer: a rebuilt replica keeps its newer entries')
    incoming.log.append(entry)
    writes.push({ kind: 'entry', dataId: incoming.id, entry })
  }
  incoming.advanceCommit(live.commit)
  return true
}

/** Removes the items of a chunk for which a catch-up entry has already delivered the same or a newer version. */
function withoutOutdated(block: Uint8Array, newest: ReadonlyMap<string, number>): Uint8Array {
  return newest.size === 0
    ? block
    : packItems(unpackItems(block).filter(({ key, seq }) => (newest.get(keyText(key)) ?? 0) < seq))
}
