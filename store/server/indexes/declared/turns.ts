/**
 * Decides which task of a thread runs its next slice. Writes and queries alternate, so neither starves the other, and the
 * tasks of each kind take turns. A task runs its first slice at once, so a query takes its snapshot in the order of the
 * calls, and a short one never waits.
 *
 * Pure: its owner provides the pauses.
 */
import type { Pause, Steps } from './steps.ts'

export interface Task {
  readonly kind: 'query' | 'write'
  readonly steps: Steps<unknown>
  readonly resolve: (result: unknown) => void
  readonly reject: (error: unknown) => void
}

interface Progress {
  pause: Pause
  /** The number of its latest turn. */
  turn: number
}

/** Further large queries wait for one of these to end, which bounds the memory of all queries together. */
const LARGE_QUERIES_MAX = 2

export class Turns {
  readonly #later: (callback: () => void) => void
  /** The paused tasks, oldest first. */
  readonly #tasks = new Map<Task, Progress>()
  #turn = 0
  #isScheduled = false

  /** @param later calls back after the messages that have arrived meanwhile */
  constructor(later: (callback: () => void) => void) {
    this.#later = later
  }

  start(task: Task): void {
    this.#tasks.set(task, { pause: 'working', turn: 0 })
    this.#advance(task)
    this.#schedule()
  }

  /** Ends a task at its current pause, and rejects it. */
  cancel(task: Task, reason: Error): void {
    if (this.#tasks.has(task)) this.#advance(task, reason)
  }

  #schedule(): void {
    if (this.#isScheduled || this.#tasks.size === 0) return
    this.#isScheduled = true
    this.#later(() => {
      this.#isScheduled = false
      this.#round()
      this.#schedule()
    })
  }

  #round(): void {
    const write = this.#next('write')
    if (write !== undefined && this.#advance(write) === 'blocked') {
      // It waits for the oldest queries, so they get its turn.
      const oldest = this.#tasks.keys().find(({ kind }) => kind === 'query')
      if (oldest !== undefined) this.#advance(oldest)
    }
    const query = this.#next('query')
    if (query !== undefined) this.#advance(query)
  }

  /** Returns the task that has waited longest for a turn. */
  #next(kind: Task['kind']): Task | undefined {
    let next: Task | undefined
    let earliest = Infinity
    let large = 0
    for (const [task, { pause, turn }] of this.#tasks) {
      if (task.kind !== kind || (pause === 'large' && ++large > LARGE_QUERIES_MAX) || turn >= earliest) continue
      next = task
      earliest = turn
    }
    return next
  }

  /** Returns undefined if the task has ended. */
  #advance(task: Task, interruption?: Error): Pause | undefined {
    let step: IteratorResult<Pause, unknown>
    try {
      step = interruption === undefined ? task.steps.next() : task.steps.throw(interruption)
    } catch (error) {
      this.#tasks.delete(task)
      return void task.reject(error)
    }
    if (step.done === true) {
      this.#tasks.delete(task)
      return void task.resolve(step.value)
    }
    this.#tasks.set(task, { pause: step.value, turn: ++this.#turn })
    return step.value
  }
}
