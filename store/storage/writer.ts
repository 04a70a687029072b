/**
 * Writes to the disk in groups: everything that waits is written as one batch, one batch at a time.
 *
 * A batch is synced if anything in it needs it, which is always so with durability 'sync'; a sync also covers all earlier batches. Rule S8:
 * whatever waits for an fsync is in the synced batch itself. After a write error the store acknowledges nothing more. LevelDB would accept further
 * writes, so this writer refuses them.
 *
 * Owns all writes to the store's database, except those of its identity and deletions.
 */
import type { Database } from '../../membership/environment/environment.ts'
import type { BodyBytes } from '../log/body-bytes.ts'
import type { StoreWrite } from '../log/effects.ts'
import { type DurationTotals, Durations } from '../durations.ts'
import { BatchChain } from './batch-chain.ts'
import { isBusy } from './disk-errors.ts'
import { batchKey, BINARY, dataKey, encodeEntry, encodeExpiring, encodeRecord, encodeValue, expiryKey, logKey, stateKey } from './layout.ts'

type BatchOperation = { type: 'put', key: Uint8Array, value: Uint8Array } | { type: 'del', key: Uint8Array }

/** Approximate bytes of memory that a waiting operation takes besides its key and value. */
const OPERATION_BYTES = 64

export interface StoreWriterComponents {
  readonly database: Database
  readonly bodies: BodyBytes
  /** The present time in milliseconds, to measure how long writes take. */
  readonly now: () => number
  /** The number of the last batch that an earlier run wrote; 0 for none. */
  readonly lastBatch: number
  /** Makes earlier batches durable if a sync of the database does not cover all of them (see power-loss.ts). @default a sync covers all */
  readonly syncEarlier?: (() => Promise<void>) | undefined
  /** Delays a batch until the other writes of this turn of the event loop have come. @default a batch begins at once */
  readonly afterTurn?: ((begin: () => void) => void) | undefined
  /** Repeats a write that had no effect because something else used the database. @default such an error ends all writing */
  readonly retry?: (write: () => Promise<void>) => Promise<void>
  /** Called for each value that is deleted from the data, with its key. @default nobody is told */
  readonly deleted?: (key: Uint8Array) => void
  /** Called before a batch is written, to add records that have to be in the same batch as what was persisted before. */
  readonly collect: () => void
  /** Called once, with the error that ended all writing. */
  readonly failed: (error: unknown) => void
}

/** How long batches took to be written, since the start. */
export interface DiskTimes {
  /** Until the disk had them, and all earlier ones with them. */
  readonly synced: DurationTotals
  /** Until the operating system had them. */
  readonly unsynced: DurationTotals
}

export class StoreWriter {
  readonly #components: StoreWriterComponents
  readonly #chain: BatchChain
  #operations: BatchOperation[] = []
  /** The bytes of the keys and values in `#operations`. */
  #bytes = 0
  /** The part of `unwrittenBytes` for the batch that is being written. */
  #writingBytes = 0
  #callbacks: (() => void)[] = []
  /** True if something that was collected must be synced. */
  #mustSync = false
  /** True if batches were written since the last sync. */
  #unsynced = false
  #writing: Promise<void> | undefined
  /** True from `flush` until its batch is written. */
  #busy = false
  #stopped = false
  readonly #times = { synced: new Durations(), unsynced: new Durations() }

  constructor (components: StoreWriterComponents) {
    this.#components = components
    this.#chain = new BatchChain(components.lastBatch)
  }

  /**
   * Adds the writes of one partition. `done` is called when they and everything before them are durable; or, if they need not be `synced`, when the
   * operating system has them. The callbacks are called in the order of the calls.
   */
  persist (partition: number, writes: readonly StoreWrite[], done: () => void, synced = true): void {
    if (synced) this.#mustSync = true
    for (const write of writes) this.#encode(partition, write)
    this.#callbacks.push(done)
  }

  /** Adds a record to the next batch. */
  put (key: Uint8Array, value: unknown): void {
    this.#put(key, encodeRecord(key, value))
  }

  /** Removes a record with the next batch. */
  remove (key: Uint8Array): void {
    this.#delete(key)
  }

  #put (key: Uint8Array, value: Uint8Array): void {
    this.#operations.push({ type: 'put', key, value })
    this.#bytes += key.length + value.length
  }

  #delete (key: Uint8Array): void {
    this.#operations.push({ type: 'del', key })
    this.#bytes += key.length
  }

  #encode (partition: number, write: StoreWrite): void {
    switch (write.kind) {
      case 'state': this.put(stateKey(partition), write.state); return
      case 'entry': {
        const key = logKey(partition, write.copy, write.entry.seq)
        this.#put(key, encodeEntry(key, write.entry.ballot, this.#components.bodies.of(write.entry.body)))
        return
      }
      case 'dropEntries':
        for (let seq = write.from; seq <= write.to; seq++) this.#delete(logKey(partition, write.copy, seq))
        return
      case 'item': {
        const key = dataKey(partition, write.copy, write.key)
        if (write.value === null) {
          this.#delete(key)
          this.#components.deleted?.(key)
          return
        }
        this.#put(key, encodeValue(key, write.seq, write.value, write.expires))
        if (write.expires === undefined) return
        const index = expiryKey(partition, write.copy, write.expires, write.key)
        this.#put(index, encodeExpiring(index, write.seq))
      }
    }
  }

  /** Adds the number of the batch to it. */
  #number (): void {
    const { number, expired } = this.#chain.append(this.#bytes)
    this.put(batchKey(number), null)
    for (const old of expired) this.#delete(batchKey(old))
  }

  /** Approximate bytes that wait for the disk, including the batch that is being written: keys, values, and some for each operation. */
  get unwrittenBytes (): number {
    return this.#writingBytes + this.#bytes + OPERATION_BYTES * this.#operations.length
  }

  get times (): DiskTimes {
    const { synced, unsynced } = this.#times
    return { synced: synced.totals(), unsynced: unsynced.totals() }
  }

  /** Writes what has been collected. If a batch is being written, the next one follows it. */
  flush (): void {
    if (this.#busy || this.#stopped || this.#callbacks.length === 0) return
    this.#busy = true
    if (this.#components.afterTurn === undefined) this.#begin()
    else this.#components.afterTurn(this.#begin)
  }

  readonly #begin = (): void => {
    if (!this.#stopped) this.#writing = this.#run().finally(() => { this.#busy = false; this.flush() })
  }

  async #run (): Promise<void> {
    this.#components.collect()
    const sync = this.#mustSync
    // Even with nothing to write, a sync needs a batch to sync the earlier ones.
    if (this.#operations.length > 0 || (sync && this.#unsynced)) this.#number()
    const operations = this.#operations
    const callbacks = this.#callbacks
    this.#writingBytes = this.unwrittenBytes
    this.#operations = []
    this.#bytes = 0
    this.#callbacks = []
    this.#mustSync = false
    try {
      if (operations.length > 0) {
        const begunAtMs = this.#components.now()
        if (sync && this.#unsynced) await this.#components.syncEarlier?.()
        try {
          await this.#write(operations, sync)
        } catch (error) {
          if (this.#components.retry === undefined || !isBusy(error)) throw error
          await this.#components.retry(() => this.#write(operations, sync))
        }
        this.#times[sync ? 'synced' : 'unsynced'].add(this.#components.now() - begunAtMs)
        this.#unsynced = !sync
      }
    } catch (error) {
      if (this.#stopped) return
      this.#stopped = true
      this.#components.failed(error)
      return
    }
    this.#writingBytes = 0
    for (const callback of callbacks) if (!this.#stopped) callback()
  }

  /** Writes a chained batch, which takes a third of the time of an array, since each operation is passed to the database directly. */
  #write (operations: readonly BatchOperation[], sync: boolean): Promise<void> {
    const batch = this.#components.database.batch()
    for (const operation of operations) {
      if (operation.type === 'put') batch.put(operation.key, operation.value, BINARY)
      else batch.del(operation.key, BINARY)
    }
    return batch.write({ sync } as object)
  }

  /** Accepts nothing more and calls no callbacks. Resolves when the present batch has been written. */
  async stop (): Promise<void> {
    this.#stopped = true
    await this.#writing
  }
}
