/**
 * Writes the keys of a backup to a cluster with any number of partitions.
 *
 * Several partitions of the backup are read at once. Their keys are cut into batches, and each batch becomes one write
 * per partition of the cluster. A worker reads its next batch while the previous batch is in flight.
 *
 * Owns the writes in flight, until `run` settles.
 */
import type { ClientInternals } from '../client/internals.ts'
import { KEYS_ONLY, readMany } from '../client/requests/requests.ts'
import { StoreError } from '../base/errors.ts'
import type { BackupRecord } from '../protocol/backup-page.ts'
import { type Operation, operationBytes, WIRE_LIMITS } from '../protocol/client-messages.ts'
import { isCatalogKey, restoredCatalog } from '../protocol/indexes/catalog-record.ts'
import { isInternalKey } from '../protocol/records/internal-keys.ts'
import { isWithin, type KeyRange } from '../protocol/records/key-range.ts'
import { ProgressMeter } from './progress.ts'
import type { BackupReader } from './reader.ts'
import type { RequestWindow } from '../client/base/pace.ts'
import { inParallel, RateLimit, repeatIfExpired, windowOf, type BackupWorkOptions } from './work.ts'

/** Which keys to write, and how. */
export type RestoreScope =
  /** All keys, into a cluster whose restore has this epoch. `done` partitions are written already. */
  | { readonly kind: 'cluster'; readonly epoch: number; readonly done: number }
  /** The application's keys in a range, into a running cluster. */
  | { readonly kind: 'range'; readonly range: KeyRange; readonly overwrite: boolean }

export interface RestoreSource {
  readonly reader: BackupReader
  /** True if TTLs did not run while the backup was on disk. */
  readonly keepTtl: boolean
  /** The partitions of the backup that are left out, because they are damaged. */
  readonly skipped: ReadonlySet<number>
}

/** A running cluster gets smaller batches and fewer at a time, because its clients wait behind them. */
const PACE = Object.freeze({
  cluster: { batchKeys: 4000, batchBytes: 1024 * 1024, workersPerNode: 2, workersMin: 8, workersMax: 32 },
  range: { batchKeys: 500, batchBytes: 256 * 1024, workersPerNode: 1, workersMin: 2, workersMax: 8 }
})

export class RestoreWriter {
  readonly counts = { keys: 0, bytes: 0, expired: 0, kept: 0 }
  readonly #client: ClientInternals
  readonly #source: RestoreSource
  readonly #scope: RestoreScope
  readonly #options: BackupWorkOptions
  readonly #rate: RateLimit
  readonly #window: RequestWindow

  constructor(client: ClientInternals, source: RestoreSource, scope: RestoreScope, options: BackupWorkOptions) {
    this.#client = client
    this.#source = source
    this.#scope = scope
    this.#options = options
    this.#window = windowOf(client, options.deadlineMs)
    this.#rate = new RateLimit(client.clock, options.bytesPerSecond)
  }

  /** @param advanced called with the number of partitions, in the order of writing, that are complete without a gap */
  async run(advanced?: (done: number) => Promise<void>): Promise<void> {
    const { runner, clock } = this.#client
    const { reader, skipped } = this.#source
    const { partitions } = reader.manifest
    const { signal, onProgress } = this.#options
    const order = restoreOrder(partitions.length)
    const sizeOf = (list: readonly number[]): number =>
      list.reduce((sum, index) => sum + (skipped.has(index) ? 0 : partitions[index]!.bytes), 0)
    let done = this.#scope.kind === 'cluster' ? this.#scope.done : 0
    let readBytes = sizeOf(order.slice(0, done))
    const totalBytes = sizeOf(order)
    const fraction = (): number => (totalBytes === 0 ? 1 : readBytes / totalBytes)
    const meter = new ProgressMeter(clock, 'restore', onProgress, fraction())
    const { workersPerNode, workersMin, workersMax } = PACE[this.#scope.kind]
    const workers = Math.min(workersMax, Math.max(workersMin, workersPerNode * runner.router.members.length))
    const finished = new Set<number>()
    const wrote = (bytes: number): void => {
      readBytes += bytes
      meter.report(this.counts.keys, this.counts.bytes, fraction())
    }
    await inParallel(order.slice(done), workers, signal, async (partition, signal) => {
      if (!skipped.has(partition)) await this.#writePartition(partition, signal, wrote)
      finished.add(partition)
      while (finished.delete(order[done] ?? -1)) done++
      await advanced?.(done)
    })
  }

  async #writePartition(partition: number, signal: AbortSignal, wrote: (bytes: number) => void): Promise<void> {
    const { time } = this.#source.reader.manifest.partitions[partition]!
    const batches = this.#batchesOf(partition)
    // Two workers share the batches, so that one reads while the other writes.
    await inParallel([0, 1], 2, signal, async (_, signal) => {
      for await (const records of batches) {
        signal.throwIfAborted()
        const operations = records.flatMap(record => this.#operationOf(record, time) ?? [])
        const bytes = bytesOf(operations)
        await this.#rate.spend(bytes, signal)
        await this.#window.run(bytes, () => this.#writeBatch(operations, signal))
        wrote(records.reduce((sum, { key, value }) => sum + key.length + value!.length, 0))
      }
    })
  }

  async *#batchesOf(partition: number): AsyncGenerator<BackupRecord[], void> {
    const { batchKeys, batchBytes } = PACE[this.#scope.kind]
    let [batch, bytes]: [BackupRecord[], number] = [[], 0]
    for await (const records of this.#source.reader.records(partition)) {
      for (const record of records) {
        batch.push(record)
        bytes += record.encoded.length
        if (batch.length < batchKeys && bytes < batchBytes) continue
        yield batch
        batch = []
        bytes = 0
      }
    }
    if (batch.length > 0) yield batch
  }

  /**
   * Returns undefined for a record that is not restored.
   * @param time the partition time at the snapshot
   */
  #operationOf({ key, value: stored, expires }: BackupRecord, time: number): Operation | undefined {
    const scope = this.#scope
    const isInternal = isInternalKey(key)
    if (scope.kind === 'range' && (isInternal || !isWithin(key, scope.range))) return undefined
    const value = isInternal ? restoredInternalValue(key, stored!) : stored!
    if (value === undefined) return undefined
    if (expires === 0) return { kind: 'put', key, value }
    // Rule B10. A value that was due at the snapshot still existed, so it has at least 1 ms.
    const { reader, keepTtl } = this.#source
    const ageMs = keepTtl ? 0 : Math.max(0, Math.floor(this.#client.clock.wallNow() - reader.manifest.takenAt))
    const ttlMs = Math.min(WIRE_LIMITS.ttlMsMax, Math.max(1, expires - time)) - ageMs
    // The clock of a queue is a TTL, and `keepTtl` prevents it from being rounded.
    if (ttlMs > 0)
      return isInternal ? { kind: 'put', key, value, ttlMs, keepTtl: true } : { kind: 'put', key, value, ttlMs }
    if (!isInternal) this.counts.expired++
    return undefined
  }

  async #writeBatch(operations: readonly Operation[], signal: AbortSignal): Promise<void> {
    const { router } = this.#client.runner
    const byPartition = Map.groupBy(operations, ({ key }) => router.partitionOf(key))
    const load = Symbol('load')
    await inParallel([...byPartition], byPartition.size, signal, async ([partition, list], signal) => {
      const written = await this.#write(partition, list, load, signal)
      this.counts.keys += written.length
      this.counts.bytes += bytesOf(written)
      this.counts.kept += list.length - written.length
    })
  }

  /** Returns the operations that it has applied. */
  async #write(
    partition: number,
    all: readonly Operation[],
    load: symbol,
    signal: AbortSignal
  ): Promise<readonly Operation[]> {
    const scope = this.#scope
    const options = { deadlineMs: this.#options.deadlineMs, signal }
    const marker = scope.kind === 'cluster' ? { restore: scope.epoch } : {}
    for (let operations = all; ;) {
      if (scope.kind === 'range' && !scope.overwrite) operations = await this.#ifAbsent(operations, signal)
      if (operations.length === 0) return operations
      try {
        const payload = { kind: 'write', operations, isBatch: true, load, ...marker } as const
        await repeatIfExpired(() => this.#client.runner.perform(payload, partition, bytesOf(operations), options))
        return operations
      } catch (error) {
        if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
        // The key has just been created. Leaving it out ensures that the loop ends.
        operations = operations.filter((_, index) => index !== (error.operation ?? 0))
      }
    }
  }

  /** Returns the operations whose keys do not exist, each with the condition that its key still does not. */
  async #ifAbsent(operations: readonly Operation[], signal: AbortSignal): Promise<Operation[]> {
    const keys = operations.map(({ key }) => key)
    const options = { deadlineMs: this.#options.deadlineMs, signal, [KEYS_ONLY]: true } as const
    const { values } = await readMany(this.#client.runner, keys, options)
    return operations.flatMap((operation, index) => (values[index] === undefined ? { ...operation, ifVersion: 0 } : []))
  }
}

const bytesOf = (operations: readonly Operation[]): number =>
  operations.reduce((sum, operation) => sum + operationBytes(operation), 0)

/**
 * The order in which the partitions of a backup are written. A cluster with fewer partitions puts neighbours into the
 * same partition, so the order reverses the bits of the index, which spreads the writes in flight over all nodes.
 * `RestoreState.done` counts in this order, so it must never change.
 */
export function restoreOrder(partitions: number): number[] {
  let order = [0]
  while (order.length < partitions) order = [...order.map(index => 2 * index), ...order.map(index => 2 * index + 1)]
  return order.filter(index => index < partitions)
}

/**
 * Rule B10. The owner record of a service partition is restored only if it announces a saved state or pieces of one,
 * and loses its epoch, because no term of the new cluster could replace a record from a later epoch
 * (../service/state-store.ts).
 */
function restoredInternalValue(key: Uint8Array, value: Uint8Array): Uint8Array | undefined {
  if (isCatalogKey(key)) return restoredCatalog(value)
  if (!/\}owner\/\d+$/.test(Buffer.from(key).toString('latin1'))) return value
  let record: { readonly kind?: unknown; readonly state?: unknown; readonly pieces?: unknown } | null
  try {
    record = JSON.parse(Buffer.from(value).toString()) as typeof record
  } catch {
    // A service treats a malformed record as no record.
    return undefined
  }
  const hasState = (record?.kind === 'free' && record.state === true) || record?.pieces !== undefined
  return hasState ? Buffer.from(JSON.stringify({ ...record, epoch: 0 })) : undefined
}
