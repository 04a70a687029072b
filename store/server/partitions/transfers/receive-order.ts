/**
 * Decides which of its new replicas a node is ready to receive (rule S18).
 *
 * A joiner receives its replicas in the order in which it would keep them (../../../../ring/keep-order.ts). If more
 * nodes join meanwhile, they take the replicas that it has not received yet, so nothing is copied twice. Only the
 * receiver can enforce this order, because each sender knows only its own partitions.
 *
 * A window of replicas is *due*, and it advances as they arrive. It grows while they arrive quickly, so that round
 * trips do not slow down a small cluster, and shrinks again when they do not. Partitions may stall for any length of
 * time, so the window also widens whenever most of it stands still, unless this node is the one that holds it up.
 *
 * Owns one timer, which runs while a sender is waiting.
 */
import type { CancelTimer, Clock } from '../../../../membership/environment/index.ts'
import type { Intake } from '../../replication/state/replica-state.ts'

/** The window, as a share of the node's replicas. A further join can waste at most the replicas in the window. */
const WINDOW_SHARE = 1 / 16
/** A larger window hides round trips, but a node with few replicas must not receive most of them at once. */
const WINDOW_MAX = Object.freeze({ share: 1 / 4, atLeast: 4 })
/** A replica that arrives this soon after it became due makes `QUICK_ADVANCE` more due, instead of one. */
const QUICK_MS = 500
const QUICK_ADVANCE = 3
/** How often the window's progress is checked. */
const CHECK_MS = 2000

export interface ReceiveOrderComponents {
  readonly clock: Clock
  readonly hasData: (partition: number) => boolean
  /** True while this node makes its senders wait for its work limit. */
  readonly isThrottling: () => boolean
  /** Tells a partition's replica that its deferred transfer is due. */
  readonly onDue: (partition: number) => void
}

export class ReceiveOrder {
  readonly #components: ReceiveOrderComponents
  /** The smallest window, within `WINDOW_MAX`. It hides the round trips that start each transfer. */
  readonly #windowMin: number
  /** The partitions that are not due yet, in order. */
  #later = new Set<number>()
  /** The partitions that are due and have not arrived, and since when. */
  readonly #due = new Map<number, number>()
  /** The partitions whose sender was told to wait. Invariant: a subset of `#later`. */
  readonly #deferred = new Set<number>()
  /** The partitions that have received data since the last check. */
  readonly #active = new Set<number>()
  #window = 0
  /** The number of replicas by which quick arrivals have grown the window. */
  #growth = 0
  #cancelTimer: CancelTimer | undefined
  #stopped = false

  constructor(components: ReceiveOrderComponents, { transfersMax }: { readonly transfersMax: number }) {
    this.#windowMin = Math.ceil(transfersMax / 2)
    this.#components = components
  }

  /** Returns the interface for one partition's replica. */
  intakeOf(partition: number): Omit<Intake, 'waitMs' | 'isWarming'> {
    return {
      defers: () => this.#defers(partition),
      received: isComplete => {
        this.#active.add(partition)
        // A repair does not wait for its turn.
        this.#later.delete(partition)
        this.#deferred.delete(partition)
        if (isComplete) this.#arrived(partition)
      }
    }
  }

  /** @param partitions all partitions in which this node has a slot, in keep order. An empty list defers nothing. */
  changeView(partitions: readonly number[]): void {
    this.#later = new Set(partitions.filter(partition => !this.#components.hasData(partition)))
    this.#due.clear()
    this.#growth = 0
    for (const partition of this.#deferred) if (!this.#later.has(partition)) this.#deferred.delete(partition)
    const windowMax = Math.max(WINDOW_MAX.atLeast, Math.ceil(WINDOW_MAX.share * partitions.length))
    this.#window = Math.min(windowMax, Math.max(this.#windowMin, Math.ceil(WINDOW_SHARE * partitions.length)))
    this.#advance(this.#window)
  }

  stop(): void {
    this.#stopped = true
    this.#cancelTimer?.()
  }

  #defers(partition: number): boolean {
    if (!this.#later.has(partition)) return false
    this.#deferred.add(partition)
    if (this.#cancelTimer === undefined) this.#scheduleCheck()
    return true
  }

  #arrived(partition: number): void {
    const dueAt = this.#due.get(partition)
    if (dueAt === undefined) return
    this.#due.delete(partition)
    const isQuick = this.#components.clock.now() - dueAt < QUICK_MS
    const count = isQuick ? QUICK_ADVANCE : this.#growth > 0 ? 0 : 1
    this.#growth += count - 1
    this.#advance(count)
  }

  /** Makes the next `count` partitions due. */
  #advance(count: number): void {
    for (const partition of this.#later) {
      if (count-- === 0) return
      this.#later.delete(partition)
      this.#due.set(partition, this.#components.clock.now())
      if (this.#deferred.delete(partition)) this.#components.onDue(partition)
    }
  }

  #scheduleCheck(): void {
    if (this.#stopped) return
    this.#active.clear()
    this.#cancelTimer = this.#components.clock.setTimer(CHECK_MS, () => {
      this.#cancelTimer = undefined
      const standsStill = 2 * this.#active.size < this.#window && !this.#components.isThrottling()
      if (standsStill) this.#advance(this.#window - this.#active.size)
      if (this.#deferred.size > 0) this.#scheduleCheck()
    })
  }
}
