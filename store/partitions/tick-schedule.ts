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
 * Replicas take turns, so each tick covers only some of them. Under load that is still a hundred replicas, and all
 * writes would wait for them. So a replica that is taking writes uses only one turn in `WRITTEN_TURNS`, and gets that
 * tick with its next input.
 *
 * Pure.
 */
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

interface Activity {
  /** The tick count when the replica last logged an entry. */
  writtenAt: number
  /** How many more ticks the replica stays active without another input. */
  left: number
  /** True if the replica gets a tick with its next input. */
  isDue: boolean
}

export class TickSchedule {
  readonly #replicas: TickedReplicas
  #ticks = 0
  /** The partitions whose replicas may need every tick. */
  readonly #active = new PartitionSet()
  /** Indexed by partition. */
  readonly #activities: Activity[] = []
  /** The partitions whose replicas may have work that can wait. */
  readonly #awake = new PartitionSet()

  constructor(replicas: TickedReplicas) {
    this.#replicas = replicas
  }

  #activity(partition: number): Activity {
    return (this.#activities[partition] ??= { writtenAt: -WRITTEN_TICKS, left: 0, isDue: false })
  }

  /** Called when a partition's replica has logged an entry. */
  written(partition: number): void {
    this.#activity(partition).writtenAt = this.#ticks
  }

  /** Called when a partition's replica has had an input. May tick the replica. */
  touch(partition: number): void {
    this.#active.add(partition)
    this.#activity(partition).left = BUSY_TICKS
    this.wake(partition)
  }

  /** Like `touch`, after an input that leaves only work that can wait. */
  wake(partition: number): void {
    this.#awake.add(partition)
    const activity = this.#activity(partition)
    if (!activity.isDue) return
    activity.isDue = false
    this.#replicas.tick(partition)
  }

  /**
   * Advances by `ticks` ticks. Returns false if no replica is active.
   * @param partitions the number of partitions in the cluster
   */
  run(ticks: number, partitions: number): boolean {
    for (const partition of this.#active.take()) {
      const activity = this.#activities[partition]!
      if (activity.left === 0 || this.#replicas.canDeferTick(partition)) continue
      activity.left--
      this.#active.add(partition)
      this.#replicas.tick(partition)
    }
    for (let count = 0; count < ticks; count++) this.#takeTurns(++this.#ticks, partitions)
    return this.#active.size > 0
  }

  /** Ticks the replicas whose turn it is. */
  #takeTurns(tick: number, partitions: number): void {
    for (const partition of this.#awake.take()) {
      const hasTurn =
        (tick + partition) % REST_TICKS === 0 && !this.#active.has(partition) && !this.#postpones(partition, tick)
      if (!hasTurn || !this.#replicas.isIdle(partition)) this.#awake.add(partition)
      if (hasTurn) this.#replicas.tick(partition)
    }
    for (let partition = tick % SLEEP_TICKS; partition < partitions; partition += SLEEP_TICKS) {
      if (!this.#awake.has(partition)) this.#replicas.tick(partition)
    }
  }

  /** Called on a replica's turn. Returns true if its tick is postponed. */
  #postpones(partition: number, tick: number): boolean {
    const activity = this.#activities[partition]!
    const waits = tick - activity.writtenAt <= WRITTEN_TICKS && this.#replicas.hasMemory()
    activity.isDue = waits && (tick + partition) % (WRITTEN_TURNS * REST_TICKS) === 0
    return waits
  }
}
