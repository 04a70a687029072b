/**
 * Moves committed changes from the partitions that this node leads into its watch streams, and sends their batches.
 *
 * A stream that is up to date gets each entry when it is committed. A stream that is behind reads the log, from memory
 * or from disk. An idle stream costs nothing here. The streams of workers are left to the dispatcher.
 *
 * Owns: the index from partitions to streams, the log reads in flight, and the timers that delay batches.
 */
import { type CancelTimer, type Clock, inMicrotask, type Remote } from '../../../../membership/environment/index.ts'
import type { ReplicaData } from '../../log/replica-data.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import { watchResponses } from '../../../protocol/watch-messages.ts'
import type { ResponseBudget } from '../calls/response-budget.ts'
import type { Dispatcher, StreamWorker } from './dispatcher.ts'
import { EntryChanges } from './entry-changes.ts'
import type { NodeStream } from './stream.ts'

export interface PublisherComponents {
  readonly clock: Clock
  readonly host: Pick<PartitionHost, 'replica' | 'readLog' | 'reads'>
  readonly budget: Pick<ResponseBudget, 'fits' | 'add'>
  readonly dispatcher: Dispatcher
  /** Called after a stream has sent the error that ends it. */
  readonly ended: (subscriber: Subscriber) => void
}

/** A stream and its connection. */
export class Subscriber {
  readonly stream: NodeStream
  readonly remote: Remote
  /** Undefined if the stream can carry any partition. */
  readonly onlyPartition: number | undefined
  /** Set before the stream is added, if it carries wakes instead of changes. */
  worker: StreamWorker | undefined
  isClosed = false
  isReadingLog = false
  /** Until this time, the stream's changes are collected and not sent. */
  pacedUntil = -Infinity
  /** The size of the batch that the connection had no room for, or 0. */
  congestedBytes = 0

  constructor(stream: NodeStream, remote: Remote, onlyPartition: number | undefined) {
    this.stream = stream
    this.remote = remote
    this.onlyPartition = onlyPartition
  }
}

/**
 * After sending batches to many streams at once, the node collects their next changes for `perStreamMs` per stream,
 * beyond the first `freeStreams`. A message costs far more than a change in it, so this keeps the fan-out from taking
 * the CPU that writes need. Collecting saves little while changes are rare, so the time per stream is at most
 * `perCommitMs` for each commit that those batches had.
 */
const PACING = Object.freeze({ freeStreams: 8, perStreamMs: 2, perCommitMs: 0.2, maxMs: 200 })
const CONGESTION_RETRY_MS = 20
/** Limits for reading logs from disk: concurrent reads per node, and the size of each. */
const LOG_READS = Object.freeze({ concurrentMax: 8, bytesMax: 256 * 1024, entriesMax: 10_000 })

/** A set of streams that share one timer. The first stream sets the delay. */
class DelayedStreams {
  readonly #clock: Clock
  readonly #serve: (subscriber: Subscriber) => void
  readonly #subscribers = new Set<Subscriber>()
  #cancel: CancelTimer | undefined

  constructor(clock: Clock, serve: (subscriber: Subscriber) => void) {
    this.#clock = clock
    this.#serve = serve
  }

  add(subscriber: Subscriber, delayMs: number): void {
    this.#subscribers.add(subscriber)
    this.#cancel ??= this.#clock.setTimer(delayMs, () => {
      this.#cancel = undefined
      for (const due of this.#subscribers) this.#serve(due)
      this.#subscribers.clear()
    })
  }

  delete(subscriber: Subscriber): void {
    if (!this.#subscribers.delete(subscriber) || this.#subscribers.size > 0) return
    this.#cancel?.()
    this.#cancel = undefined
  }
}

export class Publisher {
  readonly #components: PublisherComponents
  readonly #allPartitions = new Set<Subscriber>()
  readonly #byPartition = new Map<number, Set<Subscriber>>()
  readonly #workers = new Set<Subscriber>()
  /** The commit index that the streams were last told of, for each partition that a stream may carry. */
  readonly #commits = new Map<number, number>()
  /** Streams to serve in the next microtask. */
  readonly #ready = new Set<Subscriber>()
  /** Streams that collect changes after a large fan-out, and streams that have more to send than they could. */
  readonly #paced: DelayedStreams
  readonly #retrying: DelayedStreams
  #isFlushScheduled = false
  /** The number of commits that have added to a batch since batches were last sent. */
  #collected = 0
  #logReads = 0
  readonly #waitingForDisk = new Set<Subscriber>()
  #auditedAt = -Infinity

  constructor(components: PublisherComponents) {
    const serve = (subscriber: Subscriber): void => {
      this.serve(subscriber)
    }
    this.#components = components
    this.#paced = new DelayedStreams(components.clock, serve)
    this.#retrying = new DelayedStreams(components.clock, serve)
  }

  add(subscriber: Subscriber): void {
    const { onlyPartition } = subscriber
    if (subscriber.worker !== undefined) this.#workers.add(subscriber)
    else if (onlyPartition === undefined) this.#allPartitions.add(subscriber)
    else this.#byPartition.set(onlyPartition, (this.#byPartition.get(onlyPartition) ?? new Set()).add(subscriber))
  }

  remove(subscriber: Subscriber): void {
    const { onlyPartition, worker } = subscriber
    subscriber.isClosed = true
    for (const set of [
      this.#allPartitions,
      this.#workers,
      this.#ready,
      this.#paced,
      this.#retrying,
      this.#waitingForDisk
    ])
      set.delete(subscriber)
    if (worker !== undefined) this.#components.dispatcher.unsubscribe(worker)
    else if (onlyPartition !== undefined) {
      const subscribers = this.#byPartition.get(onlyPartition)!
      subscribers.delete(subscriber)
      if (subscribers.size === 0) this.#byPartition.delete(onlyPartition)
    }
    if (this.#allPartitions.size + this.#byPartition.size + this.#workers.size === 0) this.#commits.clear()
  }

  /**
   * Activates or releases the partitions that a stream has subscribed to, depending on whether this node leads them.
   */
  subscribe(subscriber: Subscriber, partitions: readonly number[]): void {
    const { stream, worker } = subscriber
    this.#components.host.reads.sharedVerifier.verify(partitions, (confirmed, failed) => {
      if (subscriber.isClosed) return
      for (const partition of confirmed) {
        const data = this.#leaderData(partition)
        if (data === undefined) stream.release(partition)
        else {
          stream.activate(partition, data.commit)
          if (!this.#commits.has(partition)) this.#commits.set(partition, data.commit)
          if (worker !== undefined && !stream.hasFailed) this.#components.dispatcher.subscribe(worker, partition)
        }
      }
      for (const partition of failed) stream.release(partition)
      stream.respond()
      this.serve(subscriber)
    })
  }

  /**
   * Verifies that this node still leads the watched partitions, unless it did so within `intervalMs`. Without this, a
   * leader that was replaced while cut off would keep its watchers waiting.
   */
  audit(intervalMs: number): void {
    const { clock, host } = this.#components
    const now = clock.now()
    if (now - this.#auditedAt < intervalMs) return
    this.#auditedAt = now
    for (const partition of this.#commits.keys()) if (!this.#isCarried(partition)) this.#commits.delete(partition)
    host.reads.verifier.verify([...this.#commits.keys()], (_confirmed, failed) => {
      for (const partition of failed) this.#release(partition)
    })
  }

  /** Must be called after every input to a replica, so that no commit and no loss of leadership is missed. */
  replicaChanged(partition: number): void {
    const known = this.#commits.size === 0 ? undefined : this.#commits.get(partition)
    if (known === undefined) return
    const data = this.#leaderData(partition)
    if (data === undefined) return this.#release(partition)
    this.#components.dispatcher.checkTerm(partition, known)
    if (data.commit === known) return
    this.#commits.set(partition, data.commit)
    const now = this.#components.clock.now()
    const cache: EntryChanges[] = []
    const entryAt = (seq: number): EntryChanges => (cache[data.commit - seq] ??= new EntryChanges(data.log.entry(seq)!))
    this.#components.dispatcher.committed(partition, known, data.commit, seq =>
      seq > data.log.archivedIndex ? entryAt(seq).changes : undefined
    )
    const collected = this.#collected + data.commit - known
    this.#forEachCarrier(partition, subscriber => {
      const { stream } = subscriber
      const { batchBytes } = stream
      if (stream.isBehind(partition)) return
      if (subscriber.congestedBytes > 0 || stream.position(partition) < data.log.archivedIndex)
        stream.fallBehind(partition)
      else stream.scan(partition, entryAt, data.commit, data.commit)
      if (stream.batchBytes > batchBytes) this.#collected = collected
      if (!stream.hasBatch && stream.nextBehind() === undefined) return
      if (now < subscriber.pacedUntil && !stream.isUrgent) this.#paced.add(subscriber, subscriber.pacedUntil - now)
      else this.serve(subscriber)
    })
  }

  /** Lets a stream catch up and send its batch, in the next microtask. */
  serve(subscriber: Subscriber): void {
    this.#ready.add(subscriber)
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    inMicrotask(() => {
      this.#flush()
    })
  }

  #leaderData(partition: number): ReplicaData | undefined {
    const replica = this.#components.host.replica(partition)
    return replica?.isLeading === true ? replica.data : undefined
  }

  #forEachCarrier(partition: number, visit: (subscriber: Subscriber) => void): void {
    for (const subscriber of this.#allPartitions) if (subscriber.stream.position(partition) >= 0) visit(subscriber)
    for (const subscriber of this.#byPartition.get(partition) ?? [])
      if (subscriber.stream.position(partition) >= 0) visit(subscriber)
  }

  #isCarried(partition: number): boolean {
    if (this.#byPartition.has(partition) || this.#components.dispatcher.follows(partition)) return true
    for (const { stream } of this.#allPartitions) if (stream.position(partition) >= 0) return true
    return false
  }

  #release(partition: number): void {
    this.#commits.delete(partition)
    const release = (subscriber: Subscriber): void => {
      subscriber.stream.release(partition)
      if (subscriber.worker !== undefined) this.#components.dispatcher.unsubscribe(subscriber.worker, partition)
      this.serve(subscriber)
    }
    this.#forEachCarrier(partition, release)
    for (const subscriber of this.#workers) if (subscriber.stream.position(partition) >= 0) release(subscriber)
  }

  #flush(): void {
    this.#isFlushScheduled = false
    const subscribers = [...this.#ready]
    this.#ready.clear()
    const fanOut = subscribers.filter(({ stream }) => stream.batchBytes > 0).length
    const perStreamMs = Math.min(PACING.perStreamMs, Math.max(1, this.#collected) * PACING.perCommitMs)
    const pauseMs = Math.min(PACING.maxMs, (fanOut - PACING.freeStreams) * perStreamMs)
    if (fanOut > 0) this.#collected = 0
    const pacedUntil = this.#components.clock.now() + pauseMs
    for (const subscriber of subscribers) {
      if (subscriber.isClosed) continue
      subscriber.pacedUntil = Math.max(subscriber.pacedUntil, pacedUntil)
      this.#catchUp(subscriber)
      this.#send(subscriber)
    }
  }

  #catchUp(subscriber: Subscriber): void {
    const { stream, remote } = subscriber
    if (subscriber.congestedBytes > 0 && !this.#components.budget.fits(remote, subscriber.congestedBytes)) return
    subscriber.congestedBytes = 0
    while (!subscriber.isReadingLog) {
      const partition = stream.nextBehind()
      if (partition === undefined) return
      const data = this.#leaderData(partition)
      const position = stream.position(partition)
      if (data === undefined) stream.release(partition)
      else if (data.log.hasCompactedChangesAfter(position)) stream.failTooOld(partition)
      else if (position < data.log.compactedIndex) stream.skip(partition, data.log.compactedIndex)
      else if (position < data.log.archivedIndex) return this.#readLog(subscriber, partition, data)
      else stream.scan(partition, seq => new EntryChanges(data.log.entry(seq)!), data.commit, data.commit)
    }
  }

  #readLog(subscriber: Subscriber, partition: number, data: ReplicaData): void {
    if (this.#logReads >= LOG_READS.concurrentMax) {
      this.#waitingForDisk.add(subscriber)
      return
    }
    const { stream } = subscriber
    const from = stream.position(partition) + 1
    const to = Math.min(data.log.archivedIndex, from + LOG_READS.entriesMax - 1)
    this.#logReads++
    subscriber.isReadingLog = true
    this.#components.host.readLog(
      partition,
      data.id,
      { from, to, bytesMax: LOG_READS.bytesMax, keysOnly: false },
      entries => {
        this.#logReads--
        subscriber.isReadingLog = false
        // Streams that have waited for the disk go first.
        for (const waiting of this.#waitingForDisk) this.serve(waiting)
        this.#waitingForDisk.clear()
        if (subscriber.isClosed) return
        // If the log has dropped the entries meanwhile, the next catch-up finds the position below the log's start.
        if (entries[0]?.seq === from && stream.position(partition) === from - 1 && data === this.#leaderData(partition))
          stream.scan(partition, seq => new EntryChanges(entries[seq - from]!), from + entries.length - 1, data.commit)
        this.serve(subscriber)
      }
    )
  }

  #send(subscriber: Subscriber): void {
    const { budget, ended } = this.#components
    const { stream, remote } = subscriber
    const bytes = stream.batchBytes
    if (bytes > 0 && budget.fits(remote, bytes)) budget.add(remote, bytes)
    else if (bytes > 0) {
      subscriber.congestedBytes = bytes
      stream.rewind()
    }
    if (stream.hasBatch) {
      const batch = stream.takeBatch()
      remote.reply(watchResponses.encode(batch), batch.stream)
    }
    if (stream.hasFailed) ended(subscriber)
    else if (subscriber.congestedBytes > 0) this.#retrying.add(subscriber, CONGESTION_RETRY_MS)
    else if (!subscriber.isReadingLog && !this.#waitingForDisk.has(subscriber) && stream.nextBehind() !== undefined)
      // The batch was full. A timer lets other work run before the next one.
      this.#retrying.add(subscriber, 0)
  }
}
