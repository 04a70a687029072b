/**
 * The follower role of a replica: it makes promises to candidates, logs the leader's entries, and confirms the leader's
 * ballot.
 *
 * A store follows the highest ballot that it has promised and rejects lower ballots, whatever their epoch (rule S4).
 * Promises and acks are sent only once they are durable (rule S2). With durability `'os'`, an ack only requires that
 * the operating system has the entries. As in Raft (USENIX ATC '14, section 5.3), an append must match the preceding
 * position, so logs that end at the same position are identical (rule S3).
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { EffectQueue } from './protocol/effects.ts'
import type { StoreWrite } from '../log/store-writes.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots, type Entry, totalBytes } from '../log/entries.ts'
import type { RunHeader } from '../log/entry-block.ts'
import type { GroupMessage } from './protocol/messages.ts'
import type { ReplicaDisk } from './state/disk.ts'
import type { ReplicaCallbacks } from './state/inputs.ts'
import { FollowerLane } from '../plane/follower-lane.ts'
import type { ReplicaState } from './state/replica-state.ts'
import type { ReplicaSlot } from './transfer/replica-slot.ts'
import { mark } from './protocol/marks.ts'

/** A damaged follower repeats its report after this many times `retryMs`. */
const REPORT_RETRIES = 3

export class Follower {
  readonly lane: FollowerLane
  readonly #state: ReplicaState
  readonly #disk: ReplicaDisk
  readonly #out: EffectQueue
  readonly #callbacks: ReplicaCallbacks
  readonly #slot: ReplicaSlot
  /** True for a restarted member until it has logged all entries up to a leader's commit index. */
  mayBeBehind: boolean
  /** The latest report of damage: the leader's ballot, and the time. */
  #reported: { readonly ballot: Ballot; readonly at: number } | undefined

  constructor(
    state: ReplicaState,
    disk: ReplicaDisk,
    out: EffectQueue,
    callbacks: ReplicaCallbacks,
    slot: ReplicaSlot
  ) {
    this.#state = state
    this.#disk = disk
    this.#out = out
    this.#callbacks = callbacks
    this.#slot = slot
    this.lane = new FollowerLane(disk, state.options)
    this.mayBeBehind = state.isMember
  }

  #reject(to: StoreId): void {
    const { group, promised } = this.#state
    this.#out.send(to, { kind: 'refused', generation: group!.generation, promised })
  }

  /**
   * True if this store still follows `ballot`. Responses that waited for the disk check this, because a later promise
   * or generation may have invalidated them.
   */
  #follows(generation: number, ballot: Ballot): boolean {
    const { group, promised, superseded } = this.#state
    return !superseded && group?.generation === generation && compareBallots(promised, ballot) === 0
  }

  /**
   * Promises to reject ballots below `ballot`, and reports where the log ends. Both are durable before the response is
   * sent.
   */
  promise(now: number, from: StoreId, ballot: Ballot): void {
    const state = this.#state
    if (compareBallots(ballot, state.promised) < 0) {
      this.#reject(from)
      return
    }
    this.#callbacks.observeBallot(now, ballot)
    state.promise(ballot)
    const { group, lastPosition: last, hasBase, data } = state
    const { generation } = group!
    const leases = state.earlierLeaders.left(now, from)
    const doubted = state.mayLackEntries ? ({ doubted: true } as const) : {}
    const message = {
      kind: 'promise',
      generation,
      ballot,
      last,
      hasBase,
      commit: data?.commit ?? 0,
      leases,
      ...doubted
    } as const
    this.#disk.persist([], () => {
      // If an append of this ballot has replaced the reported end of the log, its leader already has a quorum. It will
      // hear from this store through acks.
      if (!this.#follows(generation, ballot)) return
      if (!this.#hasEntry(last.ballot, last.seq)) return mark('log: an append overtakes a promise')
      this.#out.send(from, { ...message, lease: state.leases.numberFor(from) })
    })
  }

  /**
   * Confirms that this store has promised no higher ballot. The confirmation itself needs no disk write. But it names a
   * lease, and after a restart only the promise on disk shows that a lease may exist (state/earlier-leaders.ts).
   */
  confirm(from: StoreId, message: GroupMessage & { kind: 'confirm' }): void {
    const order = compareBallots(message.ballot, this.#state.promised)
    if (order < 0) this.#reject(from)
    if (order !== 0) return
    const { generation, ballot, round } = message
    const respond = (): void => {
      if (this.#follows(generation, ballot))
        this.#out.send(from, {
          kind: 'confirmed',
          generation,
          ballot,
          round,
          lease: this.#state.leases.numberFor(from)
        })
    }
    if (this.#disk.promiseDurable) respond()
    else this.#disk.persist([], respond)
  }

  /** Logs the leader's entries, and acknowledges them once they are durable. */
  append(now: number, from: StoreId, message: GroupMessage & { kind: 'append' }): void {
    const state = this.#state
    const disk = this.#disk
    const out = this.#out
    const { ballot, prev, entries, generation } = message
    if (compareBallots(ballot, state.promised) < 0) {
      this.#reject(from)
      return
    }
    this.#callbacks.observeBallot(now, ballot)
    const raised = compareBallots(ballot, state.promised) > 0
    if (raised) state.promise(ballot)
    this.#callbacks.heardFromLeader()
    if (state.isDamaged) this.#reportDamage(now)
    const { data, incarnation } = state
    if (data === undefined || !state.hasBase) {
      if (raised) disk.persist([])
      out.send(from, { kind: 'lagging', generation, ballot })
      return
    }
    const matches =
      prev.seq <= data.commit ||
      (prev.seq <= data.log.last && compareBallots(state.ballotAt(prev.seq)!, prev.ballot) === 0)
    if (!matches) {
      if (raised) disk.persist([])
      out.send(from, { kind: 'mismatch', generation, ballot, incarnation, prev: prev.seq, commit: data.commit })
      return
    }
    const writes = this.#log(now, data, ballot, entries)
    const seq = prev.seq + entries.length
    if (seq >= message.commit) this.mayBeBehind = false
    const settled = message.settled > 0 && this.#slot.placementDone(message.settled)
    const commit = Math.max(data.commit, Math.min(message.commit, seq))
    // An entry of this ballot follows every entry acknowledged under earlier ballots (see leader/candidacy.ts).
    const complete =
      state.mayLackEntries &&
      message.incarnation === incarnation &&
      commit >= message.commit &&
      this.#hasEntry(ballot, seq)
    if (complete) {
      mark('log: a doubted log is complete again')
      state.markLogComplete()
    }
    const acknowledge = (): void => {
      if (!this.#follows(generation, ballot)) return
      const unsynced = disk.syncedUpTo >= seq ? undefined : true
      const lease = state.leases.numberFor(from)
      out.send(from, {
        kind: 'appended',
        generation,
        ballot,
        incarnation: state.incarnation,
        seq,
        commit,
        settled: message.settled,
        lease,
        unsynced
      })
    }
    if (raised || settled || complete || writes.length > 0) disk.log(writes, acknowledge)
    // Earlier entries may still be in flight to the disk. An empty batch waits for them.
    else if (out.hasPendingWrites) out.persist([], acknowledge, false)
    else acknowledge()
    this.#advance(now, data, commit)
  }

  /**
   * Opens the gate of the lane, if the append that a run stands for would do nothing else than extend the log and
   * advance the commit index (rule S17). Otherwise changes nothing and returns false.
   */
  openFor(now: number, run: RunHeader): boolean {
    const state = this.#state
    const { data } = state
    if (data?.log.last !== run.first - 1) return false
    if (!this.#follows(run.generation, run.ballot)) return false
    if (!this.#hasEntry(run.ballot, run.first - 1) || !state.hasBase || this.#callbacks.isLeading) return false
    // These need a report to the leader, or a new state record.
    if (state.isDamaged || state.mayLackEntries || state.slot?.completed === false) return false
    state.beginInput(now)
    this.#callbacks.heardFromLeader()
    this.mayBeBehind = false
    this.lane.open(data, run, state.promised)
    return true
  }

  /** Tells the leader that this replica is marked as damaged, unless that leader was told recently. */
  #reportDamage(now: number): void {
    const { promised: ballot, group, isMember, self, options } = this.#state
    const last = this.#reported
    if (!isMember || ballot.store === self) return
    if (
      last !== undefined &&
      compareBallots(last.ballot, ballot) === 0 &&
      now - last.at < REPORT_RETRIES * options.retryMs
    )
      return
    this.#reported = { ballot, at: now }
    this.#out.send(ballot.store, { kind: 'damaged', generation: group!.generation, ballot })
  }

  /** True if the entry at `seq` has this ballot. */
  #hasEntry(ballot: Ballot, seq: number): boolean {
    const own = this.#state.ballotAt(seq)
    return own !== undefined && compareBallots(own, ballot) === 0
  }

  /** Appends the new entries. A conflicting entry is truncated, together with all later entries. */
  #log(now: number, data: ReplicaData, ballot: Ballot, entries: readonly Entry[]): StoreWrite[] {
    const writes: StoreWrite[] = []
    const first = entries.findIndex(entry => entry.seq > data.commit && !this.#hasEntry(entry.ballot, entry.seq))
    const news = first < 0 ? [] : entries.slice(first)
    if (first >= 0 && news[0]!.seq <= data.log.last) {
      mark('log: a follower truncates a conflict')
      this.#disk.truncate(data, news[0]!.seq, writes)
    }
    this.lane.append(now, data, ballot, news)
    for (const entry of news) writes.push({ kind: 'entry', dataId: data.id, entry })
    this.#slot.countLog(totalBytes(news))
    return writes
  }

  /** Advances the commit index. A committed stop sign ends the generation. No run can follow one, or commit it. */
  #advance(now: number, data: ReplicaData, commit: number): void {
    if (!this.lane.commit(now, data, commit)) return
    const body = data.log.decodedBody(commit)
    if (body?.kind !== 'stop' || body.next.generation <= this.#state.group!.generation) return
    this.#callbacks.adoptGroup(now, body.next)
  }

  /** Applies committed entries that no other batch has applied within `applyDelayMs`. */
  tick(now: number): void {
    const { data, options, isDamaged } = this.#state
    if (isDamaged) this.#reportDamage(now)
    if (
      data?.hasUnapplied === true &&
      !this.#callbacks.isLeading &&
      now - this.lane.unappliedSince >= options.applyDelayMs
    )
      this.#disk.applyCommitted()
  }
}
