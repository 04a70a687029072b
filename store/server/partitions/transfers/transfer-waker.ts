/**
 * Connects replicas to the node's transfer schedule, and wakes a waiting transfer when a permit becomes free or the
 * rate limit allows its next chunk. A waiting transfer therefore needs no ticks.
 *
 * Owns one timer for all throttled transfers.
 */
import { type CancelTimer, type Clock, inMicrotask } from '../../../../membership/environment/index.ts'
import { SMALL_REPLICA_BYTES } from '../../replication/protocol/messages.ts'
import type { ScheduledTransfer, Transfers } from '../../replication/state/replica-state.ts'
import type { TransferClaim, TransferSchedule } from './transfer-schedule.ts'

/** The shortest time between two rounds of chunks. */
const PACE_MS = 10
/** The longest time between two rounds. The byte limit may rise while a large chunk is paid for. */
const WAIT_MS_MAX = 1000
/** Rounds are no further apart than this because of the work limit, since repairs do not wait for it. */
const WORK_WAIT_MS_MAX = 50

export interface TransferWakerComponents {
  readonly schedule: TransferSchedule
  readonly clock: Clock
  /** The mean size of this node's replicas. */
  readonly replicaBytes: () => number
  /** Ticks a partition's replica. */
  readonly wake: (partition: number) => void
}

export class TransferWaker {
  readonly #components: TransferWakerComponents
  /** Invariant: the timer is set while any transfer is throttled. */
  #cancelTimer: CancelTimer | undefined
  #cancelDeletionTimer: CancelTimer | undefined
  /** The throttled transfer that is being woken, and may send a chunk. */
  #chosen: object | undefined
  #isOffering = false
  #stopped = false

  constructor(components: TransferWakerComponents) {
    this.#components = components
  }

  /** Returns the schedule's interface for one partition's replica. */
  transfersOf(partition: number): Transfers {
    const { schedule, replicaBytes } = this.#components
    return {
      isPaused: () => schedule.isPaused,
      replicasBeforeRaise: epoch => schedule.replicasBeforeRaise(epoch),
      mayPush: ({ target, isRepair }) =>
        replicaBytes() <= SMALL_REPLICA_BYTES && schedule.takesPush(partition, target, isRepair),
      acquire: sender => schedule.acquire(sender, this.#claim(partition, sender)),
      release: sender => {
        if (schedule.release(sender)) this.#offerPermits()
      },
      ready: (sender, now) => {
        const hasTurn = sender === this.#chosen || schedule.isUnthrottled(now, sender.isRepair)
        if (hasTurn && schedule.reserve(sender, now)) return true
        schedule.throttle(sender, this.#claim(partition, sender))
        this.#awaitRate(now)
        return false
      },
      admit: (sender, now, bytes) => schedule.admit(sender, now, bytes),
      spend: (now, bytes) => {
        schedule.rate.sent(now, bytes)
      },
      advanced: (at, bytes) => {
        schedule.progress.bytes += bytes
        schedule.progress.at = Math.max(schedule.progress.at, at)
      },
      worked: (now, workload) => {
        schedule.rate.worked(now, workload)
      }
    }
  }

  /** Counts a step of a deletion. Resolves when the work limit allows the next, and never after `stop`. */
  paceDeletion(records: number): Promise<void> {
    const { schedule, clock } = this.#components
    schedule.rate.worked(clock.now(), { bytes: 0, records, replicas: 0 })
    const waitMs = schedule.rate.work.availableInMs(clock.now())
    // The deleter may have stopped waiting for the previous timer.
    this.#cancelDeletionTimer?.()
    return new Promise(resolve => {
      if (waitMs === 0) resolve()
      else this.#cancelDeletionTimer = clock.setTimer(waitMs, resolve)
    })
  }

  stop(): void {
    this.#stopped = true
    this.#cancelDeletionTimer?.()
    this.#cancelTimer?.()
  }

  #claim(partition: number, { target, liveReplicas, isRepair }: ScheduledTransfer): TransferClaim {
    return { partition, liveReplicas, isRepair, rank: this.#components.schedule.rankOf(partition, target) }
  }

  /** Offers free permits to the most urgent transfers, after the releasing replica has finished its current input. */
  #offerPermits(): void {
    if (this.#isOffering) return
    this.#isOffering = true
    inMicrotask(() => {
      this.#isOffering = false
      const { schedule, wake } = this.#components
      for (let left = schedule.waiting; left > 0 && !this.#stopped; left--) {
        const partition = schedule.next()
        if (partition === undefined) return
        wake(partition)
      }
    })
  }

  #awaitRate(now: number): void {
    if (this.#stopped) return
    const { schedule, clock, wake } = this.#components
    const { bytes, work } = schedule.rate
    const waitMs = Math.max(
      PACE_MS,
      Math.min(bytes.availableInMs(now), WAIT_MS_MAX),
      Math.min(work.availableInMs(now), WORK_WAIT_MS_MAX)
    )
    this.#cancelTimer ??= clock.setTimer(waitMs, () => {
      this.#cancelTimer = undefined
      for (const [sender, { partition }] of schedule.takeThrottled(clock.now())) {
        this.#chosen = sender
        wake(partition)
      }
      this.#chosen = undefined
      if (schedule.hasThrottled) this.#awaitRate(clock.now())
    })
  }
}
