/**
 * A change feed: merges the streams of one watch into a queue that has each committed change once, in log order within
 * each partition. Watchers, the HTTP change stream and lock waiters all read from a feed.
 *
 * The guarantee rests on one rule: a span is accepted only if it starts exactly where the previous span of its
 * partition ended. Which node sent it does not matter, because all replicas have the same committed log.
 *
 * Memory is bounded by credit. Streams get more as the consumer takes changes, and none while a full window is queued.
 * An entry that exceeds half of its stream's window needs a separate grant, which is called a loan.
 *
 * Owns: the subscriptions, the queue and the loans.
 */
import { asBuffer, Fifo } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { areEntriesValid, ChangeReader, type CommittedChange } from '../../protocol/packed-changes.ts'
import { FROM_NOW, SPAN_NUMBERS, type Wake, type WatchBatch } from '../../protocol/watch-messages.ts'
import { type CursorMark, type WatchPlace, WatchProgress, type WatchScope } from './cursor.ts'
import type { WatchLinks } from '../calls/links.ts'
import type { ReserveMemory } from './source.ts'
import type { ClientStream } from './stream.ts'
import { Subscriptions, type SubscriptionsOwner } from './subscriptions.ts'

export interface FeedOptions {
  readonly scope: WatchScope
  readonly heartbeatMs: number
  /** The bytes of changes that may be in flight or queued. With 0, the feed only learns positions. */
  readonly windowBytes: number
  /** Called before a loan is granted. */
  readonly reserve?: ReserveMemory | undefined
  /** Called when a change or an error has arrived, or a position has advanced. */
  readonly wake: () => void
  /** Receives the wakes of a worker, if the scope asks for them. */
  readonly worker?: WakeListener | undefined
}

export interface WakeListener {
  received(stream: ClientStream, wakes: readonly Wake[]): void
  /** The nodes that have sent the wakes of these partitions have forgotten them. */
  unsubscribed(partitions: readonly number[]): void
}

interface Span {
  readonly index: number
  readonly reader: ChangeReader
  readonly stream: ClientStream
  readonly bytes: number
  readonly loan: Loan | undefined
  /** Rises if later spans of the partition have no changes. */
  upTo: number
}

/** The credit for one large entry. It lasts until the entry is consumed, or can no longer arrive. */
interface Loan {
  readonly partition: number
  readonly bytes: number
  /** The total credit with which the entry fits. */
  readonly credit: number
  state: 'waiting' | 'active' | 'ended'
  release?: () => void
}

export class ChangeFeed implements SubscriptionsOwner {
  readonly #links: WatchLinks
  readonly #options: FeedOptions
  readonly #subscriptions: Subscriptions
  /** The index of a partition in the scope. */
  readonly #indexOf: (partition: number) => number
  /** By index in the scope: the position up to which spans have arrived, or FROM_NOW before the first. */
  readonly #received: Float64Array
  readonly #progress: WatchProgress
  /** Partitions that no node has confirmed yet. */
  readonly #unconfirmed: Set<number>
  readonly #queue = new Fifo<Span>()
  /** By index: the last queued span. */
  readonly #lastQueued = new Map<number, Span>()
  #queuedBytes = 0
  /** The change that `peek` has returned and `consume` has not taken yet. */
  #head: CommittedChange | undefined
  /** Loans whose entry has not arrived yet. A stream has at most one, since it stalls until then. */
  readonly #loans = new Map<ClientStream, Loan>()
  #loanedBytes = 0
  #hasStalled = false
  #failure: unknown
  #closed = false
  #onConfirmation: (() => void) | undefined

  /** @param place where to resume. The default is the current position of each partition. */
  constructor(links: WatchLinks, options: FeedOptions, place?: WatchPlace) {
    const { partitions } = options.scope
    const start = place ?? { positions: new Float64Array(partitions.length).fill(FROM_NOW), skips: new Map() }
    this.#links = links
    this.#options = options
    const first = partitions[0]!
    const isContiguous = partitions.at(-1)! - first === partitions.length - 1
    this.#indexOf = isContiguous ? partition => partition - first : partition => partitions.indexOf(partition)
    this.#received = Float64Array.from(start.positions)
    this.#progress = new WatchProgress(options.scope, start)
    this.#unconfirmed = new Set(partitions)
    this.#subscriptions = new Subscriptions(links, this, options)
  }

  start(): void {
    this.#subscriptions.start()
  }

  /** By index in the scope: the position up to which all changes have been consumed. */
  get positions(): Float64Array {
    return this.#progress.positions
  }

  get streams(): Iterable<ClientStream> {
    return this.#subscriptions.streams
  }

  /** True if `peek` has a change or an error. */
  get hasNext(): boolean {
    return this.#queue.peek() !== undefined || this.#failure !== undefined
  }

  /** The error that has ended the feed. `peek` throws it after the queued changes. */
  get failure(): unknown {
    return this.#failure
  }

  /**
   * Resolves once the leader of every partition has accepted its subscription. Only one call may be pending.
   * @param orStalled also resolve once a stream has run out of credit, since the rest then depends on the consumer
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED or PARTITION_UNAVAILABLE after `deadlineMs`, or the feed's failure
   */
  async confirmed(deadlineMs: number, orStalled = false): Promise<void> {
    const isDone = (): boolean => this.#unconfirmed.size === 0 || (orStalled && this.#hasStalled)
    if (!isDone() && !this.#closed) {
      await new Promise<void>(resolve => {
        const cancel = deadlineMs === Infinity ? undefined : this.#links.components.clock.setTimer(deadlineMs, resolve)
        this.#onConfirmation = () => {
          if (!isDone() && !this.#closed) return
          cancel?.()
          resolve()
        }
      })
      this.#onConfirmation = undefined
    }
    if (!isDone()) throw this.#failure ?? this.#deadlineError()
  }

  #deadlineError(): StoreError {
    const error = this.#links.deadlineError([...this.#unconfirmed])
    const problem = this.#subscriptions.lastProblem
    if (problem !== undefined) error.message += `; the last watch stream that failed was to ${problem}`
    return error
  }

  /**
   * Returns the next change without consuming it, or undefined if none has arrived.
   * @throws the feed's failure, once the queue is empty
   */
  peek(): CommittedChange | undefined {
    while (this.#head === undefined) {
      const span = this.#queue.peek()
      if (span === undefined) {
        if (this.#failure !== undefined) throw this.#failure
        return undefined
      }
      const change = span.reader.next()
      // A cursor can point into the middle of an entry.
      const isNew = span.reader.readOfEntry > this.#progress.skipOf(span.index)
      if (isNew && this.#isInScope(change.key)) this.#head = change
      else if (isNew || span.reader.isEntryComplete) this.#advance(span, change.seq)
    }
    return this.#head
  }

  #isInScope(key: Uint8Array): boolean {
    const { prefix, streamPrefix } = this.#options.scope
    return streamPrefix === undefined || Buffer.compare(key.subarray(0, prefix.length), prefix) === 0
  }

  /** Consumes the change that `peek` has returned. */
  consume(): void {
    const { seq } = this.#head!
    this.#head = undefined
    this.#advance(this.#queue.peek()!, seq)
  }

  #advance(span: Span, seq: number): void {
    const { index, reader } = span
    if (!reader.isEntryComplete) return this.#progress.advance(index, seq - 1, reader.readOfEntry)
    this.#progress.advance(index, reader.done ? span.upTo : seq)
    if (reader.done) this.#dequeue(span)
  }

  #dequeue(span: Span): void {
    const hadRoom = this.hasRoom()
    this.#queue.shift()
    if (this.#lastQueued.get(span.index) === span) this.#lastQueued.delete(span.index)
    this.#queuedBytes -= span.bytes
    span.stream.consumedBytes += span.bytes
    if (span.loan !== undefined) this.#endLoan(span.loan)
    if (!this.hasRoom()) return
    for (const stream of hadRoom ? [span.stream] : this.#subscriptions.streams) stream.refill()
  }

  /** Marks the place after the last consumed change. */
  mark(): CursorMark {
    return this.#progress.mark()
  }

  /** Asks the nodes to report their positions now, not with the next heartbeat. */
  requestPositions(): void {
    for (const stream of this.#subscriptions.streams) stream.sendHeartbeat()
  }

  /** Ends the subscriptions. Queued changes can still be consumed, and then `peek` throws `failure` if there is one. */
  close(failure?: unknown): void {
    if (this.#closed) return
    this.#closed = true
    this.#failure = failure
    this.#subscriptions.close()
    for (const loan of this.#loans.values()) this.#endLoan(loan)
    this.#loans.clear()
    this.#onConfirmation?.()
    this.#options.wake()
  }

  /** Closes the feed and drops the queued changes. */
  discard(failure?: unknown): void {
    this.close(failure)
    this.#head = undefined
    this.#lastQueued.clear()
    for (let span = this.#queue.shift(); span !== undefined; span = this.#queue.shift())
      if (span.loan !== undefined) this.#endLoan(span.loan)
  }

  // Called by the subscriptions

  positionOf(partition: number): number {
    return this.#received[this.#indexOf(partition)]!
  }

  hasRoom(): boolean {
    return this.#queuedBytes < this.#options.windowBytes
  }

  failed(error: StoreError): void {
    this.close(error)
  }

  unsubscribed(stream: ClientStream, partitions: readonly number[]): void {
    this.#options.worker?.unsubscribed(partitions)
    const loan = this.#loans.get(stream)
    if (loan === undefined || !partitions.includes(loan.partition)) return
    this.#loans.delete(stream)
    this.#endLoan(loan)
  }

  received(stream: ClientStream, batch: WatchBatch): boolean {
    const isValid = this.#acceptSpans(stream, batch)
    if (isValid && batch.error !== undefined) this.close(new StoreError(batch.error.code, batch.error.message))
    else if (isValid && batch.blocked !== undefined) this.#onBlocked(stream, batch)
    this.#onConfirmation?.()
    if (isValid && batch.wakes !== undefined) this.#options.worker?.received(stream, batch.wakes)
    if (batch.segments.length > 0 || batch.wakes !== undefined) this.#options.wake()
    return isValid
  }

  #acceptSpans(stream: ClientStream, { segments: spans, entries }: WatchBatch): boolean {
    if (spans.length % SPAN_NUMBERS !== 0) return false
    const bytes = asBuffer(entries)
    let start = 0
    for (let at = 0; at < spans.length; at += SPAN_NUMBERS) {
      const partition = spans[at]!
      const after = spans[at + 1]!
      const upTo = spans[at + 2]!
      const end = start + spans[at + 3]!
      if (!stream.partitions.has(partition) || after !== this.positionOf(partition)) return false
      if (upTo < 0 || end > bytes.length || (after === FROM_NOW && end > start)) return false
      if (!areEntriesValid(bytes, start, end, after, upTo)) return false
      const index = this.#indexOf(partition)
      this.#received[index] = upTo
      this.#unconfirmed.delete(partition)
      this.#subscriptions.accepted(partition)
      this.#links.components.observe(partition, upTo)
      if (end > start) {
        const loan = this.#loans.get(stream)?.partition === partition ? this.#loans.get(stream) : undefined
        if (loan !== undefined) this.#loans.delete(stream)
        const span = { index, reader: new ChangeReader(bytes, start, end), stream, bytes: end - start, loan, upTo }
        this.#queue.push(span)
        this.#lastQueued.set(index, span)
        this.#queuedBytes += span.bytes
      } else if (upTo > after) {
        // The cursor must not pass changes that are still queued.
        const last = this.#lastQueued.get(index)
        if (last === undefined) this.#progress.advance(index, upTo)
        else last.upTo = upTo
      }
      start = end
    }
    return start === bytes.length
  }

  #onBlocked(stream: ClientStream, { blocked, released }: WatchBatch): void {
    const { partition, bytes } = blocked!
    this.#hasStalled = true
    // A smaller entry fits after the next refill.
    if (bytes <= stream.windowBytes / 2 || this.#options.windowBytes === 0 || released.includes(partition)) return
    const previous = this.#loans.get(stream)
    if (previous !== undefined) this.#endLoan(previous)
    this.#loans.set(stream, { partition, bytes, credit: stream.receivedBytes + bytes, state: 'waiting' })
    this.#grantLoans()
  }

  /** Grants loans in order, up to one window in total, or a single larger one. */
  #grantLoans(): void {
    const { windowBytes, reserve } = this.#options
    for (const [stream, loan] of this.#loans) {
      if (loan.state !== 'waiting') continue
      if (this.#closed || (this.#loanedBytes > 0 && this.#loanedBytes + loan.bytes > windowBytes)) return
      loan.state = 'active'
      this.#loanedBytes += loan.bytes
      if (reserve === undefined) {
        stream.grant(loan.credit)
        continue
      }
      reserve(loan.bytes).then(
        release => {
          if (loan.state === 'ended') return release()
          loan.release = release
          stream.grant(loan.credit)
        },
        (error: unknown) => {
          this.close(error)
        }
      )
    }
  }

  #endLoan(loan: Loan): void {
    if (loan.state === 'active') this.#loanedBytes -= loan.bytes
    loan.state = 'ended'
    loan.release?.()
    this.#grantLoans()
  }
}
