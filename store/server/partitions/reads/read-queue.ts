/**
 * Runs the reads of pins a few at a time, so that they leave room for gets and puts.
 *
 * Owns: the queued reads, and the timers of its delays.
 */
import { type Clock, TimerSet } from '../../../../membership/environment/index.ts'

/** Maximum memory of the queued reads, in bytes. A single read may be larger. */
const QUEUED_BYTES_MAX = 32 * 1024 * 1024
/** The approximate memory of a read without its keys. */
const READ_BYTES = 2048
const DELAY_MS_MAX = 100

export interface ReadQueueComponents {
  readonly clock: Clock
  /** Runs disk work, and runs it again after a transient error. Any other error stops the node. */
  readonly runOnDisk: (work: () => Promise<void>) => void
  /**
   * Set for a queue of low priority: returns the number of responses that the node has sent to other clients. While it
   * rises, each read is followed by a delay as long as the read.
   */
  readonly foregroundCount?: () => number
}

export class ReadQueue {
  readonly #components: ReadQueueComponents
  /** The queued reads in order, with their sizes. */
  readonly #queue = new Map<() => Promise<void>, number>()
  #queuedBytes = 0
  readonly #timers: TimerSet
  #free: number

  constructor(components: ReadQueueComponents, readsAtOnce: number) {
    this.#components = components
    this.#timers = new TimerSet(components.clock)
    this.#free = readsAtOnce
  }

  /** Returns false if too many reads are queued. */
  add(read: () => Promise<void>, keyBytes: number): boolean {
    const bytes = READ_BYTES + keyBytes
    if (this.#queue.size > 0 && this.#queuedBytes + bytes > QUEUED_BYTES_MAX) return false
    this.#queue.set(read, bytes)
    this.#queuedBytes += bytes
    this.#startReads()
    return true
  }

  #startReads(): void {
    const { clock, runOnDisk, foregroundCount } = this.#components
    for (const [read, bytes] of this.#queue) {
      if (this.#free <= 0) return
      this.#queue.delete(read)
      this.#queuedBytes -= bytes
      this.#free--
      const [startedAt, count] = [clock.now(), foregroundCount?.()]
      runOnDisk(async () => {
        await read()
        if (foregroundCount?.() === count) this.#next()
        else this.#delay(Math.min(DELAY_MS_MAX, clock.now() - startedAt))
      })
    }
  }

  #delay(ms: number): void {
    if (this.#free === -Infinity) return
    this.#timers.set(ms, () => {
      this.#next()
    })
  }

  #next(): void {
    this.#free++
    this.#startReads()
  }

  /** Starts no more reads. */
  stop(): void {
    this.#free = -Infinity
    this.#queue.clear()
    this.#timers.cancelAll()
  }
}
