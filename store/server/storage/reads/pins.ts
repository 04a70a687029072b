/**
 * The open pins of a node (pin.ts). It feeds the undo log, keeps the segments that they need, and revokes pins that
 * would exhaust the disk.
 *
 * The collector works as usual while pins are open, and only the deletion of a segment is postponed. Otherwise
 * snapshots that overlap each other would stop garbage collection for good.
 *
 * Owns: the pins, the undo log, and the collected segments that are not deleted yet. After a crash, the next start
 * deletes those.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import type { DatabaseChange } from '../base/batches.ts'
import { keysPerRequest, Pin, type PinComponents, type ReplicaToPin } from './pin.ts'
import { type RecordSource, recordsOf } from './record-source.ts'
import type { UndoComponents } from './undo-layer.ts'
import { UndoLog, type UndoView } from './undo-log.ts'

/** No pin opens while the changes that the open pins have captured take more memory than this, in bytes. */
const PINS_BYTES_MAX = 128 * 1024 * 1024

export interface PinsComponents extends PinComponents {
  readonly database: Database
  readonly compactor: UndoComponents['compactor']
  /** Deletes a segment that has been collected. */
  readonly remove: (segment: number, bytes: number) => Promise<void>
  /** Tracks background work, whose failure stops the node. */
  readonly run: (work: Promise<void>) => void
}

export class Pins {
  readonly #components: PinsComponents
  readonly #undo: UndoLog
  /** Each open pin, with the function to call if it is revoked. */
  readonly #open = new Map<Pin, (reason: string) => void>()
  /** The open pins, and the closed pins that still have reads in progress. */
  readonly #inUse = new Map<Pin, UndoView>()
  /** The collected segments that pins still need, with their sizes. */
  readonly #keptSegments = new Map<number, number>()
  #isDiskFull = false
  #stopped = false

  constructor(components: PinsComponents) {
    this.#components = components
    const { database, clock, compactor, hasPointers } = components
    const records = recordsOf(database)
    this.#undo = new UndoLog({ database, records, clock, compactor, keysPerRequest: keysPerRequest(hasPointers) })
  }

  /** Deletes the undo log of the previous run. Call it before the first pin opens. */
  start(): void {
    this.#components.run(this.#undo.deleteLeftovers())
  }

  /** True if the pins have used up their memory. */
  get isFull(): boolean {
    let bytes = 0
    for (const pin of this.#open.keys()) bytes += pin.bytes
    return bytes > PINS_BYTES_MAX
  }

  /** @param revoked called if the pin is closed to free disk space */
  open(replicas: readonly ReplicaToPin[], revoked: (reason: string) => void): Pin {
    const view = this.#undo.open()
    const pin = new Pin(this.#components, replicas, view)
    this.#open.set(pin, revoked)
    this.#inUse.set(pin, view)
    return pin
  }

  close(pin: Pin): void {
    if (this.#open.delete(pin)) this.#components.run(this.#release(pin))
  }

  async #release(pin: Pin): Promise<void> {
    await pin.idle()
    const view = this.#inUse.get(pin)!
    this.#inUse.delete(pin)
    this.#components.run(view.close())
    for (const [segment, bytes] of [...this.#keptSegments]) {
      if (this.#stopped || this.#isNeeded(segment) || !this.#keptSegments.delete(segment)) continue
      await this.#components.remove(segment, bytes)
    }
  }

  #isNeeded(segment: number): boolean {
    return [...this.#inUse.keys()].some(({ segments }) => segments.has(segment))
  }

  /** Takes over the deletion of a collected segment if a pin needs it. Returns false if none does. */
  keeps(segment: number, bytes: number): boolean {
    if (!this.#isNeeded(segment)) return false
    this.#keptSegments.set(segment, bytes)
    return true
  }

  /**
   * Revokes all pins when the disk becomes full, because any pin may keep old data. A full node can still be exported,
   * so a later pin is revoked only if it keeps a collected segment, or if the undo log spills.
   */
  checkDisk(isFull: boolean): void {
    const revokesAll = !this.#isDiskFull || this.#undo.isSpilled
    this.#isDiskFull = isFull
    if (!isFull) return
    for (const pin of [...this.#open.keys()])
      if (revokesAll || this.#keptSegments.keys().some(segment => pin.segments.has(segment)))
        this.#revoke(pin, 'the node needed the disk space of its old values')
  }

  /**
   * Saves the records that a batch is about to change in the undo log. The batch must wait for the result.
   *
   * A pin that opens after this call misses the batch, and does not need it: the batch is a checkpoint of changes that
   * the pin has captured, or moves values, or deletes a replica that is not pinned.
   */
  beforeWrite(changes: Iterable<DatabaseChange>, read: RecordSource['getMany']): Promise<void> | undefined {
    if (this.#inUse.size === 0) return undefined
    const pins = [...this.#inUse.keys()]
    const keys: Uint8Array[] = []
    for (const [key] of changes) if (pins.some(pin => pin.mayRead(key))) keys.push(key)
    return this.#undo.save(keys, read)
  }

  #revoke(pin: Pin, reason: string): void {
    const revoked = this.#open.get(pin)!
    this.close(pin)
    revoked(reason)
  }

  /** Closes all pins, and leaves their segments and undo log for the next start to delete. */
  stop(): void {
    this.#stopped = true
    this.#undo.stop()
    for (const pin of [...this.#open.keys()]) this.close(pin)
  }
}
