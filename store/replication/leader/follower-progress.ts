/**
 * A leader's record of one follower: how much of the log it has, and what is in flight to it.
 *
 * Pure.
 */
import type { RunAck } from '../protocol/open-block.ts'
import type { RetryTimer } from '../state/retry-timer.ts'

export class FollowerProgress {
  /** Acks from earlier incarnations do not count, because the disk may have lost entries across the restart. */
  incarnation: number
  /** The follower's durable log matches the leader's up to this index. -1 before its first ack. */
  match = -1
  /** The part of `match` that would survive a power loss. Invariant: `synced <= match`. */
  synced = -1
  /** The next entry to send. Invariant: `next > match`. */
  next: number
  /**
   * True while the match point is unknown, or after a lost message. The leader then sends one append at a time instead
   * of pipelining. Otherwise every append behind a lost one would trigger a resend of them all.
   */
  probing = true
  /** The commit index that the follower has acknowledged. */
  knownCommit = 0
  /** When the last append was sent. */
  sentAt = -Infinity
  /** The highest `settledEpoch` that the follower has acknowledged. */
  settled = 0
  /** When the follower last acknowledged new entries, timed out, or was sent an append with nothing else in flight. */
  progressAt = -Infinity
  readonly retryTimer: RetryTimer
  /** True while the follower's next entries are being read from disk. Nothing is sent meanwhile. */
  readingLog = false
  /** True if the follower needs a delta or a full transfer before it can follow the log. */
  lagging: boolean
  /**
   * The commit index when the leader started tracking this process. The follower has caught up once `match` reaches it.
   */
  readonly target: number
  /** True while the next entries wait for room in the node's window to this follower. */
  isHeld = false
  /** True from a timeout until the next `appended`. */
  isOverdue = false
  /** This process has been sent the entries in this range, inclusive. */
  sentFrom = Infinity
  sentUpTo = 0
  /** Increases whenever the entries in flight turn out to be lost. */
  losses = 0
  /** Number of timeouts since the follower last acknowledged new entries. */
  misses = 0
  /** The lease that the follower named in its latest `appended`. */
  lease: number | undefined

  constructor(incarnation: number, next: number, target: number, retryTimer: RetryTimer, lagging = false) {
    this.target = target
    this.incarnation = incarnation
    this.next = next
    this.retryTimer = retryTimer
    this.lagging = lagging
  }

  /** Gives up the entries in flight, and continues at `next`. */
  rewind(next: number): void {
    this.probing = true
    this.next = next
    this.losses++
  }

  /** True if an ack tells the leader nothing but that the follower has more entries. */
  expects({ incarnation, lease }: RunAck): boolean {
    return incarnation === this.incarnation && lease === this.lease && !this.probing && !this.lagging
  }

  /** Records that the follower has the entries up to `seq`, and knows this commit index and settled epoch. */
  acknowledged(now: number, seq: number, commit: number, settled: number, isSynced: boolean): void {
    this.knownCommit = Math.max(this.knownCommit, commit)
    this.settled = Math.max(this.settled, settled)
    if (seq > this.match) {
      if (this.progressAt > -Infinity) this.retryTimer.answered(now - this.progressAt)
      this.match = seq
      this.misses = 0
      this.progressAt = now
    }
    if (isSynced) this.synced = Math.max(this.synced, seq)
    // The ack of a probe follows the ack of any entries that were sent before it.
    if (this.probing && seq === this.next - 1) this.losses++
    if (seq >= this.next - 1) this.probing = false
    this.next = Math.max(this.next, this.match + 1)
  }

  /** Throws if an invariant is broken. The leader's log ends at `last`, and its generation began at `base`. */
  invariants(base: number, last: number): void {
    const { synced, match, next, sentFrom, sentUpTo } = this
    if (synced > match || match >= next || next > last + 1)
      throw new Error(`invariant: synced ${synced} <= match ${match} < next ${next} <= last ${last} + 1`)
    if (sentUpTo > last) throw new Error('invariant: a follower is sent only entries of the log')
    if (this.sentAt > -Infinity && this.progressAt === -Infinity) throw new Error('invariant: an append sets the timer')
    const first = (match < 0 ? base : match) + 1
    if (!this.probing && first < next && (sentFrom > first || sentUpTo < next - 1))
      throw new Error('invariant: pipelined appends skip no entry')
    if (this.isHeld && this.readingLog) throw new Error('invariant: held entries are not read from disk')
    if (this.isOverdue && this.progressAt === -Infinity) throw new Error('invariant: only a timer that is set expires')
  }
}
