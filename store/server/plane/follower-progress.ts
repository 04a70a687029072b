/**
 * A leader's record of one follower, like `Progress` in etcd/raft: how much of the log it has, and what is in flight to
 * it. Its lane and ../replication/leader/followers.ts send the messages. The record has three states, which change
 * independently:
 *
 *     state   from                  to           when
 *     flow    probing               replicating  an ack reaches `next - 1`, or the leader starts a generation
 *             replicating           probing      the follower reports a mismatch, has dropped appends, or was rebuilt
 *             probing, replicating  lagging      the follower lacks the base, or the log no longer reaches back to it
 *             lagging               probing      a transfer has brought the follower within reach of the log
 *             lagging               `mode`       an ack shows that the follower is within reach after all
 *     supply  ready                 held         the node's window is full, and no write depends on the next entries
 *             held                  ready        the window has room, or the entries are now urgent or unnecessary
 *             ready, held           reading      the next entries may be sent, but are only on disk
 *             reading               ready        the disk has returned them
 *     timer   unset                 running      the leader starts a generation, appends, or gets an ack of new entries
 *             unset, running        overdue      an ack is late
 *             overdue               running      an `appended` message arrives
 *
 * Every run and every ack touches this record, so its states are plain fields. Its times are whole milliseconds,
 * because V8 would allocate a heap number for each fraction.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { RunAck } from './blocks.ts'
import type { RetryTimer } from './retry-timer.ts'

/**
 * A `replicating` follower is sent pipelined appends. A `probing` follower is sent one at a time, because its match
 * point is unknown or a message was lost. Otherwise every append behind a lost one would trigger a resend of them all.
 */
type Mode = 'probing' | 'replicating'

export class FollowerProgress {
  readonly store: StoreId
  /** True while the store is in the leader's view. */
  isLive = true
  /** A lagging follower needs a delta or a full transfer, and gets no appends. */
  isLagging = false
  /** The mode that the follower is in, or that it resumes if it is lagging. Late responses still update it. */
  mode: Mode = 'probing'
  /** The next entries are at hand, wait for room in the node's window to the follower, or are being read from disk. */
  supply: 'ready' | 'held' | 'reading' = 'ready'
  timer: 'unset' | 'running' | 'overdue' = 'unset'
  /** The time of the last ack of new entries, timeout, or append that had nothing in flight before it. */
  timerSince = 0
  /** Acks from earlier incarnations do not count, because the disk may have lost entries across the restart. */
  incarnation: number
  /** Invariant: never decreases, and never passes the end of the leader's log. Changes only in `#raiseMatch`. */
  #match: number | undefined
  /** The part of `match` that would survive a power loss. Invariant: `synced <= match`. */
  synced = 0
  /** The next entry to send. Invariant: `match < next <= last + 1`. */
  next: number
  /** The commit index that the follower has acknowledged. */
  knownCommit = 0
  /** The highest `settledEpoch` that the follower has acknowledged. */
  settled = 0
  /** The lease that the follower named in its latest `appended`. */
  lease: number | undefined
  /** The time of the last append, or undefined before the first. */
  sentAt: number | undefined
  /** The inclusive range of the entries sent, which is empty before the first. */
  sentFrom = 1
  sentTo = 0
  /** Increases whenever the entries in flight turn out to be lost. */
  losses = 0
  /** Number of timeouts since the follower last acknowledged new entries. */
  misses = 0
  /** The commit index when this record was created. The follower has caught up once `match` reaches it. */
  readonly target: number
  readonly retryTimer: RetryTimer

  constructor(store: StoreId, incarnation: number, next: number, target: number, retryTimer: RetryTimer) {
    this.store = store
    this.incarnation = incarnation
    this.next = next
    this.target = target
    this.retryTimer = retryTimer
  }

  /** The follower's durable log matches the leader's up to this index. Undefined before its first ack. */
  get match(): number | undefined {
    return this.#match
  }

  get flow(): Mode | 'lagging' {
    return this.isLagging ? 'lagging' : this.mode
  }

  /** The index up to which the follower counts towards a majority, or -1. */
  get counted(): number {
    return this.flow === 'lagging' ? -1 : (this.#match ?? -1)
  }

  /** True if the follower is waiting for exactly the entries from `first` on, and may have them pipelined. */
  isReadyFor(first: number): boolean {
    return this.next === first && this.flow === 'replicating' && this.supply !== 'reading'
  }

  /** The leader's log ends at `last`. */
  #raiseMatch(seq: number, last: number): void {
    if (seq > last)
      throw new Error(`invariant: a follower matches up to ${seq}, beyond the leader's last entry ${last}`)
    this.#match = Math.max(this.#match ?? 0, seq)
  }

  /** True if the follower is known to have the entries up to `seq`. */
  has(seq: number): boolean {
    return this.#match !== undefined && this.#match >= seq
  }

  /** Gives up the entries in flight, and continues at `next`. */
  rewind(next: number): void {
    this.mode = 'probing'
    this.next = next
    this.losses++
  }

  restartTimer(now: number): void {
    if (this.timer === 'unset') this.timer = 'running'
    this.timerSince = Math.floor(now)
  }

  /** Records an append of the next `count` entries. Returns how many of them were sent before. */
  recordSent(now: number, count: number): number {
    const { next, mode } = this
    if (mode === 'probing' || this.has(next - 1)) this.restartTimer(now)
    this.sentAt = Math.floor(now)
    if (count === 0) return 0
    if (next < this.sentFrom || this.sentTo < this.sentFrom) {
      this.sentFrom = next
      this.sentTo = next - 1
    }
    const repeated = Math.max(0, Math.min(count, this.sentTo - next + 1))
    this.sentTo = Math.max(this.sentTo, next + count - 1)
    if (mode === 'replicating') this.next += count
    return repeated
  }

  /** True if an ack tells the leader nothing but that the follower has more entries. */
  expects({ incarnation, lease }: RunAck): boolean {
    return incarnation === this.incarnation && lease === this.lease && this.flow === 'replicating'
  }

  /**
   * Records that the follower has the entries up to `seq`, and knows this commit index and settled epoch. The leader's
   * log ends at `last`.
   */
  acknowledged(now: number, seq: number, commit: number, settled: number, isSynced: boolean, last: number): void {
    this.knownCommit = Math.max(this.knownCommit, commit)
    this.settled = Math.max(this.settled, settled)
    if (!this.has(seq)) {
      if (this.timer !== 'unset') this.retryTimer.answered(Math.floor(now) - this.timerSince)
      this.#raiseMatch(seq, last)
      this.misses = 0
      this.restartTimer(now)
    }
    if (isSynced) this.synced = Math.max(this.synced, seq)
    if (this.mode === 'probing' && seq >= this.next - 1) {
      // The ack of a probe follows the ack of any entries that were sent before it.
      if (seq === this.next - 1) this.losses++
      this.mode = 'replicating'
    }
    this.next = Math.max(this.next, seq + 1)
  }

  /** Records that a transfer has synced the follower's log up to `seq`. The leader's log ends at `last`. */
  caughtUp(seq: number, last: number): void {
    this.#raiseMatch(seq, last)
    this.isLagging = false
    this.misses = 0
    this.synced = Math.max(this.synced, seq)
    this.rewind(this.#match! + 1)
  }

  /** Throws if an invariant is broken. The leader's log ends at `last`, and its generation began at `base`. */
  invariants(base: number, last: number): void {
    const { synced, match, next, sentAt, sentFrom, sentTo } = this
    if (synced > (match ?? 0) || this.has(next) || next > last + 1)
      throw new Error(`invariant: synced ${synced} <= match ${match} < next ${next} <= last ${last} + 1`)
    if (sentTo > last) throw new Error('invariant: a follower is sent only entries of the log')
    if (sentAt !== undefined && this.timer === 'unset') throw new Error('invariant: an append sets the timer')
    const first = (match ?? base) + 1
    if (this.mode === 'replicating' && first < next && (sentFrom > first || sentTo < next - 1))
      throw new Error('invariant: pipelined appends skip no entry')
  }
}
