/**
 * Counts the records that wait for the write-ahead log: the puts and deletions of entries, and the items of transfers.
 *
 * Everything that arrives during a stall becomes one frame, and then one memtable and one batch of the database. A
 * record takes several hundred bytes there however small it is, so a limit on bytes alone does not bound that memory.
 *
 * Pure.
 */
import { changeCount, EncodedWrite } from '../../log/encoded-write.ts'
import type { EntryBody } from '../../log/entries.ts'
import { summarizeItems } from '../../log/item-block.ts'
import type { StoreWrite } from '../../log/store-writes.ts'

/** The approximate memory of a small record on its way into the database. */
const RECORD_BYTES = 512
/** As many as may await a checkpoint. A lower limit would save little, and would throttle a restore on a fast disk. */
const RECORDS_MIN = 64 * 1024

/** The limit on records that goes with a limit on unwritten bytes. */
export const unwrittenRecordsMax = (bytesMax: number): number => Math.max(RECORDS_MIN, bytesMax / RECORD_BYTES)

export class UnwrittenRecords {
  #logged = 0
  #applied = 0
  /** The parts of these counts that are in the frame in flight. */
  #loggedInFlight = 0
  #appliedInFlight = 0

  /** A record is logged first and applied later, often in the same frame, so the sum would count it twice. */
  get count(): number {
    return Math.max(this.#logged, this.#applied)
  }

  add(write: StoreWrite): void {
    if (write.kind === 'entry') this.#logged += recordsOf(write.entry.body)
    else if (write.kind === 'apply') this.#applied += write.changes
    else if (write.kind === 'items') this.#applied += summarizeItems(write.block).records
    else if (write.kind === 'item') this.#applied++
  }

  /** Adds the records of a block's entries. */
  addLogged(records: number): void {
    this.#logged += records
  }

  /** Called when everything added so far becomes a frame. */
  frameStarted(): void {
    this.#loggedInFlight = this.#logged
    this.#appliedInFlight = this.#applied
  }

  frameWritten(): void {
    this.#logged -= this.#loggedInFlight
    this.#applied -= this.#appliedInFlight
  }
}

function recordsOf(body: EntryBody): number {
  if (body instanceof EncodedWrite) return changeCount(body.block.bytes, body.start)
  return body.kind === 'write' ? (body.operations?.length ?? 0) : 0
}
