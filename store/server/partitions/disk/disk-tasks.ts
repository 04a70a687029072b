/**
 * Runs the disk effects of a node's replicas other than writes: reads, and trimming the expiry index.
 *
 * Small key reads are served from memory if possible. Otherwise they run synchronously on the event loop while they are
 * fast (read-cost.ts), for a limited time per turn. A turn's other reads start together on the thread pool, where small
 * reads share database requests (key-reader.ts). A disk error stops the node, as a failed write does. The exception is
 * a damaged item in a full transfer, which no client needs.
 *
 * Owns the tasks in flight.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import type { Entry } from '../../log/entries.ts'
import type { TransferChunk, Effect, EntriesSpec, Ticket } from '../../replication/protocol/effects.ts'
import type { StoredValues } from '../../log/item-block.ts'
import type { ReplicaInput } from '../../replication/state/inputs.ts'
import { damageIn } from '../../storage/base/checksum.ts'
import type { Deleter } from '../../storage/database/deleter.ts'
import type { StoreReader } from '../../storage/reads/reader.ts'
import { isLongRead, KEYS_PER_REQUEST_MAX, type KeyReadRequest, requestsOf } from '../../storage/reads/key-reader.ts'
import { ReadCost } from '../../storage/reads/read-cost.ts'
import { isTransient, retryTransient } from '../../storage/base/disk-errors.ts'

type DiskEffect = Effect & {
  kind: 'readKeys' | 'readChunk' | 'readLog' | 'readPage' | 'readExpiryIndex' | 'trimExpiryIndex'
}

export interface DiskTasksCallbacks {
  /** Delivers the result of a read to a partition's replica. */
  found(partition: number, input: ReplicaInput): void
  failed(cause: unknown): void
  /** Called when a page's read resumes on the event loop. */
  working?(partition: number): void
  /** True if the client of a read has given up. */
  isCancelled(ticket: Ticket): boolean
}

interface KeyRead extends KeyReadRequest {
  readonly token: number
  readonly ticket: Ticket | undefined
}

/** Maximum milliseconds per turn for reads on the event loop. */
const SYNC_READ_MS_MAX = 2

export class DiskTasks {
  readonly #reader: StoreReader
  readonly #deleter: Deleter
  readonly #callbacks: DiskTasksCallbacks
  readonly #clock: Clock
  readonly #cost = new ReadCost()
  /** When each task began, oldest first. */
  readonly #inFlight = new Map<Promise<void>, number>()
  #keyReads: KeyRead[] = []
  #stopped = false

  constructor(
    { reader, deleter }: { readonly reader: StoreReader; readonly deleter: Deleter },
    clock: Clock,
    callbacks: DiskTasksCallbacks
  ) {
    this.#reader = reader
    this.#deleter = deleter
    this.#clock = clock
    this.#callbacks = callbacks
  }

  /** When the oldest task in flight began, or Infinity. */
  get busySince(): number {
    return this.#inFlight.values().next().value ?? Infinity
  }

  perform(partition: number, effect: DiskEffect): void {
    if (effect.kind !== 'readKeys') return this.run(() => this.#work(partition, effect))
    const { token, ticket, dataId, keys, bytesMax, skipsValues } = effect
    this.#keyReads.push({ partition, token, ticket, dataId, keys, bytesMax, skipsValues })
  }

  /** Reads log entries for a caller other than the replica. */
  readLog(partition: number, dataId: number, spec: EntriesSpec, done: (entries: readonly Entry[]) => void): void {
    this.run(async () => {
      done(await this.#reader.entries(partition, dataId, spec))
    })
  }

  /** Starts the key reads queued in this turn. Synchronous reads are delivered before this returns. */
  flush(): void {
    if (this.#keyReads.length === 0) return
    const queued = this.#keyReads
    this.#keyReads = []
    const wanted = queued.filter(fetch => !this.#readFromMemory(fetch))
    if (wanted.length === 0) return
    const reads = this.#reader.readsSynchronously ? this.#readSync(wanted) : wanted
    for (const request of requestsOf(reads.filter(fetch => !isLongRead(fetch))))
      this.run(() => this.#readOnThread(request))
    for (const fetch of reads) if (isLongRead(fetch)) this.run(() => this.#readLarge(fetch))
  }

  /** Returns false if the read needs the disk. It is not timed, because it says nothing about the disk. */
  #readFromMemory(fetch: KeyRead): boolean {
    if (fetch.keys.length > KEYS_PER_REQUEST_MAX) return false
    const values = this.#reader.fetchFromMemory(fetch)
    if (values !== undefined) this.#deliver(fetch, values)
    return values !== undefined
  }

  /** Runs small reads on the event loop while they are fast. Returns the reads that are left for the thread pool. */
  #readSync(reads: readonly KeyRead[]): KeyRead[] {
    const left: KeyRead[] = []
    const found: (readonly [KeyRead, StoredValues])[] = []
    let now = this.#clock.now()
    const endsAt = now + SYNC_READ_MS_MAX
    for (const fetch of reads) {
      const { length } = fetch.keys
      if (length > KEYS_PER_REQUEST_MAX || now >= endsAt || !this.#cost.isFast(now)) {
        left.push(fetch)
        continue
      }
      try {
        found.push([fetch, this.#reader.fetchSync(fetch)])
      } catch (error) {
        if (isTransient(error)) {
          left.push(fetch)
          continue
        }
        this.#callbacks.failed(error)
        return []
      }
      const before = now
      now = this.#clock.now()
      this.#cost.record(now, (now - before) / length)
    }
    for (const [fetch, values] of found) this.#deliver(fetch, values)
    return left
  }

  #cancellable({ partition, dataId, keys, bytesMax = Infinity, skipsValues, ticket }: KeyRead): KeyReadRequest {
    return {
      partition,
      dataId,
      keys,
      bytesMax,
      skipsValues,
      isCancelled: () => ticket !== undefined && this.#callbacks.isCancelled(ticket)
    }
  }

  #deliver({ partition, token }: KeyRead, values: StoredValues): void {
    this.#callbacks.found(partition, { kind: 'keysRead', token, values })
  }

  async #readOnThread(reads: readonly KeyRead[]): Promise<void> {
    const found = await this.#reader.fetch(reads.map(read => this.#cancellable(read)))
    found.forEach((values, index) => {
      this.#deliver(reads[index]!, values)
    })
    const rest = reads.slice(found.length)
    if (rest.length > 0 && !this.#stopped) this.run(() => this.#readOnThread(rest))
  }

  async #readLarge(fetch: KeyRead): Promise<void> {
    this.#deliver(fetch, await this.#reader.fetchFirst(this.#cancellable(fetch)))
  }

  /** Returns undefined if an item is damaged. Damaged dedup records are thrown, because scrubbing cannot repair a log. */
  async #readChunk(partition: number, effect: DiskEffect & { kind: 'readChunk' }): Promise<TransferChunk | undefined> {
    try {
      return await this.#reader.chunk(partition, effect.dataId, effect)
    } catch (error) {
      damageIn(error)
      if (effect.retries === undefined) return undefined
      if ((await this.#readChunk(partition, { ...effect, retries: undefined })) === undefined) return undefined
      throw error
    }
  }

  async #work(partition: number, effect: Exclude<DiskEffect, { kind: 'readKeys' }>): Promise<void> {
    const { dataId } = effect
    switch (effect.kind) {
      case 'readChunk':
        this.#callbacks.found(partition, {
          kind: 'chunkRead',
          token: effect.token,
          chunk: await this.#readChunk(partition, effect)
        })
        return
      case 'readLog': {
        const { token } = effect
        this.#callbacks.found(partition, {
          kind: 'logRead',
          token,
          entries: await this.#reader.entries(partition, dataId, effect)
        })
        return
      }
      case 'readPage': {
        const { token, range, changes, overdueTime } = effect
        const dataIds: number[] = []
        dataIds[partition] = dataId
        const overdueTimes = new Map(overdueTime === undefined ? [] : [[partition, overdueTime]])
        const skips = new Map([[partition, effect.skips]])
        const unapplied = [{ partition, changes }]
        const onStep = (): void => this.#callbacks.working?.(partition)
        const source = {
          partitions: [partition],
          dataIds,
          unapplied,
          overdueTimes,
          skips,
          remainingMs: () => 0,
          onStep
        }
        this.#callbacks.found(partition, {
          kind: 'pageRead',
          token,
          page: await this.#reader.pages.read(range, source)
        })
        return
      }
      case 'readExpiryIndex': {
        const { token } = effect
        this.#callbacks.found(partition, {
          kind: 'expiryIndexRead',
          token,
          records: await this.#reader.expiring(partition, dataId, effect)
        })
        return
      }
      case 'trimExpiryIndex':
        this.#deleter.forgetExpired(partition, dataId, effect.time)
    }
  }

  /** Starts work on the disk. It is retried after a transient error, and any other error stops the node. */
  run(work: () => Promise<void>): void {
    const settled = retryTransient(this.#clock, work, () => this.#stopped).catch((error: unknown) => {
      this.#callbacks.failed(error)
    })
    this.#inFlight.set(settled, this.#clock.now())
    void settled.finally(() => {
      this.#inFlight.delete(settled)
    })
  }

  /** Stops retrying. Resolves when the tasks in flight have finished. Stopping the engine cuts them short. */
  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#inFlight.keys())
  }
}
