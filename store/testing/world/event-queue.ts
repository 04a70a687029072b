/**
 * The simulator's event queue: a binary heap ordered by (time, sequence), so that events with equal times run in the
 * order in which they were added.
 *
 * Pure.
 */

/** The process that an event belongs to. Its events are dropped once it is dead, and held while it is paused. */
export interface EventOwner {
  readonly alive: boolean
  readonly paused: boolean
  /** Events that became due during the pause, in order. */
  readonly held: SimulatedEvent[]
}

export interface SimulatedEvent {
  readonly timeMs: number
  /** Invariant: unique, and increasing in the order of `add`. */
  readonly sequence: number
  readonly owner: EventOwner | undefined
  /** After a pause, overdue timers run before the process's other events. */
  isTimer: boolean
  /** Undefined once cancelled. */
  run: (() => void) | undefined
}

const before = (a: SimulatedEvent, b: SimulatedEvent): boolean =>
  a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.sequence < b.sequence)

export class EventQueue {
  /** Invariant: no element sorts before its parent, which is at (index - 1) >> 1. */
  readonly #heap: SimulatedEvent[] = []
  #sequence = 0

  get size(): number {
    return this.#heap.length
  }

  peek(): SimulatedEvent | undefined {
    return this.#heap[0]
  }

  add(timeMs: number, owner: EventOwner | undefined, run: () => void): SimulatedEvent {
    const event: SimulatedEvent = { timeMs, sequence: this.#sequence++, owner, isTimer: false, run }
    const heap = this.#heap
    let index = heap.length
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (!before(event, heap[parent]!)) break
      heap[index] = heap[parent]!
      index = parent
    }
    heap[index] = event
    return event
  }

  /** Cancels the events of a dead process, whose callbacks would keep all its memory until they are due. */
  release(owner: EventOwner): void {
    for (const event of this.#heap) if (event.owner === owner) event.run = undefined
  }

  pop(): SimulatedEvent | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (first === undefined || last === undefined || heap.length === 0) return first
    let index = 0
    for (;;) {
      let child = 2 * index + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child++
      if (!before(heap[child]!, last)) break
      heap[index] = heap[child]!
      index = child
    }
    heap[index] = last
    return first
  }
}
