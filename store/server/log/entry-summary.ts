/**
 * Entry summaries: log entries without their values, packed into blocks.
 *
 * A summary keeps what outlives an entry's values: its ballot, the operation id and result that make retries idempotent
 * (rule S9), and the changed keys, for deltas. The log index on disk consists of such blocks, and a full transfer
 * carries one as its dedup records.
 *
 *     { <flags:1> [<epoch:8> <attempt:8> <store length:2> <store>] <offset:4> <length:4> <body length:4> <body> }
 *
 * The ballot is present in the first summary of a block and wherever it changes. `offset` and `length` locate the
 * complete body in a segment of the write-ahead log. The length is 0 if there is no complete body. The summary's own
 * body is encoded as in entry-codec.ts or, for an ordinary write, as
 *
 *     2 <client length:2> <client> <number:8> <base:8> <payload bytes:4> <keys:4> { <key length:2> <key> }
 *
 * This form can be built from an encoded write, and read at startup, without decoding. A key count of 0 means that the
 * keys were too large to keep. A summary that keeps the outcome of its write starts with 4, and ends with
 * `<outcome length:2> <outcome>`. The flag `TIMED` and the partition time are as in the write (encoded-write.ts).
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { ArchivedLog } from './archived-log.ts'
import { read16, read32, read64, write16, write32, write64 } from './big-endian.ts'
import { ByteWriter, copyBytes } from './byte-writer.ts'
import {
  ChangeCursor,
  checkTime,
  entryChecks,
  isOrdinaryKind,
  outcomeStart,
  TIMED,
  writeTime
} from './encoded-write.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import {
  CHANGED_KEYS_BYTES_MAX,
  compacted,
  compareBallots,
  type Entry,
  entryBytes,
  isKeysOnly,
  OUTCOME_KEPT_BYTES_MAX,
  withoutKeys,
  withoutOutcome
} from './entries.ts'
import { decodeBody, encodeBody } from './entry-codec.ts'
import { encodedClientHash, fingerprintFrom } from './fingerprint.ts'
import { validateBallot } from './entry-validation.ts'

export interface EntrySummary {
  readonly seq: number
  readonly ballot: Ballot
  /** The location of the complete body in its segment. The length is 0 if only the summary exists. */
  readonly offset: number
  readonly length: number
  /** True if a command's result was too large for the summary, so that only the complete body has it. */
  readonly lacksOutcome: boolean
  readonly body: Buffer
}

const HAS_BALLOT = 1
const LACKS_OUTCOME = 2
/** The first byte of an ordinary write's summary. */
const ORDINARY_SUMMARY = 2
const SUMMARY_WITH_OUTCOME = 4
const BALLOT_BYTES = 18
const FIELDS_BYTES = 12

/**
 * Beyond this size, a full transfer's older dedup records lose their keys and results, so that the block always fits in
 * a message.
 */
const DEDUP_BYTES_MAX = 2 * 1024 * 1024

const { fail, natural } = entryChecks

export const ballotBytes = ({ store }: Ballot): number => BALLOT_BYTES + Buffer.byteLength(store)

/** Writes `ballotBytes` bytes, and returns the offset after them. */
export function writeBallot(bytes: Buffer, at: number, { epoch, attempt, store }: Ballot): number {
  const length = bytes.write(store, at + BALLOT_BYTES)
  return write16(bytes, write64(bytes, write64(bytes, at, epoch), attempt), length) + length
}

/** The offset after the ballot that starts at `at`. */
export const ballotEnd = (bytes: Buffer, at: number): number => at + BALLOT_BYTES + read16(bytes, at + 16)

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export function readBallot(bytes: Buffer, at: number): Ballot {
  if (at + BALLOT_BYTES > bytes.length || ballotEnd(bytes, at) > bytes.length) fail('a ballot is truncated')
  const store = bytes.toString('utf8', at + BALLOT_BYTES, ballotEnd(bytes, at))
  return validateBallot({ epoch: read64(bytes, at), attempt: read64(bytes, at + 8), store })
}

/** The offset after the operation id of the ordinary write, or its summary, that starts at `start`. */
const idEnd = (bytes: Uint8Array, start: number): number => start + 3 + read16(bytes, start + 1) + 16

function isOrdinarySummary(body: Buffer): boolean {
  const kind = body[0]! & ~TIMED
  return kind === ORDINARY_SUMMARY || kind === SUMMARY_WITH_OUTCOME
}

const keepsKeys = (count: number, keysBytes: number): boolean => Math.max(count, keysBytes) <= CHANGED_KEYS_BYTES_MAX

/** Builds a block of summaries. */
export class SummaryWriter {
  readonly #out = new ByteWriter(512)
  #ballot: Ballot | undefined

  /** The block so far. Adding more summaries does not change these bytes. */
  get block(): Buffer {
    return this.#out.written
  }

  add({
    ballot,
    offset,
    length,
    lacksOutcome,
    body
  }: Omit<EntrySummary, 'seq' | 'body'> & { readonly body: Uint8Array }): void {
    const at = this.#begin(ballot, lacksOutcome, offset, length, body.length)
    copyBytes(this.#out.bytes, at, body)
  }

  /** Adds the summary of the encoded ordinary write `write[start..end)`, which is stored at `offset`. */
  addOrdinary(ballot: Ballot, offset: number, write: Buffer, start: number, end: number): void {
    const out = this.#out
    const timed = write[start]! & TIMED
    const head = idEnd(write, start) + timed
    const outcome = outcomeStart(write, start)
    const hasOutcome = outcome !== undefined && end - outcome <= OUTCOME_KEPT_BYTES_MAX
    const bodyStart = this.#begin(ballot, outcome !== undefined && !hasOutcome, offset, end - start, head - start + 8)
    const totalsAt = copyBytes(out.bytes, bodyStart, write, start, head)
    out.bytes[bodyStart] = (hasOutcome ? SUMMARY_WITH_OUTCOME : ORDINARY_SUMMARY) | timed
    let count = 0
    let keysBytes = 0
    let valuesBytes = 0
    for (const change = new ChangeCursor().open(write, start); change.next(write);) {
      const { keyStart, keyEnd, valueStart, valueEnd } = change
      keysBytes += keyEnd - keyStart
      valuesBytes += valueEnd - valueStart
      if (keepsKeys(++count, keysBytes)) this.#addField(write, keyStart, keyEnd)
    }
    const hasKeys = keepsKeys(count, keysBytes)
    const keysStart = write32(out.bytes, write32(out.bytes, totalsAt, keysBytes + valuesBytes), hasKeys ? count : 0)
    if (!hasKeys) out.length = keysStart
    if (hasOutcome) this.#addField(write, outcome, end)
    // The header ends with the body's length, which is known only now.
    write32(out.bytes, bodyStart - 4, out.length - bodyStart)
  }

  /** Appends `source[start..end)` after its length. */
  #addField(source: Uint8Array, start: number, end: number): void {
    const at = this.#out.reserve(2 + end - start)
    copyBytes(this.#out.bytes, write16(this.#out.bytes, at, end - start), source, start, end)
  }

  /** Writes a summary's header, and returns the offset for its body. */
  #begin(ballot: Ballot, lacksOutcome: boolean, offset: number, length: number, bodyLength: number): number {
    const isNew = this.#ballot === undefined || compareBallots(this.#ballot, ballot) !== 0
    if (isNew) this.#ballot = ballot
    let at = this.#out.reserve(1 + (isNew ? ballotBytes(ballot) : 0) + FIELDS_BYTES + bodyLength)
    const { bytes } = this.#out
    bytes[at++] = (isNew ? HAS_BALLOT : 0) | (lacksOutcome ? LACKS_OUTCOME : 0)
    if (isNew) at = writeBallot(bytes, at, ballot)
    return write32(bytes, write32(bytes, write32(bytes, at, offset), length), bodyLength)
  }
}

/**
 * Splits a block into summaries, whose bodies are views of the block.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function readSummaries(block: Uint8Array, first: number): EntrySummary[] {
  const bytes = asBuffer(block)
  const summaries: EntrySummary[] = []
  let ballot: Ballot | undefined
  for (let at = 0; at < bytes.length;) {
    const flags = bytes[at++]!
    if ((flags & HAS_BALLOT) !== 0) [ballot, at] = [readBallot(bytes, at), ballotEnd(bytes, at)]
    const start = at + FIELDS_BYTES
    const end = start > bytes.length ? Infinity : start + read32(bytes, at + 8)
    if (ballot === undefined || end > bytes.length) return fail('a summary is truncated')
    const lacksOutcome = (flags & LACKS_OUTCOME) !== 0
    const body = bytes.subarray(start, end)
    summaries.push({
      seq: first + summaries.length,
      ballot,
      offset: read32(bytes, at),
      length: read32(bytes, at + 4),
      lacksOutcome,
      body
    })
    at = end
  }
  return summaries
}

/** Returns the summary of a keys-only entry that has no complete body on disk. */
export const summaryOf = ({ seq, ballot, body }: Entry): EntrySummary => ({
  seq,
  ballot,
  offset: 0,
  length: 0,
  lacksOutcome: false,
  body: asBuffer(encodeBody(body))
})

/**
 * How an entry is stored: its complete body if it has values, and the body of its summary unless `addOrdinary` derives
 * that.
 */
export interface StoredForm {
  readonly complete: Uint8Array | undefined
  readonly summary: Uint8Array | undefined
  readonly lacksOutcome: boolean
}

/** @param encoded the body of the entry, as `encodeBody` returns it */
export function storedForm(entry: Entry, encoded: Uint8Array): StoredForm {
  if (isOrdinaryKind(encoded[0])) return { complete: encoded, summary: undefined, lacksOutcome: false }
  const { body } = entry
  if (body.kind !== 'write' || body.operations === null)
    return { complete: undefined, summary: encoded, lacksOutcome: false }
  const keysOnly = compacted(entry).body
  return {
    complete: encoded,
    summary: encodeBody(keysOnly),
    lacksOutcome: body.outcome !== undefined && !('outcome' in keysOnly)
  }
}

/** Validates the summary of an ordinary write, passes its keys to `visit`, and returns a view of its outcome. */
function checkOrdinary(body: Buffer, visit?: (key: Uint8Array) => void): Uint8Array | undefined {
  const head = body.length < 3 ? Infinity : idEnd(body, 0)
  const timed = body[0]! & TIMED
  let at = head + timed + 8
  if (at > body.length) fail('a summary is truncated')
  const { textMax, keyBytesMax } = WIRE_LIMITS
  if (head - 19 > textMax && body.toString('utf8', 3, head - 16).length > textMax) fail('a client id')
  natural(read64(body, head - 16), 'an operation number')
  natural(read64(body, head - 8), 'a base')
  if (timed !== 0) checkTime(body, head)
  const count = read32(body, at - 4)
  if (count > CHANGED_KEYS_BYTES_MAX) fail('the number of its keys')
  for (let left = count; left > 0; left--) {
    const end = at + 2 > body.length ? Infinity : at + 2 + read16(body, at)
    if (end > body.length || end - at - 2 > keyBytesMax) fail('a key')
    visit?.(new Uint8Array(body.subarray(at + 2, end)))
    at = end
  }
  if (body[0] === (ORDINARY_SUMMARY | timed)) return at === body.length ? undefined : fail('trailing bytes')
  const length = body.length - at - 2
  if (length < 0 || length > OUTCOME_KEPT_BYTES_MAX || length !== read16(body, at)) fail('an outcome')
  return body.subarray(at + 2)
}

/**
 * Decodes a summary into a keys-only entry.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function entryOf({ seq, ballot, body }: EntrySummary): Entry {
  if (!isOrdinarySummary(body)) {
    const entry = { seq, ballot, body: decodeBody(body) }
    return entry.body.kind !== 'write' || isKeysOnly(entry) ? entry : fail('a summary has values')
  }
  const keys: Uint8Array[] = []
  const outcome = checkOrdinary(body, key => keys.push(key))
  const head = idEnd(body, 0)
  const time = writeTime(body, 0)
  const id = {
    client: body.toString('utf8', 3, head - 16),
    number: read64(body, head - 16),
    base: read64(body, head - 8)
  }
  return {
    seq,
    ballot,
    body: {
      kind: 'write',
      id,
      operations: null,
      ...(keys.length === 0 ? {} : { changed: { keys, bytes: read32(body, head + (body[0]! & TIMED)) } }),
      ...(outcome !== undefined && { outcome: new Uint8Array(outcome) }),
      ...(time !== undefined && { time })
    }
  }
}

/**
 * Adds a summary to the archived part of a log.
 * @param isComplete true if the complete body can still be read
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function archiveSummary(archive: ArchivedLog, summary: EntrySummary, isComplete: boolean): void {
  const { seq, ballot, length, body } = summary
  if (!isOrdinarySummary(body)) {
    const entry = entryOf(summary)
    archive.add(entry, entryBytes(entry) + (isComplete ? length : 0), isKeysOnly(entry) && !isComplete)
    return
  }
  checkOrdinary(body)
  const clientEnd = idEnd(body, 0) - 16
  const writer = encodedClientHash(body, 3, clientEnd)
  const fingerprint = fingerprintFrom(writer, read64(body, clientEnd))
  archive.addWrite(seq, ballot, fingerprint, writer, 64 + (isComplete ? length : body.length), !isComplete)
  archive.advanceTime(writeTime(body, 0))
}

/**
 * Summaries of the latest log entries. The receiver of a full transfer needs them to deduplicate retries (rule S9).
 */
export interface DedupRecords {
  /** Number of summaries in the block. */
  readonly count: number
  readonly block: Uint8Array
}

export const NO_DEDUP_RECORDS: DedupRecords = Object.freeze({ count: 0, block: new Uint8Array(0) })

/** @param summaries consecutive, ending at the index where the full transfer starts */
export function packDedupRecords(summaries: readonly EntrySummary[]): DedupRecords {
  let excessBytes = summaries.reduce((bytes, { body }) => bytes + body.length, -DEDUP_BYTES_MAX)
  const writer = new SummaryWriter()
  for (const summary of summaries) {
    const body = excessBytes > 0 ? encodeBody(withoutOutcome(withoutKeys(entryOf(summary))).body) : summary.body
    excessBytes -= summary.body.length
    writer.add({ ballot: summary.ballot, offset: 0, length: 0, lacksOutcome: false, body })
  }
  return { count: summaries.length, block: writer.block }
}

/**
 * Validates a full transfer's dedup records, and returns them as the receiver's initial log.
 * @param time the partition time at `compactedIndex`
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function archiveDedupRecords(block: Uint8Array, compactedIndex: number, time: number): ArchivedLog {
  const archive = new ArchivedLog(compactedIndex, time)
  for (const summary of readSummaries(block, compactedIndex + 1)) {
    if (summary.length > 0) fail('a dedup record refers to a segment')
    archiveSummary(archive, summary, false)
  }
  return archive
}
