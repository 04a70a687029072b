/**
 * Writes a stream of records to a cluster in large, pipelined batches, and detects duplicate keys.
 *
 * With `keepLast`, the last record for a key wins: a batch applies its operations in order, and is not sent while an
 * earlier batch that shares a key with it is in flight.
 *
 * Owns: the batches in flight, until `run` settles.
 */
import { h64Raw } from '../../membership/base/index.ts'
import { type ClientInternals, INTERNALS } from '../client/internals.ts'
import { Pace } from '../client/base/pace.ts'
import { InputError, quoted } from './input-error.ts'
import type { InputRecord } from './records.ts'
import { SEEN_KEYS_MAX, SeenKeys } from './seen-keys.ts'
import { optionChecks, refuseUnknownNames } from '../base/validation.ts'
import { forCaller } from '../base/caller-stack.ts'

const BATCH_RECORDS_MAX = 10_000
/** A larger record gets a batch of its own. All keys of a batch may land in one partition, which accepts 16 MiB. */
const BATCH_BYTES_MAX = 8 * 1024 * 1024
const BATCHES_IN_FLIGHT_MAX = 3
const EXAMPLES_MAX = 3

/** A record that repeats the key of an earlier record. */
export interface Duplicate {
  /** The repeated key. */
  readonly key: Buffer
  /** The 1-based line on which the record starts. */
  readonly line: number
  /** The 1-based position of the record in the input. Useful when a JSON array has all its records on one line. */
  readonly record: number
}

/** How far an {@link Importer} has got. */
export interface ImportProgress {
  /** The number of records imported. All records up to this position in the input have been acknowledged. */
  readonly records: number
  /** The total size of the imported keys and values, in bytes. */
  readonly bytes: number
  /** The line on which the last imported record starts, or 0 if nothing has been imported. */
  readonly line: number
  /** With `keepLast`, the number of imported records that repeat the key of an earlier record. */
  readonly duplicates: number
  /** False with `keepLast` if the input has more than 6 million distinct keys. `duplicates` is then a lower bound. */
  readonly duplicatesExact: boolean
  /** The first few records that repeat a key. */
  readonly duplicateExamples: readonly Duplicate[]
  /** The number of imported CSV or TSV rows that omit their last cells, which were stored as empty. */
  readonly shortRows: number
  /** The number of further records that were sent and may or may not have been written. */
  readonly uncertain: number
}

/** The part of a client or sublevel that an {@link Importer} writes to. */
export interface BatchTarget {
  batch(
    operations: { type: 'put'; key: Buffer; value: Buffer; ttlMs: number | undefined }[],
    options: { keyEncoding: 'buffer'; valueEncoding: 'buffer'; deadlineMs: number | undefined; atomic: false }
  ): Promise<void>
}

/** What a client or sublevel has besides. */
interface KnownTarget extends BatchTarget {
  /** The client of a sublevel. */
  readonly db?: KnownTarget
  readonly status?: string
  readonly [INTERNALS]?: () => ClientInternals
}

/** Undefined unless the target belongs to an open client, which has the clock and the default deadline. */
function paceOf(target: KnownTarget, deadlineMs: number | undefined): Pace | undefined {
  const client = target.db ?? target
  const runner = client.status === 'open' ? client[INTERNALS]?.().runner : undefined
  // An invalid deadline must fail the import here, rather than in an unawaited batch.
  runner?.countdown({ deadlineMs })
  return runner && new Pace(() => runner.countdown({ deadlineMs }))
}

class ImportBatch {
  readonly records: InputRecord[] = []
  readonly hashes = new Set<bigint>()
  bytes = 0
  duplicates = 0
}

/**
 * Bulk-loads records into a cluster, as `coterie import` does. Records are written in large batches, several at a time.
 * The import fails at a record that repeats a key. It is not atomic, but it is idempotent: after a failure,
 * run it again with a new `Importer`.
 *
 * Detecting repeated keys takes up to 32 bytes of memory per record. With `keepLast`, duplicates are counted only among
 * the first 6 million distinct keys. A batch has up to 10,000 records or 8 MiB, and less on a slow link.
 */
export class Importer {
  readonly #client: BatchTarget
  readonly #deadlineMs: number | undefined
  readonly #keepsLast: boolean
  readonly #seen: SeenKeys
  readonly #examples: Duplicate[] = []
  #pace: Pace | undefined
  #read = 0
  readonly #counts = { records: 0, bytes: 0, line: 0, duplicates: 0, shortRows: 0, uncertain: 0 }
  /** Oldest first. `settled` resolves when this batch and all earlier ones have succeeded or failed. */
  readonly #inFlight: { readonly batch: ImportBatch; readonly settled: Promise<void> }[] = []
  #failure: { readonly error: unknown } | undefined

  /**
   * @param client the client or sublevel to write to
   * @param options `deadlineMs` is the deadline for each batch, and defaults to the client's deadline. With
   * `keepLast: true`, a key may occur more than once, and its last record wins.
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  constructor(
    client: BatchTarget,
    options: { readonly deadlineMs?: number | undefined; readonly keepLast?: boolean | undefined } = {}
  ) {
    refuseUnknownNames(options, ['deadlineMs', 'keepLast'])
    const { keepLast = false } = options
    this.#keepsLast = optionChecks.boolean(keepLast, 'keepLast')
    // A count of duplicates may be a lower bound, but a refusal must not miss one.
    this.#seen = new SeenKeys(keepLast ? SEEN_KEYS_MAX : Infinity)
    this.#client = client
    this.#deadlineMs = options.deadlineMs
  }

  /** The progress so far. Still valid after {@link Importer.run} has failed. */
  get progress(): ImportProgress {
    return { ...this.#counts, duplicatesExact: this.#seen.isComplete, duplicateExamples: this.#examples }
  }

  /**
   * Writes all records. If reading fails, the records before the failure are still written. No batch is in flight once
   * the promise settles.
   * @param records the records to write, usually from {@link readRecords}
   * @throws the error of the first failed batch, or otherwise the error thrown by `records`, or STORE_INVALID_INPUT
   * for a repeated key
   */
  async run(records: AsyncIterable<InputRecord>): Promise<void> {
    this.#pace = paceOf(this.#client, this.#deadlineMs)
    let batch = new ImportBatch()
    let unreadable: { readonly error: unknown } | undefined
    try {
      for await (const record of records) {
        const bytes = record.key.length + record.value.length
        if (batch.records.length === BATCH_RECORDS_MAX || batch.bytes + bytes > this.#batchBytesMax) {
          await this.#send(batch)
          batch = new ImportBatch()
        }
        if (this.#failure !== undefined) break
        this.#add(batch, record, bytes)
      }
    } catch (error) {
      unreadable = { error }
    }
    await this.#send(batch)
    await this.#inFlight.at(-1)?.settled
    if (this.#failure !== undefined) throw forCaller(this.#failure.error)
    if (unreadable !== undefined) throw unreadable.error
  }

  get #batchBytesMax(): number {
    return Math.min(BATCH_BYTES_MAX, (this.#pace?.bytes ?? Infinity) / BATCHES_IN_FLIGHT_MAX)
  }

  #add(batch: ImportBatch, record: InputRecord, bytes: number): void {
    const hash = h64Raw(record.key)
    const isRepeated = this.#seen.checkAndAdd(hash)
    if (isRepeated && !this.#keepsLast) {
      throw new InputError(
        record.line,
        `record ${this.#read + 1} repeats the key ${quoted(record.key.toString())}; use a key template that is unique, ` +
          'or pass --keep-last (the option keepLast) to keep the last record of each key'
      )
    }
    batch.records.push(record)
    batch.hashes.add(hash)
    batch.bytes += bytes
    this.#read++
    if (!isRepeated) return
    batch.duplicates++
    if (this.#examples.length < EXAMPLES_MAX)
      this.#examples.push({ key: record.key, line: record.line, record: this.#read })
  }

  /** Waits until the batch may be sent, and sends it unless an earlier one has failed. */
  async #send(batch: ImportBatch): Promise<void> {
    if (batch.records.length === 0) return
    const hashes = [...batch.hashes]
    await this.#inFlight.findLast(earlier => hashes.some(hash => earlier.batch.hashes.has(hash)))?.settled
    await this.#inFlight.at(-BATCHES_IN_FLIGHT_MAX)?.settled
    if (this.#failure !== undefined) return
    this.#inFlight.push({ batch, settled: this.#write(batch, this.#inFlight.at(-1)?.settled) })
  }

  async #write({ records, bytes, duplicates }: ImportBatch, earlier: Promise<void> | undefined): Promise<void> {
    const counts = this.#counts
    const operations = records.map(({ key, value, ttlMs }) => ({ type: 'put' as const, key, value, ttlMs }))
    const [ended, bytesBefore] = [this.#pace?.start(), counts.bytes]
    counts.uncertain += records.length
    const failure = await this.#client
      .batch(operations, {
        keyEncoding: 'buffer',
        valueEncoding: 'buffer',
        deadlineMs: this.#deadlineMs,
        atomic: false
      })
      .then(
        () => undefined,
        (error: unknown) => ({ error })
      )
    await earlier
    this.#inFlight.shift()
    if ((failure?.error as { definite?: unknown } | undefined)?.definite === true) counts.uncertain -= records.length
    this.#failure ??= failure
    if (this.#failure !== undefined) return
    counts.uncertain -= records.length
    counts.records += records.length
    counts.bytes += bytes
    ended?.(counts.bytes - bytesBefore)
    counts.duplicates += duplicates
    counts.shortRows += records.filter(record => record.isShort === true).length
    counts.line = records.at(-1)!.line
  }
}
