/**
 * A partition's lane in the plane during one term of its leader. It appends entries of every kind, hands them to the
 * disk, counts the members' acks, commits, and calls those who wait for a commit.
 *
 *     data.commit <= log.last,   #durable <= #logged <= log.last
 *
 * New entries normally leave as a run of the node's open block. The replica sends the others as appends: entries that
 * no block can encode, and those that a follower has missed. Both kinds of acks are recorded in the same
 * `FollowerProgress`.
 *
 * A lane is *steady* while the latest entries that it has flushed went to all live followers as a run, and nothing but
 * the commit index depends on their acks. The replica then hears only of the ack that completes a majority, and needs
 * no ticks to retransmit, because the plane reports a run that stalls. Each term has its own lane, so a late ack cannot
 * count in a later term (rule S17).
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../membership/model/index.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import type { EntryBody, Group } from '../log/entries.ts'
import { BLOCK_BYTES } from '../log/entry-block.ts'
import type { PartitionLog } from '../log/log.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { StoreWrite } from '../log/store-writes.ts'
import type { OpenBlock, PendingRun, RunAck, RunLog } from './blocks.ts'
import type { FollowerProgress } from './follower-progress.ts'

/** Maximum unacknowledged data per follower, in full appends (`batchEntriesMax`, `batchBytesMax`). */
const WINDOW_BATCHES = 4

export interface LeaderLaneComponents {
  readonly partition: number
  readonly group: Group
  readonly ballot: Ballot
  readonly disk: RunLog & {
    /** Persists entries in a batch of the replica, and calls `then` once they are durable. */
    log(writes: readonly StoreWrite[], then: () => void): void
  }
  /** Counts payload that a follower's process has been sent before. */
  readonly resent: (bytes: number) => void
}

export interface LeaderLaneOptions {
  readonly batchEntriesMax: number
  readonly batchBytesMax: number
}

interface CommitWaiter {
  readonly seq: number
  readonly committed: () => void
  readonly abandoned: (() => void) | undefined
  next: CommitWaiter | undefined
}

export class LeaderLane {
  readonly partition: number
  readonly generation: number
  readonly ballot: Ballot
  /** One for each other member of the group. */
  readonly followers: FollowerProgress[] = []
  /** The leader's `settledEpoch`, which runs report. The leader keeps it current. */
  settled = 0
  /** True while the leader needs to hear only of commits. The leader keeps it current. */
  ignoresAcks = false
  readonly #base: number
  readonly #majority: number
  readonly #disk: LeaderLaneComponents['disk']
  readonly #resent: LeaderLaneComponents['resent']
  readonly #options: LeaderLaneOptions
  /** Undefined until the leader has adopted a history. */
  #data: ReplicaData | undefined
  #log: PartitionLog | undefined
  /** The first entry of this ballot. Adopted entries commit only together with it (rule S3). */
  #firstOwnIndex = Infinity
  /** The leader's own log is durable up to this index. */
  #durable = 0
  /** The latest entry that is no write. */
  #lastControl = 0
  /** The latest entry of this term. Invariant: `#appended >= #logged`. */
  #appended = 0
  /** The entries up to this index have been handed to the disk. */
  #logged = 0
  /**
   * Where the latest of those entries are:
   * - `batched`: in a batch of the replica, which also sends them.
   * - `awaitsAppends`: in a block that some live follower does not get, and the replica has yet to send them.
   * - `inBlock`: in a block, and the replica is watching the followers.
   * - `inBlockToAll`: in a block that all live followers get.
   */
  #latest: 'batched' | 'awaitsAppends' | 'inBlock' | 'inBlockToAll' = 'batched'
  /** A list in the order of `seq`, and then of arrival. Invariant: no waiter is due, except during `notify`. */
  #firstWaiter: CommitWaiter | undefined
  #lastWaiter: CommitWaiter | undefined

  constructor({ partition, group, ballot, disk, resent }: LeaderLaneComponents, options: LeaderLaneOptions) {
    this.partition = partition
    this.generation = group.generation
    this.ballot = ballot
    this.#base = group.base
    this.#majority = majorityOf(group.members.length)
    this.#disk = disk
    this.#resent = resent
    this.#options = options
  }

  /** Adopts a durable log as the history. The next entry is the first of this ballot. */
  open(data: ReplicaData): void {
    this.#data = data
    this.#log = data.log
    this.#appended = this.#logged = this.#durable = data.log.last
    this.#firstOwnIndex = data.log.last + 1
  }

  get firstOwnIndex(): number {
    return this.#firstOwnIndex
  }

  get durable(): number {
    return this.#durable
  }

  get isSteady(): boolean {
    return this.#latest === 'inBlockToAll' && this.ignoresAcks
  }

  /** True if some entries are only in memory. */
  #hasNew(): boolean {
    return this.#appended > this.#logged
  }

  /** True if entries have yet to go to the disk, or to a follower. */
  get hasUnsent(): boolean {
    return this.#hasNew() || this.#latest === 'awaitsAppends'
  }

  /**
   * The last entry that an append may carry now. Later ones leave with this turn's block. A follower that got them
   * sooner would be out of step for that block, so its ack would go to the replica, which would again send too soon.
   */
  get lastToAppend(): number {
    return this.#hasNew() && this.#fitsBlock() ? this.#logged : this.#log!.last
  }

  /** False if the latest entries went into a batch, which applies committed entries too. */
  get usesBlocks(): boolean {
    return this.#hasNew() || this.#latest !== 'batched'
  }

  /** Makes the replica hear of every ack, until another run goes to all followers. */
  unsettle(): void {
    if (this.#latest === 'inBlockToAll') this.#latest = 'inBlock'
  }

  // Followers

  follower(store: StoreId): FollowerProgress | undefined {
    for (const follower of this.followers) if (follower.store === store) return follower
    return undefined
  }

  /** Adds the record of a follower, in place of that of its earlier process. */
  track(follower: FollowerProgress): void {
    const index = this.followers.findIndex(({ store }) => store === follower.store)
    this.followers[index < 0 ? this.followers.length : index] = follower
  }

  /** True if the follower's window allows more entries. */
  hasWindow({ match, next }: FollowerProgress): boolean {
    const { batchEntriesMax, batchBytesMax } = this.#options
    // The first leader of a generation sends from its base, without waiting for an ack.
    const after = match ?? this.#base
    if (next - after > WINDOW_BATCHES * batchEntriesMax) return false
    return this.#log!.bytesBetween(after, next - 1) < WINDOW_BATCHES * batchBytesMax
  }

  /** Records that the follower's next `count` entries were sent, as a run or in an append. */
  sent(now: number, follower: FollowerProgress, count: number): void {
    const prev = follower.next - 1
    const repeated = follower.recordSent(now, count)
    if (repeated > 0) this.#resent(this.#log!.bytesBetween(prev, prev + repeated))
  }

  // Appending

  /** @returns the index of the new entry */
  append(now: number, body: EntryBody): number {
    const seq = this.#log!.propose(this.ballot, body)
    this.#data!.noteTime(now, this.ballot)
    if (body.kind !== 'write') this.#lastControl = seq
    return (this.#appended = seq)
  }

  /** Adds the new entries to the open block if it can encode them, for the disk and for the followers that are in step. */
  flushInto(now: number, block: OpenBlock): void {
    if (!this.#hasNew() || !this.#fitsBlock()) return
    const data = this.#data!
    const run = new LeaderRun(this, data, this.#logged + 1)
    block.addRun(run, data.id, data.log)
    this.#disk.logRun(run.last, block.count)
    this.#logged = run.last
    this.#latest = 'inBlockToAll'
    for (const follower of this.followers) {
      if (!follower.isLive) continue
      if (follower.isReadyFor(run.first) && this.hasWindow(follower) && block.sendRun(follower))
        this.sent(now, follower, run.last - run.first + 1)
      else this.#latest = 'awaitsAppends'
    }
  }

  /**
   * True if the new entries can be a run (rule S17): they are writes, they follow an entry of this ballot, and they are
   * small enough to share a message with other partitions.
   */
  #fitsBlock(): boolean {
    const log = this.#log!
    const { batchEntriesMax, batchBytesMax } = this.#options
    const before = this.#logged
    if (before < this.#firstOwnIndex || before < this.#lastControl || log.last - before > batchEntriesMax) return false
    return log.bytesBetween(before, log.last) <= Math.min(batchBytesMax, BLOCK_BYTES)
  }

  /**
   * Hands the entries that no block has taken to the disk, in a batch of the replica. The caller sends what the
   * followers still lack, unless the term is ending.
   */
  flush(): void {
    if (this.#latest === 'awaitsAppends') this.#latest = 'inBlock'
    if (!this.#hasNew()) return
    this.#latest = 'batched'
    const { id, log } = this.#data!
    const { last } = log
    const writes: StoreWrite[] = []
    for (let seq = this.#logged + 1; seq <= last; seq++)
      writes.push({ kind: 'entry', dataId: id, entry: log.entry(seq)! })
    this.#logged = last
    this.#disk.log(writes, () => this.logged(last))
  }

  // Committing

  /** Records that the leader's own log is durable up to `seq`. */
  logged(seq: number): void {
    if (seq > this.#durable) this.#durable = seq
  }

  /** True if the entries up to `seq` are durable on a majority of the group. */
  isOnMajority(seq: number): boolean {
    let count = this.#durable >= seq ? 1 : 0
    for (const follower of this.followers) if (follower.counted >= seq) count++
    return count >= this.#majority
  }

  /** Commits the entries that are durable on a majority. Returns true if there are any. Call `notify` next. */
  commit(): boolean {
    const data = this.#data!
    const before = Math.max(data.commit, this.#firstOwnIndex - 1)
    let commit = this.#durable > before && this.isOnMajority(this.#durable) ? this.#durable : before
    for (const { counted } of this.followers) if (counted > commit && this.isOnMajority(counted)) commit = counted
    if (commit === before) return false
    data.advanceCommit(commit)
    return true
  }

  /** The stop sign that has just been committed, or any other entry that is no write, if it ends the committed log. */
  get committedControl(): EntryBody | undefined {
    const { commit, log } = this.#data!
    return commit === this.#lastControl ? log.decodedBody(commit) : undefined
  }

  /**
   * Calls `committed` once the entry at `seq` is committed, which may be at once. If the term ends first, `abandon`
   * calls `abandoned` instead.
   */
  whenCommitted(seq: number, committed: () => void, abandoned?: () => void): void {
    let before = this.#lastWaiter
    if (before !== undefined && before.seq > seq) {
      before = undefined
      for (let waiter = this.#firstWaiter!; waiter.seq <= seq; waiter = waiter.next!) before = waiter
    }
    const waiter = { seq, committed, abandoned, next: before === undefined ? this.#firstWaiter : before.next }
    if (before === undefined) this.#firstWaiter = waiter
    else before.next = waiter
    if (waiter.next === undefined) this.#lastWaiter = waiter
    if (seq <= this.#data!.commit) this.notify()
  }

  /** Calls the waiters of the committed entries. */
  notify(): void {
    const data = this.#data!
    for (let waiter; (waiter = this.#firstWaiter) !== undefined && waiter.seq <= data.commit;) {
      this.#firstWaiter = waiter.next
      if (waiter.next === undefined) this.#lastWaiter = undefined
      waiter.committed()
    }
  }

  /** Called when the term ends. The next leader decides whether the remaining entries commit. */
  abandon(): void {
    let waiter = this.#firstWaiter
    this.#firstWaiter = this.#lastWaiter = undefined
    for (; waiter !== undefined; waiter = waiter.next) waiter.abandoned?.()
  }
}

/** A run, from when it is added to a block until the members have logged it. */
export class LeaderRun implements PendingRun<FollowerProgress> {
  readonly partition: number
  readonly generation: number
  readonly ballot: Ballot
  readonly settled: number
  readonly commit: number
  readonly first: number
  readonly last: number
  readonly #lane: LeaderLane
  readonly #data: ReplicaData

  /** The run has the entries from `first` to the end of the log. */
  constructor(lane: LeaderLane, data: ReplicaData, first: number) {
    this.partition = lane.partition
    this.generation = lane.generation
    this.ballot = lane.ballot
    this.settled = lane.settled
    this.commit = data.commit
    this.first = first
    this.last = data.log.last
    this.#lane = lane
    this.#data = data
  }

  logged(): boolean {
    this.#lane.logged(this.last)
    return !this.#lane.isSteady || this.#mayCommit()
  }

  acknowledged(now: number, follower: FollowerProgress, ack: RunAck): 'nothing' | 'advance' | 'message' {
    if (!this.#lane.isSteady || !follower.expects(ack)) return 'message'
    // The log reached `last` in this run's term. A later term may have truncated it since.
    follower.acknowledged(now, this.last, this.commit, this.settled, !ack.unsynced, this.last)
    return this.#mayCommit() ? 'advance' : 'nothing'
  }

  stalled(): void {
    this.#lane.unsettle()
  }

  #mayCommit(): boolean {
    const { commit } = this.#data
    return this.last > commit && this.#lane.isOnMajority(commit + 1)
  }
}
