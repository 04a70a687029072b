/**
 * The node's end of one watch stream: two log positions per partition, the client's credit, and the next batch.
 *
 * The stream buffers nothing beyond that batch. If a change does not fit into the credit, its partition falls behind,
 * and the change is read from the log again when more credit arrives.
 *
 * Pure.
 */
import { FROM_NOW, SPAN_NUMBERS, SPANS_MAX, type Wake, type WatchBatch } from '../../../protocol/watch-messages.ts'
import { type EntryChanges, KeyFilter, VALUES_DROPPED } from './entry-changes.ts'

/** A batch takes no further entries once it has this many bytes. */
const BATCH_BYTES_MAX = 1024 * 1024

/** Values of `#scanned` for partitions that the stream does not carry. */
const UNSUBSCRIBED = -1
const VERIFYING = -2

const NO_ENTRIES = new Uint8Array(0)

export interface NodeStreamOptions {
  readonly id: number
  readonly prefix: Uint8Array
  /** The range of partitions that the stream can carry. */
  readonly firstPartition: number
  readonly partitionCount: number
  /** A partition that has passed this many entries without a watched change reports its position. */
  readonly progressEntries: number
  /** True for a worker's stream, which carries wakes instead of changes. */
  readonly hasWakes?: boolean
}

export class NodeStream {
  readonly #options: NodeStreamOptions
  readonly #filter: KeyFilter
  /** By partition: the log index up to which the stream has looked at entries. */
  readonly #scanned: Float64Array
  /** By partition: the position that the client has once it receives the next batch. Invariant: at most `#scanned`. */
  readonly #reported: Float64Array
  /** Partitions that may have committed entries beyond `#scanned`, in the order in which to read them. */
  readonly #behind = new Set<number>()
  #credit = 0
  #usedCredit = 0
  /** The entry that waits for credit. No other entry may use the credit first, or a large entry could starve. */
  #blocked: WatchBatch['blocked']
  #batchNumber = 0
  // The next batch
  #spans: number[] = []
  #entries: Uint8Array[] = []
  #bytes = 0
  #released: number[] = []
  /** By shard. */
  #wakes: Map<number, Wake> | undefined
  #isBlockUnreported = false
  #mustRespond = false
  #error: WatchBatch['error']

  constructor(options: NodeStreamOptions) {
    this.#options = options
    this.#filter = new KeyFilter(options.prefix)
    this.#scanned = new Float64Array(options.partitionCount).fill(UNSUBSCRIBED)
    this.#reported = new Float64Array(options.partitionCount)
  }

  get id(): number {
    return this.#options.id
  }

  /** The bytes of entries in the next batch. */
  get batchBytes(): number {
    return this.#bytes
  }

  /** True if the next batch has more than changes and positions, so that it should not be delayed. */
  get isUrgent(): boolean {
    return this.#mustRespond || this.#isBlockUnreported || this.#released.length > 0 || this.hasFailed || this.#isFull
  }

  get hasBatch(): boolean {
    return this.#spans.length > 0 || this.isUrgent
  }

  get hasFailed(): boolean {
    return this.#error !== undefined
  }

  get #isFull(): boolean {
    return this.#bytes >= BATCH_BYTES_MAX || this.#spans.length >= SPAN_NUMBERS * SPANS_MAX
  }

  /** The log index up to which a partition has been scanned. Negative if the stream does not carry the partition. */
  position(partition: number): number {
    return this.#scanned[partition - this.#options.firstPartition] ?? UNSUBSCRIBED
  }

  isBehind(partition: number): boolean {
    return this.#behind.size > 0 && this.#behind.has(partition)
  }

  grant(credit: number): void {
    this.#credit = Math.max(this.#credit, credit)
  }

  /** Records a subscription that awaits `activate` or `release`. Returns false if the stream cannot take it. */
  subscribe(partition: number, position: number): boolean {
    const index = partition - this.#options.firstPartition
    if (this.#scanned[index] !== UNSUBSCRIBED) return false
    this.#scanned[index] = VERIFYING
    this.#reported[index] = position
    return true
  }

  /** Starts to carry a partition. The node was verified as its leader after the subscription arrived. */
  activate(partition: number, commit: number): void {
    const index = partition - this.#options.firstPartition
    const position = this.#reported[index]!
    if (position > commit) {
      const message = `the cursor has position ${position} in partition ${partition}, whose log ends at ${commit}`
      this.#error ??= { code: 'STORE_INVALID_OPTIONS', message }
      return
    }
    this.#scanned[index] = position === FROM_NOW || this.#options.hasWakes === true ? commit : position
    if (this.#scanned[index] < commit) this.#behind.add(partition)
    else this.#report(partition)
  }

  /** Hands a partition back to the client. */
  release(partition: number): void {
    const index = partition - this.#options.firstPartition
    if (this.#scanned[index]! > this.#reported[index]!) this.#report(partition)
    this.#scanned[index] = UNSUBSCRIBED
    this.#behind.delete(partition)
    this.#released.push(partition)
    if (this.#blocked?.partition === partition) this.#unblock()
  }

  /** Adds a wake to the next batch. It replaces an earlier one for the same shard. */
  wake(wake: Wake): void {
    this.#wakes = (this.#wakes ?? new Map<number, Wake>()).set(wake.shard, wake)
    this.#mustRespond = true
  }

  /** Makes sure that a batch is sent, even an empty one. */
  respond(): void {
    this.#mustRespond = true
  }

  /** Responds with the position of every partition that has advanced. */
  heartbeat(): void {
    this.#mustRespond = true
    for (let index = 0; index < this.#scanned.length; index++)
      if (this.#scanned[index]! > this.#reported[index]!) this.#report(this.#options.firstPartition + index)
  }

  fallBehind(partition: number): void {
    this.#behind.add(partition)
  }

  /** Moves a partition that is behind past the entries up to `end`, none of which changes a key. */
  skip(partition: number, end: number): void {
    this.#scanned[partition - this.#options.firstPartition] = end
  }

  /** Returns the next partition to catch up, unless the stream can take no more entries now. */
  nextBehind(): number | undefined {
    if (this.#behind.size === 0 || this.#isFull || this.hasFailed) return undefined
    if (this.#blocked === undefined) return this.#behind.values().next().value
    return this.#usedCredit + this.#blocked.bytes <= this.#credit ? this.#blocked.partition : undefined
  }

  /**
   * Adds a partition's changes up to the log index `end` to the batch, as far as they fit.
   * @param commit the partition's commit index, which is at least `end`
   */
  scan(partition: number, entryAt: (seq: number) => EntryChanges, end: number, commit: number): void {
    const index = partition - this.#options.firstPartition
    let hasAdded = false
    for (let seq = this.#scanned[index]! + 1; seq <= end; seq++) {
      const packed = entryAt(seq).select(this.#filter)
      if (packed === VALUES_DROPPED) return this.failTooOld(partition)
      if (packed !== undefined) {
        if (!this.#hasRoom(partition, packed.length, hasAdded)) break
        this.#append(partition, seq, packed)
        hasAdded = true
      }
      this.#scanned[index] = seq
    }
    const wasBehind = this.#behind.size > 0 && this.#behind.delete(partition)
    const unreported = this.#scanned[index]! - this.#reported[index]!
    // Adding the partition again moves it to the end, so that a busy partition cannot starve the others.
    if (this.#scanned[index]! < commit) this.#behind.add(partition)
    else if (unreported > 0 && (wasBehind || unreported >= this.#options.progressEntries)) this.#report(partition)
  }

  /** Checks whether an entry fits. If it is the first of a scan and lacks credit, the stream blocks on it. */
  #hasRoom(partition: number, bytes: number, hasAdded: boolean): boolean {
    if (this.#isFull || this.hasFailed) return false
    if (this.#blocked !== undefined && this.#blocked.partition !== partition) return false
    if (this.#usedCredit + bytes <= this.#credit) {
      this.#unblock()
      return true
    }
    if (!hasAdded && this.#blocked === undefined) {
      this.#blocked = { partition, bytes }
      this.#isBlockUnreported = true
    }
    return false
  }

  #unblock(): void {
    this.#blocked = undefined
    this.#isBlockUnreported = false
  }

  #append(partition: number, seq: number, packed: Uint8Array): void {
    const index = partition - this.#options.firstPartition
    const spans = this.#spans
    const last = spans.length - SPAN_NUMBERS
    if (last >= 0 && spans[last] === partition && spans[last + 3]! > 0) {
      spans[last + 2] = seq
      spans[last + 3]! += packed.length
    } else spans.push(partition, this.#reported[index]!, seq, packed.length)
    this.#reported[index] = seq
    this.#entries.push(packed)
    this.#bytes += packed.length
    this.#usedCredit += packed.length
  }

  #report(partition: number): void {
    const index = partition - this.#options.firstPartition
    this.#spans.push(partition, this.#reported[index]!, this.#scanned[index]!, 0)
    this.#reported[index] = this.#scanned[index]!
  }

  failTooOld(partition: number): void {
    const message = `the log of partition ${partition} no longer has all changes after position ${this.position(partition)}`
    this.#error ??= { code: 'WATCH_TOO_OLD', message }
  }

  /** Takes the entries out of the next batch, because the connection is congested. Their partitions fall behind. */
  rewind(): void {
    const rewound = new Set<number>()
    const kept: number[] = []
    for (let at = 0; at < this.#spans.length; at += SPAN_NUMBERS) {
      const span = this.#spans.slice(at, at + SPAN_NUMBERS)
      const [partition, after, , bytes] = span as [number, number, number, number]
      if (rewound.has(partition)) continue
      if (bytes === 0) {
        kept.push(...span)
        continue
      }
      rewound.add(partition)
      if (this.position(partition) < 0) continue
      const index = partition - this.#options.firstPartition
      this.#scanned[index] = this.#reported[index] = after
      this.#behind.add(partition)
    }
    this.#spans = kept
    this.#usedCredit -= this.#bytes
    this.#entries = []
    this.#bytes = 0
    this.#unblock()
  }

  takeBatch(): WatchBatch {
    const entries = this.#entries
    const batch: WatchBatch = {
      kind: 'watchBatch',
      stream: this.#options.id,
      number: this.#batchNumber++,
      segments: this.#spans,
      entries: entries.length > 1 ? Buffer.concat(entries, this.#bytes) : (entries[0] ?? NO_ENTRIES),
      released: this.#released,
      ...(this.#wakes !== undefined && { wakes: [...this.#wakes.values()] })
    }
    const blocked = this.#isBlockUnreported ? this.#blocked : undefined
    this.#spans = []
    this.#entries = []
    this.#bytes = 0
    this.#released = []
    this.#wakes = undefined
    this.#isBlockUnreported = this.#mustRespond = false
    if (this.#error !== undefined) return { ...batch, error: this.#error }
    return blocked === undefined ? batch : { ...batch, blocked }
  }
}
