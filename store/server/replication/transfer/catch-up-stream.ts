/**
 * Streams newly committed entries to the receiver of a transfer, alongside its chunks and afterwards, until the
 * receiver becomes a follower.
 *
 * Only *stable* entries are sent: committed entries that every later leader will have (rule S6). With durability
 * `'os'`, an entry can be committed before any disk has synced it. If all members then lost power, the receiver would
 * continue with a history that no member has. So an entry is sent once the leader or a majority has synced it.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { type Entry, totalBytes } from '../../log/entries.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import type { Term } from '../state/term.ts'

/** Maximum unacknowledged data, in messages. Each holds up to `batchBytesMax` bytes, or one larger entry. */
const IN_FLIGHT_MAX = 4

export class CatchUpStream {
  /** The bytes of the next entries that have already been counted against the rate limit. */
  prepaidBytes = 0
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #target: StoreId
  readonly #onStart: (now: number) => void
  /** The receiver's commit index, or -1 if it has no data. */
  #position = -1
  #lastSent = 0
  /** The highest index that was ever sent. */
  #sentUpTo = 0
  /** The next ack must reach this index, or entries were lost. */
  #expected = -1
  /** The last index of each unacknowledged message, in order. */
  #inFlight: number[] = []
  /** The entries up to this index were committed before the transfer began. They wait for the node's window. */
  readonly #backlogEnd: number
  /** Increases whenever entries that the window has admitted will not be acknowledged. */
  #losses = 0
  #isHeld = false
  /** The receiver would ignore the entries after this index. */
  #limit = Infinity
  #paused = true
  #readingLog = false
  #syncing = false
  #stopped = false

  /** @param onStart called when a message is sent while no other is in flight */
  constructor(state: ReplicaState, term: Term, out: EffectQueue, target: StoreId, onStart: (now: number) => void) {
    this.#state = state
    this.#term = term
    this.#out = out
    this.#target = target
    this.#onStart = onStart
    this.#backlogEnd = term.data.commit
  }

  get hasInFlight(): boolean {
    return this.#inFlight.length > 0
  }

  /** True while the stream waits only for room in the node's window. */
  get isWaiting(): boolean {
    return this.#isHeld && this.#canSend && !this.hasInFlight
  }

  /** Sends nothing until the next ack. */
  pause(): void {
    this.#paused = true
  }

  /** Notes that the next ack responds to a message behind all entries sent so far. */
  expectAll(): void {
    this.#expected = this.#lastSent
  }

  onAck(position: number, isComplete: boolean): void {
    const { members, base } = this.#term.group
    // Once a member has the base, it takes only appends.
    this.#limit = isComplete && members.includes(this.#target) ? base : Infinity
    const isLost = position < this.#expected
    if (isLost) {
      this.#lastSent = position
      this.#losses++
    }
    this.#inFlight = isLost ? [] : this.#inFlight.filter(end => end > position)
    this.#position = position
    this.#expected = -1
    this.#paused = false
  }

  /** Sends the next stable entries, and syncs the log if the next committed entries are not stable yet. */
  send(now: number): void {
    const { data, members } = this.#term
    const stable = Math.min(data.commit, members.stableIndex)
    this.#sendUpTo(now, Math.min(stable, this.#limit))
    // Sync last: every write to the disk may compact the log that the entries are taken from.
    if (this.#end >= stable && this.#end < data.commit && this.#canSend) this.#sync()
  }

  stop(): void {
    this.#stopped = true
  }

  /** The last entry that the receiver has or was sent. */
  get #end(): number {
    return Math.max(this.#lastSent, this.#position)
  }

  get #canSend(): boolean {
    return !this.#paused && this.#position >= this.#term.data.log.valuesCompactedIndex
  }

  #sendUpTo(now: number, to: number): void {
    const { id: dataId, log } = this.#term.data
    const { batchEntriesMax: entriesMax, batchBytesMax: bytesMax } = this.#state.options
    if (!this.#canSend || this.#readingLog) return
    const from = this.#end
    if (!this.#hasRoom(from, to)) return
    this.#isHeld = from < Math.min(to, this.#backlogEnd) && !this.#admit(now, from, to)
    if (from >= to || this.#isHeld) return
    if (from >= log.archivedIndex) {
      this.#sendEntries(now, from, log.slice(from + 1, entriesMax, bytesMax, to))
      return this.#sendUpTo(now, to)
    }
    this.#readingLog = true
    this.#out.readLog(
      { dataId, from: from + 1, to: Math.min(to, log.archivedIndex), entriesMax, bytesMax },
      entries => {
        if (this.#stopped) return
        this.#readingLog = false
        const { now } = this.#state
        if (this.#canSend && this.#end === from && entries[0]?.seq === from + 1) this.#sendEntries(now, from, entries)
        else this.#losses++
        this.send(now)
      }
    )
  }

  /**
   * Entries wait behind a chunk, which may take seconds. Full batches of small entries are therefore limited only by
   * their size, or the receiver would fall further behind with each chunk (rule S25).
   */
  #hasRoom(from: number, to: number): boolean {
    if (this.#inFlight.length < IN_FLIGHT_MAX) return true
    const { batchEntriesMax, batchBytesMax } = this.#state.options
    const bytes = this.#term.data.log.bytesBetween(this.#position, from)
    return to - from >= batchEntriesMax && bytes + batchBytesMax <= IN_FLIGHT_MAX * batchBytesMax
  }

  #admit(now: number, from: number, to: number): boolean {
    const { options, peers } = this.#state
    const losses = this.#losses
    return peers.admit(now, this.#target, {
      bytes: this.#term.data.log.sliceBytes(
        from + 1,
        Math.min(options.batchEntriesMax, to - from),
        options.batchBytesMax
      ),
      state: () => {
        if (this.#position > from) return 'acknowledged'
        return this.#stopped || this.#paused || this.#losses !== losses ? 'void' : 'pending'
      }
    })
  }

  #sync(): void {
    if (this.#syncing) return
    this.#syncing = true
    this.#term.sync(() => {
      this.#syncing = false
      if (!this.#stopped) this.send(this.#state.now)
    })
  }

  #sendEntries(now: number, from: number, entries: readonly Entry[]): void {
    const { group, ballot } = this.#term
    const bytes = totalBytes(entries)
    if (this.#inFlight.length === 0) this.#onStart(now)
    this.#lastSent = from + entries.length
    this.#inFlight.push(this.#lastSent)
    if (from < this.#sentUpTo) this.#state.peers.resent(totalBytes(entries.slice(0, this.#sentUpTo - from)))
    this.#sentUpTo = Math.max(this.#sentUpTo, this.#lastSent)
    this.#state.transfers.spend(now, Math.max(0, bytes - this.prepaidBytes))
    this.prepaidBytes = Math.max(0, this.prepaidBytes - bytes)
    this.#out.send(this.#target, { kind: 'catchUp', generation: group.generation, ballot, from, entries })
  }
}
