/**
 * Decides which replicas get a tick. Ticking a thousand replicas ten times a second would cost more than their real
 * work. A replica is
 *
 * - *active* while it may have to retransmit something. It gets every tick, for up to `BUSY_TICKS` after its last
 *   input.
 * - *awake* while it has work that can wait, such as applying committed entries. It gets one tick in `REST_TICKS`.
 * - *asleep* otherwise. It gets one tick in `SLEEP_TICKS`, which should find nothing to do.
 *
 * A handover that is waiting for a permit, the rate limit or a grace period is not active. It is woken explicitly
 * (transfer-waker.ts).
 *
 * Replicas take turns, so each tick covers only some of them. A replica that is taking writes uses only one turn in
 * `WRITTEN_TURNS`, so that it applies more entries at a time.
 *
 * Pure.
 */
import { PARTITIONS_MAX } from '../../../ring/index.ts'
import { PartitionSet } from './partition-set.ts'

const BUSY_TICKS = 10
const REST_TICKS = 10
const SLEEP_TICKS = 600
/**
 * A replica counts as taking writes for this many ticks after it logs an entry. A leader would not send its commit index
 * any sooner.
 */
const WRITTEN_TICKS = 8
const WRITTEN_TURNS = 3

export interface TickedReplicas {
  /** True if whatever a tick would do can wait. */
  canDeferTick(partition: number): boolean
  /** True if a tick would do nothing. */
  isIdle(partition: number): boolean
  /** True if the logs are within their memory budget, so that applying can wait. */
  hasMemory(): boolean
  /** Ticks a partition's replica, if there is one. */
  tick(partition: number): void
}

export class TickSchedule {
  readonly #replicas: TickedReplicas
  #ticks = 0
  /** The partitions whose replicas may need every tick. */
  readonly #active = new PartitionSet()
  /** By partition: how many more ticks the replica stays active without another input. */
  readonly #left = new Uint8Array(PARTITIONS_MAX)
  /** By partition: the tick count up to which the replica counts as taking writes. */
  readonly #writtenUntil = new Uint32Array(PARTITIONS_MAX)
  /** The partitions whose replicas may have work that can wait. Those in one set have their turn at the same tick. */
  readonly #awake = Array.from({ length: REST_TICKS }, () => new PartitionSet())

  constructor(replicas: TickedReplicas) {
    this.#replicas = replicas
  }

  /** True if a replica may need the next tick. */
  get hasActive(): boolean {
    return this.#active.size > 0
  }

  /** Called when a partition's replica has logged an entry, which it will have to apply. */
  written(partition: number): void {
    this.#writtenUntil[partition] = this.#ticks + WRITTEN_TICKS
    // A replica that has used up its ticks may be waiting for a timeout, which writes must not postpone.
    if (this.#left[partition] === 0) this.touch(partition)
    else this.#awakeWith(partition).add(partition)
  }

  /** Called when a partition's replica has had an input. */
  touch(partition: number): void {
    this.#active.add(partition)
    this.#left[partition] = BUSY_TICKS
    this.#awakeWith(partition).add(partition)
  }

  /** The awake partitions that share this partition's turn. */
  #awakeWith(partition: number): PartitionSet {
    return this.#awake[partition % REST_TICKS]!
  }

  /**
   * Advances by `ticks` ticks. Returns false if no replica is active.
   * @param partitions the number of partitions in the cluster
   */
  run(ticks: number, partitions: number): boolean {
    for (const partition of this.#active.take()) {
      if (this.#left[partition] === 0 || this.#replicas.canDeferTick(partition)) continue
      this.#left[partition]!--
      this.#active.add(partition)
      this.#replicas.tick(partition)
    }
    for (let count = 0; count < ticks; count++) this.#takeTurns(++this.#ticks, partitions)
    return this.hasActive
  }

  /** Ticks the replicas whose turn it is. */
  #takeTurns(tick: number, partitions: number): void {
    // A partition has its turn when `tick + partition` is a multiple of `REST_TICKS`.
    const awake = this.#awakeWith(REST_TICKS - (tick % REST_TICKS))
    for (const partition of awake.take()) {
      const hasTurn = !this.#active.has(partition) && !this.#postpones(partition, tick)
      if (!hasTurn || !this.#replicas.isIdle(partition)) awake.add(partition)
      if (hasTurn) this.#replicas.tick(partition)
    }
    for (let partition = tick % SLEEP_TICKS; partition < partitions; partition += SLEEP_TICKS) {
      if (!this.#awakeWith(partition).has(partition)) this.#replicas.tick(partition)
    }
  }

  /** Called on a replica's turn. Returns true if its tick is postponed. */
  #postpones(partition: number, tick: number): boolean {
    const isWritten = tick <= this.#writtenUntil[partition]! && this.#replicas.hasMemory()
    return isWritten && (tick + partition) % (WRITTEN_TURNS * REST_TICKS) !== 0
  }
}
