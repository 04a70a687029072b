/**
 * Keeps the states of a service in the replicated store while no instance can take them (rule T9): after the last
 * instance has closed, or after an owner was removed from the cluster.
 *
 * Each partition has a record that says whether a state is saved, and holds the first epoch of the term that wrote it.
 * Every write is conditional on the version that was read, and a term never overwrites the record of a later term. Keys
 * and records are compatible with the stored data of earlier releases, whose records have no epoch.
 *
 * Owns the requests in flight and their retry timers.
 */
import { backoff, plainCount, Semaphore } from '../../membership/base/index.ts'
import { type Clock, delay, setIoTimeout } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { optionChecks } from '../base/validation.ts'
import { BACKGROUND } from '../client/calls/call.ts'
import type { AnyClient } from '../client/client.ts'
import { hasTrait } from '../base/error-traits.ts'
import { StoreError } from '../base/errors.ts'
import { SERVICE_LIMITS } from '../protocol/service/service-limits.ts'
import type { ReleasedState, LoadResult } from './ownership-protocol.ts'

interface VersionedValue<Value> {
  readonly value: Value
  readonly version: number
}

interface OwnerRecord {
  /**
   * `free`: the last owner shut down gracefully. `owned`: a term has started since then. `none`: there is no valid
   * record.
   */
  readonly kind: 'free' | 'owned' | 'none'
  readonly epoch: number
  readonly from: StoreId | undefined
  readonly hasState: boolean
  /** The version of the record's key; 0 if the key does not exist. */
  readonly version: number
}

const TEXT = Object.freeze({ keyEncoding: 'utf8', valueEncoding: 'utf8', deadlineMs: 10_000, ...BACKGROUND })
/** The number of partitions that are read or written concurrently. Each can have 4 MiB of state. */
const CONCURRENCY = 16
const RETRY_FIRST_MS = 20
const RETRY_MAX_MS = 1000

export class StateStore {
  readonly #client: AnyClient
  readonly #clock: Clock
  readonly #name: string
  readonly #partitions: number
  readonly #prefix: string
  readonly #semaphore = new Semaphore(CONCURRENCY)
  /** The number of requests that are running or queued. */
  #pending = 0
  readonly #closed = new AbortController()
  /** Rejects when this `StateStore` is closed or times out. */
  readonly #givenUp: Promise<never>
  #giveUp: (error: Error) => void = () => {}
  /** Set once the service is closing: how long requests may go without progress. */
  #stallMsMax: number | undefined
  #cancelStallTimer = (): void => {}

  constructor(client: AnyClient, clock: Clock, name: string, partitions: number) {
    this.#client = client
    this.#clock = clock
    this.#name = name
    this.#partitions = partitions
    this.#prefix = `{coterie.service.${name}}`
    this.#givenUp = new Promise((_resolve, reject) => {
      this.#giveUp = reject
    })
    // Pending requests report the error. Avoid an unhandled rejection if there are none.
    this.#givenUp.catch(() => {})
  }

  #recordKey(partition: number): string {
    return `${this.#prefix}owner/${partition}`
  }
  #stateKey(partition: number): string {
    return `${this.#prefix}state/${partition}`
  }

  /**
   * @throws {StoreError} STORE_INVALID_OPTIONS if states were saved with a different partition count; the errors of
   * `Client.get`
   */
  async checkPartitions(deadlineMs: number): Promise<void> {
    const options = { ...TEXT, deadlineMs }
    const saved = Number(await this.#client.get(`${this.#prefix}partitions`, options))
    if (saved === this.#partitions || !Number.isInteger(saved) || saved < 1 || saved > SERVICE_LIMITS.partitionsMax)
      return
    const entries = await this.#client.getEntries(
      Array.from({ length: saved }, (_, partition) => this.#recordKey(partition)),
      options
    )
    if (!entries.some(entry => parseRecord(entry as VersionedValue<string> | undefined).hasState)) return
    optionChecks.fail(
      `the service '${this.#name}' has ${plainCount(saved, 'partition')}, not ${this.#partitions}, and states ` +
        `are saved for them: give a service with another number of partitions another name`
    )
  }

  /**
   * Removes the saved state of a partition from the store and returns it, so that no later term can load it too.
   * Retries while the store is unavailable.
   * @throws {StoreError} if the client or this `StateStore` was closed
   */
  async take(partition: number, firstEpoch: number): Promise<LoadResult> {
    let found: LoadResult = 'none'
    let foundVersion: number | undefined
    return await this.#retry(async () => {
      const record = await this.#read(partition)
      // Either an earlier attempt succeeded, or a later term has started.
      if (record.epoch >= firstEpoch) return record.epoch === firstEpoch ? found : 'unsaved'
      // Read the state only once per version, because a delayed write from an earlier attempt can delete it at any
      // moment.
      if (record.version !== foundVersion) {
        if (record.kind === 'free') found = { from: record.from, state: await this.#readState(partition, record) }
        else found = record.kind === 'owned' ? 'unsaved' : 'none'
        foundVersion = record.version
      }
      await this.#write(partition, record, { kind: 'owned', epoch: firstEpoch }, undefined)
      return found
    })
  }

  /**
   * Saves the state of a partition. Retries while the store is unavailable.
   * @returns false if a later term has already started without the state
   * @throws {StoreError} if the client or this `StateStore` was closed, or if the state exceeds the value size limit
   */
  async save(partition: number, firstEpoch: number, { from, state }: ReleasedState): Promise<boolean> {
    return await this.#retry(async () => {
      const record = await this.#read(partition)
      if (record.epoch > firstEpoch) return false
      await this.#write(
        partition,
        record,
        { kind: 'free', epoch: firstEpoch, from: from ?? null, state: state !== undefined },
        state
      )
      return true
    })
  }

  async #read(partition: number): Promise<OwnerRecord> {
    return parseRecord(
      (await this.#client.getEntry(this.#recordKey(partition), TEXT)) as VersionedValue<string> | undefined
    )
  }

  /** The state may have changed since the record was read. In that case the conditional write that follows fails. */
  async #readState(partition: number, { hasState }: OwnerRecord): Promise<Uint8Array | undefined> {
    return hasState
      ? ((await this.#client.get(this.#stateKey(partition), { ...TEXT, valueEncoding: 'buffer' })) as
          | Uint8Array
          | undefined)
      : undefined
  }

  /** All keys of a service share one `{tag}`, so the batch is atomic. */
  async #write(partition: number, before: OwnerRecord, record: object, state: Uint8Array | undefined): Promise<void> {
    const condition = before.version === 0 ? { ifAbsent: true } : { ifVersion: before.version }
    const operations: object[] = [
      { type: 'put', key: this.#recordKey(partition), value: JSON.stringify(record), ...condition }
    ]
    if (state === undefined) operations.push({ type: 'del', key: this.#stateKey(partition) })
    else {
      operations.push(
        { type: 'put', key: this.#stateKey(partition), value: state, valueEncoding: 'buffer' },
        { type: 'put', key: `${this.#prefix}partitions`, value: String(this.#partitions) }
      )
    }
    await this.#client.batchEntries(operations as Parameters<AnyClient['batchEntries']>[0], TEXT)
  }

  async #retry<Result>(attempt: () => Promise<Result>): Promise<Result> {
    if (this.#pending++ === 0) this.#watchProgress()
    try {
      return await this.#semaphore.use(() => Promise.race([this.#attempts(attempt), this.#givenUp]))
    } finally {
      this.#pending--
      this.#watchProgress()
    }
  }

  async #attempts<Result>(attempt: () => Promise<Result>): Promise<Result> {
    for (let failures = 0; !this.#closed.signal.aborted; failures++) {
      try {
        return await attempt()
      } catch (error) {
        if (!(error instanceof StoreError) || hasTrait(error, 'invalid') || error.code === 'STORE_CLOSED') throw error
      }
      await delay(this.#clock, backoff(failures, RETRY_FIRST_MS, RETRY_MAX_MS), this.#closed.signal)
    }
    return await this.#givenUp
  }

  /** From now on, fails all requests if none has finished for `stallMsMax` milliseconds. */
  setTimeLimit(stallMsMax: number): void {
    this.#stallMsMax = stallMsMax
    this.#watchProgress()
  }

  #watchProgress(): void {
    this.#cancelStallTimer()
    const stallMsMax = this.#stallMsMax
    if (stallMsMax === undefined || this.#pending === 0 || this.#closed.signal.aborted) return
    this.#cancelStallTimer = setIoTimeout(this.#clock, stallMsMax, () => {
      this.#close(
        new StoreError('STORE_DEADLINE_EXCEEDED', `the store did not respond for ${stallMsMax} ms`, { definite: false })
      )
    })
  }

  /** Fails all pending and future requests. The client stays open. */
  close(): void {
    this.#close(new StoreError('STORE_CLOSED', 'the service was closed', { definite: false }))
  }

  #close(error: StoreError): void {
    this.#cancelStallTimer()
    this.#giveUp(error)
    this.#closed.abort()
  }
}

/** A malformed value counts as no record, and will be overwritten. */
function parseRecord(entry: VersionedValue<string> | undefined): OwnerRecord {
  const none: OwnerRecord = { kind: 'none', epoch: 0, from: undefined, hasState: false, version: entry?.version ?? 0 }
  let fields: Record<string, unknown> | null
  try {
    fields = JSON.parse(entry?.value ?? 'null') as Record<string, unknown> | null
  } catch {
    return none
  }
  const { kind, epoch, from, state } = fields ?? {}
  if (kind !== 'free' && kind !== 'owned') return none
  return {
    kind,
    epoch: typeof epoch === 'number' ? epoch : 0,
    from: typeof from === 'string' ? (from as StoreId) : undefined,
    hasState: kind === 'free' && state === true,
    version: none.version
  }
}
