/**
 * A block from another node (entry-block.ts), validated and ready to be appended to the logs of its partitions.
 *
 * Pure.
 */
import { read32 } from './big-endian.ts'
import type { Block, BytePool } from './byte-pool.ts'
import { checkWrite, EncodedWrite, entryChecks, isOrdinaryKind } from './encoded-write.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { type Entry, type EntryBody, NUMBER_MAX, writeBytes, entryBytes } from './entries.ts'
import { BlockCursor, BlockTotals, bodyChecksum } from './entry-block.ts'
import { validateStoreId } from './entry-validation.ts'
import { decodeBody } from './entry-codec.ts'
import { entryOf } from './entry-summary.ts'
import type { PartitionLog } from './log.ts'

const { fail } = entryChecks

/** No leader puts a larger body into a block. On disk it would need another checksum (../storage/base/checksum.ts). */
const BODY_BYTES_MAX = 256 * 1024

export class ReceivedBlock {
  /** Before the first run. */
  readonly cursor: BlockCursor
  /** The total size of the entries, as `entryBytes` counts it. */
  entriesBytes = 0
  /** Of the runs that have been appended. */
  readonly totals = new BlockTotals()
  readonly #memory: Block
  readonly #start: number
  readonly #end: number
  /** By offset, the bodies that are not ordinary writes. They can be validated only by decoding them. */
  #decoded: Map<number, EntryBody> | undefined

  /**
   * Takes ownership of the bytes, which `pool` keeps.
   * @param partitions the number of partitions
   * @throws {StoreError} STORE_INVALID_MESSAGE
   */
  constructor(bytes: Uint8Array, pool: BytePool, partitions: number, sender?: StoreId) {
    const { block, start } = pool.keep(bytes)
    this.#memory = block
    this.#start = start
    this.#end = start + bytes.length
    const cursor = (this.cursor = new BlockCursor(block.bytes, start, this.#end, sender))
    validateStoreId(cursor.leader)
    while (cursor.nextRun()) {
      const { partition, generation, ballot, settled, first, last } = cursor
      if (partition >= partitions) fail('its partition')
      if (last < first || Math.max(generation, ballot.epoch, ballot.attempt, settled, last) > NUMBER_MAX)
        fail('the numbers of its run')
      while (cursor.nextEntry()) this.#checkEntry()
    }
    cursor.rewind()
  }

  #checkEntry(): void {
    const { seq, ballot, lacksOutcome, summaryStart, summaryEnd, bodyStart, bodyEnd } = this.cursor
    const { bytes } = this.#memory
    if (bodyEnd - bodyStart > BODY_BYTES_MAX) fail('its size')
    if (bodyChecksum(bytes, seq, bodyStart, bodyEnd) !== read32(bytes, bodyStart - 4)) fail('its checksum')
    if (isOrdinaryKind(bytes[bodyStart])) {
      if (summaryEnd > summaryStart || lacksOutcome) fail('its summary')
      checkWrite(bytes, bodyStart, bodyEnd)
      this.entriesBytes += writeBytes(bytes, bodyStart)
      return
    }
    const body = decodeBody(this.#memory.view(bodyStart, bodyEnd))
    if (body.kind !== 'write' || body.operations === null) fail('only writes with their values belong in a block')
    const summary = bytes.subarray(summaryStart, summaryEnd)
    if (entryOf({ seq, ballot, offset: 0, length: 0, lacksOutcome, body: summary }).body.kind !== 'write')
      fail('its summary')
    ;(this.#decoded ??= new Map()).set(bodyStart, body)
    this.entriesBytes += entryBytes({ seq, ballot, body })
  }

  /** The block, with the data IDs that have been set through `cursor`. */
  get bytes(): Uint8Array {
    return this.#memory.view(this.#start, this.#end)
  }

  /** Appends the current run to a log that ends just before it. `ballot` equals the run's. */
  appendRun(log: Pick<PartitionLog, 'append' | 'appendWrite'>, ballot: Ballot): void {
    const { cursor } = this
    while (cursor.nextEntry()) {
      this.totals.add(this.#memory.bytes, cursor.bodyStart, cursor.bodyEnd)
      const body = this.#decoded?.get(cursor.bodyStart)
      if (body === undefined) log.appendWrite(ballot, this.#memory, cursor.bodyStart, cursor.bodyEnd)
      else log.append({ seq: cursor.seq, ballot, body })
    }
  }

  /** Returns the entries of the current run. */
  entriesOfRun(): Entry[] {
    const { cursor } = this
    const entries: Entry[] = []
    while (cursor.nextEntry()) {
      const { seq, ballot, bodyStart, bodyEnd } = cursor
      const body = this.#decoded?.get(bodyStart) ?? new EncodedWrite(this.#memory, bodyStart, bodyEnd)
      entries.push({ seq, ballot, body })
    }
    return entries
  }
}
