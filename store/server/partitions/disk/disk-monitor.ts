/**
 * Monitors the free space on a node's disk, and decides when the node is nearly full.
 *
 * Part of the disk is reserved, because deleting keys and reclaiming their space both require writes. The *headroom* is
 * the free space above the reserve, minus the data that is accepted but not yet written. The node is nearly full when
 * the headroom reaches zero, and recovers at 1.25 times the reserve.
 *
 * The disk is measured every second while the node takes writes or is short of space, and every five seconds otherwise.
 * It is also measured as soon as writes may have used an eighth of the headroom. Between measurements, accepted bytes
 * are subtracted from the last result.
 *
 * Owns a timer and the measurements in flight.
 */
import type { CancelTimer, Clock, Log } from '../../../../membership/environment/index.ts'
import { entryBytes } from '../../log/entries.ts'
import { marginOf, recoveryOf, reserveOf } from '../../../protocol/cluster/disk-reserve.ts'
import type { GroupMessage } from '../../replication/protocol/messages.ts'
import { AMPLE_HEADROOM_BYTES, isNewData, WRITE_AMPLIFICATION } from '../../replication/state/disk-quotas.ts'
import { binarySize } from '../../../../membership/base/index.ts'
import type { DiskSpace } from '../../../protocol/cluster/status-parts.ts'

/** Measures the disk that holds a node's data. */
export interface DiskGauge {
  /** Returns the size of the file system, and the bytes that this process may still write to it. */
  capacity(): Promise<{ readonly totalBytes: number; readonly freeBytes: number }>
  /** Returns the bytes that the node's files occupy. */
  usedBytes(): Promise<number>
}

export interface DiskMonitorComponents {
  readonly gauge: DiskGauge | undefined
  readonly clock: Clock
  readonly log: Log
  /** Bytes that the node has accepted but not yet logged or applied. */
  readonly pendingBytes: () => number
  /**
   * Called after each measurement with the headroom: 0 while the node is nearly full, or Infinity if the measurement
   * failed.
   */
  readonly measured: (headroomBytes: number) => void
}

const BUSY_POLL_MS = 1000
const IDLE_POLL_MS = 4000
/** An idle poll may be delayed by this much, to share a wakeup with another timer. */
const IDLE_SLACK_MS = 1000
/**
 * The delay between walks of the directory. It grows by a millisecond per `WALK_BYTES_PER_MS`, which is 4 ms per
 * LevelDB file. That keeps the walks of a large directory below 2% of the event loop.
 */
const WALK_DELAY_MS = 4000
const WALK_BYTES_PER_MS = 512 * 1024

/** Approximate bytes of the entries and values in a message. */
export function dataBytes(message: GroupMessage): number {
  let bytes = 0
  if (message.kind === 'append' || message.kind === 'catchUp' || message.kind === 'delta')
    for (const entry of message.entries) bytes += entryBytes(entry)
  if (message.kind === 'chunk') bytes += message.items.length + message.retries.length
  if (message.kind === 'delta') for (const { key, value } of message.items) bytes += key.length + value.length
  return bytes
}

/** True if a message has new values that this replica lacks. `last` is the replica's last log index. */
function carriesNewData(message: GroupMessage, last: number): boolean {
  switch (message.kind) {
    case 'append':
    case 'catchUp':
      return message.entries.some(
        ({ seq, body }) => seq > last && body.kind === 'write' && body.operations?.some(isNewData) === true
      )
    case 'chunk':
    case 'delta':
      return message.items.length > 0
    default:
      return false
  }
}

export class DiskMonitor {
  readonly #components: DiskMonitorComponents
  #capacity: { readonly totalBytes: number; readonly freeBytes: number; readonly reserveBytes: number } | undefined
  #usedBytes: number | undefined
  /** The used and the free bytes together, at the last walk. The node's own writes do not change the sum. */
  #usableBytes: number | undefined
  #full = false
  /** The free bytes at the last measurement, minus the bytes that were pending when it started. */
  #availableBytes = Infinity
  /** The disk space that all data accepted since startup may take: now, and when the last measurement started. */
  #acceptedBytes = 0
  #acceptedBeforeBytes = 0
  /** The next measurement is due when `#acceptedBytes` exceeds this. */
  #dueBytes = Infinity
  /** True if the directory may have changed since the last walk started. */
  #changed = true
  #nextWalkAt = -Infinity
  #measuring = false
  #stopped = false
  /** The measurements whose last attempt failed, so that each failure is logged only once. */
  readonly #failing = new Set<string>()
  #cancel: CancelTimer = () => {}

  constructor(components: DiskMonitorComponents) {
    this.#components = components
  }

  /** Resolves after the first measurement of the free space. */
  async start(): Promise<void> {
    if (this.#components.gauge !== undefined) await this.#measure(this.#components.gauge)
  }

  stop(): void {
    this.#stopped = true
    this.#cancel()
  }

  get full(): boolean {
    return this.#full
  }

  get space(): DiskSpace {
    return {
      ...(this.#usedBytes === undefined ? {} : { usedBytes: this.#usedBytes }),
      ...this.#capacity,
      full: this.#full
    }
  }

  /** The bytes left above the reserve: 0 while the node is nearly full, or Infinity if unknown. */
  get headroomBytes(): number {
    return this.#full ? 0 : Math.max(1, this.#estimateBytes - (this.#capacity?.reserveBytes ?? 0))
  }

  /** The part of the headroom that new replicas must leave free. Undefined if the disk is not measured. */
  get marginBytes(): number | undefined {
    if (this.#capacity === undefined) return undefined
    const { freeBytes, reserveBytes } = this.#capacity
    return marginOf(Math.max(this.#usableBytes ?? 0, freeBytes) - reserveBytes, reserveBytes)
  }

  /** The bytes that will be free once all accepted data is written. */
  get #estimateBytes(): number {
    return this.#availableBytes - (this.#acceptedBytes - this.#acceptedBeforeBytes)
  }

  /** Counts data that the node is about to write. */
  accept(bytes: number): void {
    this.#acceptedBytes += WRITE_AMPLIFICATION * bytes
  }

  /**
   * Counts the data in a peer's message. Returns false if the message must be dropped because it would use too much of
   * the reserve. Its sender will retry. Leaders stop sending new writes before that point, so this only affects
   * catching up, and leaders that have missed a report.
   *
   * Uncommitted entries may use more of the reserve, because no later delete can commit before they do.
   * @param last the last index of the partition's log on this node
   */
  receive(message: GroupMessage, last: number): boolean {
    if (this.#capacity === undefined) return true
    const bytes = dataBytes(message)
    if (bytes === 0) return true
    const isUncommitted = message.kind === 'append' && message.prev.seq >= message.commit
    const floorBytes = this.#capacity.reserveBytes / (isUncommitted ? 4 : 2)
    if (this.#estimateBytes - WRITE_AMPLIFICATION * bytes < floorBytes && carriesNewData(message, last)) return false
    this.accept(bytes)
    return true
  }

  /** True if `receive` would accept this many bytes of any message. */
  hasRoomFor(bytes: number): boolean {
    return this.#estimateBytes - WRITE_AMPLIFICATION * bytes >= (this.#capacity?.reserveBytes ?? 0) / 2
  }

  /** Makes a measurement due at the next `flush`. */
  expedite(): void {
    this.#dueBytes = -Infinity
  }

  /** Measures the disk if that is due. Called at the end of a turn, when `pendingBytes` includes all accepted data. */
  flush(): void {
    if (this.#acceptedBytes > this.#dueBytes) void this.#measure(this.#components.gauge!)
  }

  async #measure(gauge: DiskGauge): Promise<void> {
    if (this.#measuring || this.#stopped) return
    const { clock, pendingBytes, measured } = this.#components
    this.#measuring = true
    this.#cancel()
    const acceptedBytes = this.#acceptedBytes
    const pending = pendingBytes()
    const capacity = await this.#attempt('free space', () => gauge.capacity())
    this.#measuring = false
    if (this.#stopped) return
    const wasWritten = this.#acceptedBytes > this.#acceptedBeforeBytes
    this.#changed ||= wasWritten || capacity?.freeBytes !== this.#capacity?.freeBytes
    this.#capacity = capacity === undefined ? undefined : { ...capacity, reserveBytes: reserveOf(capacity.totalBytes) }
    this.#availableBytes = (capacity?.freeBytes ?? Infinity) - pending
    this.#acceptedBeforeBytes = acceptedBytes
    this.#updateFull()
    const { headroomBytes } = this
    const isIdle = !wasWritten && headroomBytes >= AMPLE_HEADROOM_BYTES
    // Another program may fill the disk while this node is idle, so the first write after an idle period triggers a
    // measurement.
    this.#dueBytes =
      this.#acceptedBytes + (isIdle ? 0 : (this.#full ? this.#capacity!.reserveBytes : headroomBytes) / 8)
    this.#cancel = clock.setTimer(
      isIdle ? IDLE_POLL_MS : BUSY_POLL_MS,
      () => {
        void this.#measure(gauge)
      },
      isIdle ? IDLE_SLACK_MS : 0
    )
    measured(headroomBytes)
    if (this.#changed && clock.now() >= this.#nextWalkAt) void this.#walk(gauge)
  }

  /** Decides whether the node is nearly full, and logs any change. */
  #updateFull(): void {
    const { freeBytes, reserveBytes = 0 } = this.#capacity ?? {}
    const full = this.#full ? this.#estimateBytes < recoveryOf(reserveBytes) : this.#estimateBytes <= reserveBytes
    if (full === this.#full) return
    this.#full = full
    const { log } = this.#components
    if (!full) log.info({ freeBytes }, 'this node accepts new data again')
    else {
      const next = `delete keys, free or add disk space, or add nodes; the node recovers by itself when ${binarySize(recoveryOf(reserveBytes))} are free`
      log.warn(
        { freeBytes, reserveBytes, next },
        'the disk is nearly full: this node refuses new data and new replicas, and still serves reads and deletes'
      )
    }
  }

  async #walk(gauge: DiskGauge): Promise<void> {
    const { clock } = this.#components
    this.#changed = false
    this.#nextWalkAt = Infinity
    const freeBytes = this.#capacity?.freeBytes
    this.#usedBytes = await this.#attempt('size of the data directory', () => gauge.usedBytes())
    this.#changed ||= this.#usedBytes === undefined
    if (freeBytes !== undefined && this.#usedBytes !== undefined) this.#usableBytes = this.#usedBytes + freeBytes
    this.#nextWalkAt = clock.now() + WALK_DELAY_MS + (this.#usedBytes ?? 0) / WALK_BYTES_PER_MS
  }

  /**
   * A failed measurement must not stop a working node. If the disk itself has failed, the next write will detect it.
   */
  async #attempt<Result>(what: string, measure: () => Promise<Result>): Promise<Result | undefined> {
    try {
      const result = await measure()
      this.#failing.delete(what)
      return result
    } catch (error) {
      if (!this.#failing.has(what) && !this.#stopped)
        this.#components.log.warn({ error }, `the ${what} could not be measured; retrying`)
      this.#failing.add(what)
      return undefined
    }
  }
}
