/**
 * The open pins of a node (pin.ts). It feeds their undo logs, keeps the segments that they need, and revokes pins that
 * would exhaust the memory or the disk.
 *
 * The collector works as usual while pins are open, and only the deletion of a segment is postponed. Otherwise
 * snapshots that overlap each other would stop garbage collection for good.
 *
 * Owns: the pins, and the collected segments that are not deleted yet. After a crash, the next start deletes those.
 */
import type { DatabaseChange } from '../database/batches.ts'
import { Pin, type PinComponents, type ReplicaToPin } from './pin.ts'

/** Maximum memory of all pins, in bytes. */
export const PINS_BYTES_MAX = 128 * 1024 * 1024

export interface PinsComponents extends PinComponents {
  /** Deletes a segment that has been collected. */
  readonly remove: (segment: number) => Promise<void>
  /** Tracks background work, whose failure stops the node. */
  readonly run: (work: Promise<void>) => void
}

export class Pins {
  readonly #components: PinsComponents
  /** Each open pin, with the function to call if it is revoked. */
  readonly #open = new Map<Pin, (reason: string) => void>()
  /** The open pins, and the closed pins that still have reads in progress. */
  readonly #inUse = new Set<Pin>()
  readonly #keptSegments = new Set<number>()
  #usesEngineSnapshots: boolean
  #isDiskFull = false
  #stopped = false

  constructor(components: PinsComponents) {
    this.#components = components
    this.#usesEngineSnapshots = components.database.supports.explicitSnapshots
  }

  /** Makes later pins use undo logs, although the database declares explicit snapshots. */
  avoidEngineSnapshots(): void {
    this.#usesEngineSnapshots = false
  }

  /** True if the pins have used up their memory. */
  get isFull(): boolean {
    let bytes = 0
    for (const pin of this.#open.keys()) bytes += pin.bytes
    return bytes > PINS_BYTES_MAX
  }

  /** @param revoked called if the pin is closed to free memory or disk space */
  open(replicas: readonly ReplicaToPin[], revoked: (reason: string) => void): Pin {
    const pin = new Pin(this.#components, replicas, this.#usesEngineSnapshots)
    this.#open.set(pin, revoked)
    this.#inUse.add(pin)
    return pin
  }

  close(pin: Pin): void {
    if (this.#open.delete(pin)) this.#components.run(this.#release(pin))
  }

  async #release(pin: Pin): Promise<void> {
    await pin.close()
    this.#inUse.delete(pin)
    for (const segment of [...this.#keptSegments]) {
      if (this.#stopped || this.#isNeeded(segment) || !this.#keptSegments.delete(segment)) continue
      await this.#components.remove(segment)
    }
  }

  #isNeeded(segment: number): boolean {
    return [...this.#inUse].some(({ segments }) => segments.has(segment))
  }

  /** Takes over the deletion of a collected segment if a pin needs it. Returns false if none does. */
  keeps(segment: number): boolean {
    if (!this.#isNeeded(segment)) return false
    this.#keptSegments.add(segment)
    return true
  }

  /**
   * Revokes all pins when the disk becomes full, because any engine snapshot keeps old data. A full node can still be
   * exported, so a later pin is revoked only if it keeps a collected segment.
   */
  checkDisk(isFull: boolean): void {
    const wasFull = this.#isDiskFull
    this.#isDiskFull = isFull
    if (!isFull) return
    for (const pin of [...this.#open.keys()])
      if (!wasFull || [...this.#keptSegments].some(segment => pin.segments.has(segment)))
        this.#revoke(pin, 'the node needed the disk space of its old values')
  }

  /**
   * Saves the records that a batch is about to change in the undo logs. The batch must wait for the result.
   *
   * A pin that opens after this call misses the batch, and does not need it: the batch is a checkpoint of changes that
   * the pin has captured, or moves values, or deletes a replica that is not pinned.
   */
  beforeWrite(
    changes: Iterable<DatabaseChange>,
    read: (keys: Uint8Array[]) => Promise<(Uint8Array | undefined)[]>
  ): Promise<void> | undefined {
    const pins = [...this.#inUse].filter(({ undo }) => undo !== undefined)
    if (pins.length === 0) return undefined
    const keys: Uint8Array[] = []
    // An undo log keeps its keys, and a view would keep the buffer of the whole batch.
    for (const [key] of changes)
      if (pins.some(pin => pin.mayRead(key) && !pin.undo!.has(key))) keys.push(Buffer.from(key))
    return read(keys).then(records => {
      for (const pin of pins)
        for (const [index, key] of keys.entries()) if (pin.mayRead(key)) pin.undo!.add(key, records[index] ?? null)
      while (this.isFull) {
        const largest = [...this.#open.keys()].reduce((a, b) => (b.bytes > a.bytes ? b : a))
        this.#revoke(largest, 'too much data has changed for a storage engine without snapshots to keep it in memory')
      }
    })
  }

  #revoke(pin: Pin, reason: string): void {
    const revoked = this.#open.get(pin)!
    this.close(pin)
    revoked(reason)
  }

  /** Closes all pins, and leaves their segments for the next start to delete. */
  stop(): void {
    this.#stopped = true
    for (const pin of [...this.#open.keys()]) this.close(pin)
  }
}
