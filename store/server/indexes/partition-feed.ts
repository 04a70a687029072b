/**
 * One partition of one index: its position, and the next update that brings it closer to the replica's commit index.
 *
 *     unchecked ──valid position──────────────▶ resuming ──▶ current
 *         │  ▲                                     ▲
 *         │  └─ other data, or a gap in the log    │
 *         └──invalid position, drop──▶ building ───┘
 *
 * A failure is recorded beside the state, and ends with the next update that succeeds.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { conditionOf } from '../admin/own-status.ts'
import { isComplete } from '../../health/replica-summary.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import type { StorageEngine } from '../storage/engine.ts'
import { type Backlog, bytesOf, type Change, ChangeReader, type Room } from './change-reader.ts'
import { ballotAt, INVALID, judge, type Position } from './position.ts'

export interface FeedSource {
  readonly host: Pick<PartitionHost, 'replica' | 'self'>
  readonly reader: StorageEngine['reader']
  readonly prefix: IndexPrefix
  readonly fingerprint: string
}

/** An update, and the state of the partition once the store has it. */
export interface Step {
  readonly feed: PartitionFeed
  readonly changes: readonly Change[]
  readonly position: Position
  readonly backlog: Backlog | undefined
  /** The commit index at the time when the step was read. */
  readonly commit: { readonly seq: number; readonly at: number }
}

export interface PartitionFailure {
  readonly message: string
  /** The key that fails even on its own. */
  readonly key: Uint8Array | undefined
  /** The log index up to which that key was read. */
  readonly seen: number
}

/** A position without changes is stored after this many entries or bytes, so that a restart finds it in the log. */
const QUIET = Object.freeze({ entries: 256, bytes: 256 * 1024 })

const NO_VALUES: { readonly changes: readonly Change[]; readonly newest: number } = Object.freeze({
  changes: [],
  newest: 0
})

const hex = (key: Uint8Array): string => asBuffer(key).toString('hex')

/** Returns the data of a replica, unless a forced recovery or damage has made it worthless. */
export function usableData(host: FeedSource['host'], partition: number): ReplicaData | undefined {
  const state = host.replica(partition)?.state
  return state?.view === undefined || state.superseded || state.isDamaged ? undefined : state.data
}

export class PartitionFeed {
  readonly partition: number
  failure: PartitionFailure | undefined
  /** The number of its keys that the store has left out. */
  rejected = 0
  /** No change that the partition has yet to read is older than this. */
  behindSince: number | undefined
  /** True from a gap in the log until the partition is current again. The next build may end the same way. */
  isOutrun = false
  readonly #source: FeedSource
  /** What the store has. Its `seq` may be ahead of the stored one by entries without changes. */
  #position: Position
  /** `unknown` if the store has no position, but may have rows. */
  #rows: 'stored' | 'unknown' | 'none'
  #storedSeq: number
  /**
   * No row is from after this log index. It is ahead of the position during a call of `apply`, and after one that has
   * thrown. It is unknown after a restart, because rows can become durable without their position.
   */
  #seen = Infinity
  /** Defined once the position is known to belong to this reader's data. */
  #checked: { readonly reader: ChangeReader; readonly forced: number } | undefined
  /** The rest of a backlog that did not fit one step. */
  #backlog: Backlog | undefined
  #hasCaughtUp = false
  /** The commit index at an earlier time. That time becomes `behindSince` once the partition has reached the index. */
  #mark: Step['commit'] | undefined

  constructor(partition: number, stored: Position | undefined, source: FeedSource) {
    this.partition = partition
    this.#source = source
    this.#position = stored ?? INVALID
    this.#rows = stored === undefined ? 'unknown' : 'stored'
    this.#storedSeq = this.#position.seq
  }

  get state(): 'unchecked' | 'building' | 'resuming' | 'current' {
    if (this.#reader === undefined) return 'unchecked'
    return this.#position.next !== null ? 'building' : this.#hasCaughtUp ? 'current' : 'resuming'
  }

  get position(): Position {
    return this.#position
  }

  /** The number of committed entries that a checked partition has yet to read. */
  get lag(): number {
    return (this.#reader?.data.commit ?? this.#position.seq) - this.#position.seq
  }

  get isIdle(): boolean {
    return this.state === 'current' && this.lag === 0 && this.failure === undefined
  }

  /** True if the key that the partition has failed on has just been overwritten or deleted. */
  get mayBeCured(): boolean {
    const { key, seen = 0 } = this.failure ?? {}
    return key !== undefined && (this.#reader?.data.unappliedChange(key)?.seq ?? 0) > seen
  }

  /** True if dropping the partition would delete something that the store has reported or was given. */
  get isStored(): boolean {
    return this.#rows === 'stored'
  }

  /** True if the position can be judged only once the replica has caught up. */
  get isUndecided(): boolean {
    const data = usableData(this.#source.host, this.partition)
    return data === undefined || (this.state === 'unchecked' && this.#judge(data) === 'undecided')
  }

  /** True if the store has every key of the partition, although perhaps with an old value. */
  get isBuilt(): boolean {
    return this.#position.next === null && this.#reader !== undefined
  }

  /** True if the store has every key of the partition, at this log index or later. */
  reaches(floor: number): boolean {
    return this.#position.seq >= floor && this.failure === undefined && this.isBuilt
  }

  /** Rule I3: true if the rows are the state of the partition at one log index, which is this one or a later one. */
  answers(floor: number): boolean {
    return this.reaches(floor) && this.#newestRow() <= this.#position.seq
  }

  /** The partition must be checked. A replica that has caught up knows of every entry that an earlier run has read. */
  #newestRow(): number {
    if (this.#seen === Infinity && this.#isReplicaComplete) this.#seen = this.#checked!.reader.data.commit
    return this.#seen
  }

  get #isReplicaComplete(): boolean {
    return isComplete(conditionOf(this.#source.host.replica(this.partition)!))
  }

  get #reader(): ChangeReader | undefined {
    const checked = this.#checked
    const isSame = checked?.reader.data === usableData(this.#source.host, this.partition)
    return isSame && checked?.forced === this.#forced ? checked.reader : undefined
  }

  get #forced(): number {
    return this.#source.host.replica(this.partition)?.group?.forced ?? 0
  }

  #sourceOf(data: ReplicaData): string {
    const { fingerprint, host } = this.#source
    return `${fingerprint} ${host.self} ${data.id} ${this.#forced}`
  }

  #judge(data: ReplicaData): ReturnType<typeof judge> {
    return judge(this.#position, this.#sourceOf(data), data, this.#isReplicaComplete)
  }

  /**
   * Decides what the partition needs next. After `build` and `update`, call `read`.
   * - `wait`: nothing, until the replica changes.
   * - `drop`: the store must drop the partition. Call `dropping` before that, and `dropped` after it.
   * - `build`: a build has just begun.
   */
  next(): 'wait' | 'drop' | 'build' | 'update' {
    const { host, reader, prefix } = this.#source
    if (this.#reader !== undefined) return 'update'
    if (host.replica(this.partition)?.data === undefined) return 'drop'
    const data = usableData(host, this.partition)
    if (data === undefined) return 'wait'
    const isNew = this.#rows === 'none'
    if (isNew) {
      const { commit: seq } = data
      this.#position = {
        source: this.#sourceOf(data),
        seq,
        seen: seq,
        ballot: ballotAt(data, seq),
        next: hex(prefix.range.from)
      }
      this.#rows = 'stored'
      this.#seen = seq
    }
    const verdict = this.#judge(data)
    if (verdict !== 'valid') return verdict === 'invalid' ? 'drop' : 'wait'
    this.#checked = { reader: new ChangeReader(reader, this.partition, data, prefix), forced: this.#forced }
    this.#backlog = this.#mark = undefined
    this.#hasCaughtUp = false
    return isNew ? 'build' : 'update'
  }

  /** From now on the rows may be incomplete, even if the drop fails. */
  dropping(): void {
    this.#checked = undefined
    this.#position = INVALID
  }

  dropped(): void {
    this.#rows = 'none'
    this.failure = undefined
    this.rejected = 0
  }

  /**
   * Reads the next changes of the log, or else of the build. Returns undefined if the replica cannot be read now, or if
   * the partition must be built again.
   */
  async read(now: number, room: Room): Promise<Step | undefined> {
    const reader = this.#reader
    if (reader === undefined) return undefined
    const isReadable = (): boolean => this.#reader === reader && reader.data.readable
    try {
      return await this.#read(reader, isReadable, now, room)
    } catch (error) {
      // The data was deleted during the read.
      if (this.#reader !== reader) return undefined
      throw error
    }
  }

  async #read(reader: ChangeReader, isReadable: () => boolean, now: number, room: Room): Promise<Step | undefined> {
    const { data } = reader
    const { commit } = data
    if (!isReadable()) return undefined
    const backlog = this.#backlog ?? (await reader.changedKeys(this.#position.seq, room.changes))
    if (!isReadable()) return undefined
    if (backlog === undefined) {
      this.isOutrun = true
      return void this.dropping()
    }

    const keys = backlog.keys.slice(0, room.changes)
    let { changes, newest } = keys.length === 0 ? NO_VALUES : await reader.values(keys, room.bytes)
    const rest =
      changes.length < backlog.keys.length ? { ...backlog, keys: backlog.keys.slice(changes.length) } : undefined
    let { next } = this.#position
    const left = { changes: room.changes - changes.length, bytes: room.bytes - bytesOf(changes) }
    if (next !== null && rest === undefined && left.changes > 0 && left.bytes > 0) {
      if (!isReadable()) return undefined
      const page = await reader.page(Buffer.from(next, 'hex'), left)
      newest = data.commit
      const paged = new Set(changes.length === 0 ? [] : page.changes.map(([key]) => keyText(key)))
      changes = [...changes.filter(([key]) => !paged.has(keyText(key))), ...page.changes]
      next = page.next && hex(page.next)
    }
    // A delta that is being installed may be on disk in part.
    if (!isReadable()) return undefined
    const seq = rest === undefined ? backlog.seq : this.#position.seq
    const seen = Math.min(Math.max(seq, newest, this.#newestRow()), data.commit)
    const position = { ...this.#position, seq, seen, ballot: ballotAt(data, seen), next }
    return { feed: this, changes, position, backlog: rest, commit: { seq: commit, at: now } }
  }

  /** True if the store need not be told of a step. */
  isQuiet({ changes, position: { seq } }: Step): boolean {
    if (changes.length > 0 || this.#position.next !== null || this.failure !== undefined) return false
    const { log } = this.#checked!.reader.data
    return seq - this.#storedSeq < QUIET.entries && log.bytesBetween(this.#storedSeq, seq) < QUIET.bytes
  }

  /** From now on the store may have some of the step's rows, even if the call fails. */
  applying({ changes, position }: Step): void {
    if (changes.length > 0) this.#seen = Math.max(this.#seen, position.seen)
  }

  /** Records that the store has applied a step, or that the step is quiet. */
  advance({ position, backlog, commit }: Step, isStored: boolean): void {
    this.#position = position
    this.#backlog = backlog
    this.failure = undefined
    if (isStored) this.#storedSeq = position.seq
    const reached = [commit, this.#mark].find(mark => mark !== undefined && position.seq >= mark.seq)
    if (reached !== undefined || this.#mark === undefined) this.#mark = reached === commit ? undefined : commit
    if (reached === undefined) return
    this.#hasCaughtUp = position.next === null
    if (this.#hasCaughtUp) this.isOutrun = false
    this.behindSince = this.lag > 0 ? reached.at : undefined
  }
}
