/**
 * Runs a process in rounds of virtual time, so that the order of its events does not depend on the machine.
 *
 * What is sent or asked of the disk in one round arrives in the next. Disk requests run between the rounds, one at a
 * time, while nothing else does. The time stands still within a round.
 *
 * Owns: the real event loop. The thread pool must have one thread, so that it completes its requests in order.
 */
import { access } from 'node:fs/promises'
import { setImmediate as inRealTurn } from 'node:timers'
import { setImmediate as realTurn } from 'node:timers/promises'
import type { CancelTimer } from '../../../membership/environment/index.ts'
import type { PoolRequest } from '../../../store/server/storage/base/pool-monitor.ts'
import { EventQueue } from '../../../store/testing/world/event-queue.ts'

/** Code that yields to the event loop again and again gets this many turns per round, so that time still passes. */
const TURNS_MAX = 8

type Task = () => void

export class Lockstep {
  /** The virtual duration of a round. */
  roundMs = 1
  #nowMs = 0
  #phase: 'events' | 'disk' = 'events'
  readonly #timers = new EventQueue()
  readonly #arrivals: Task[] = []
  readonly #nextTurn: Task[] = []
  readonly #requests: (() => Promise<void>)[] = []

  readonly now = (): number => this.#nowMs

  readonly after = (delayMs: number, task: Task): CancelTimer => {
    // As in Node.js, a timer waits for at least a millisecond.
    const timer = this.#timers.add(this.#nowMs + Math.max(1, delayMs), undefined, task)
    return () => {
      timer.run = undefined
    }
  }

  /** Replaces `setImmediate`. */
  readonly immediate = (task: Task): void => {
    this.#nextTurn.push(task)
  }

  /** Starts real I/O after this round, and settles in the next. A request that is part of another starts at once. */
  readonly request: PoolRequest = start => {
    if (this.#phase === 'disk') return start()
    return new Promise((resolve, reject) => {
      this.#requests.push(async () => {
        try {
          const result = await start()
          this.inNextRound(() => resolve(result))
        } catch (error) {
          this.inNextRound(() => reject(error))
        }
      })
    })
  }

  inNextRound(task: Task): void {
    this.#arrivals.push(task)
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise(resolve => this.after(delayMs, resolve))
  }

  /** Runs rounds until `main` has settled, and waits for `afterRound` after each. */
  async run<Result>(main: () => Promise<Result>, afterRound: () => Promise<void> | undefined): Promise<Result> {
    let settled: Promise<Result> | undefined
    this.inNextRound(() => {
      const result = main()
      const finish = (): void => void (settled = result)
      result.then(finish, finish)
    })
    while (settled === undefined) {
      await this.#round()
      await afterRound()
    }
    return await settled
  }

  async #round(): Promise<void> {
    this.#nowMs = this.#nextRoundAtMs()
    const tasks = this.#arrivals.splice(0)
    while ((this.#timers.peek()?.timeMs ?? Infinity) <= this.#nowMs) {
      const timer = this.#timers.pop()!
      // An earlier task of this round may still cancel the timer.
      if (timer.run !== undefined) tasks.push(() => timer.run?.())
    }
    await runTasks(tasks)
    for (let turn = 0; turn < TURNS_MAX && this.#nextTurn.length > 0; turn++) await runTasks(this.#nextTurn.splice(0))
    this.#phase = 'disk'
    for (const request of this.#requests.splice(0)) await request()
    this.#phase = 'events'
  }

  /** Skips the time in which nothing would happen. */
  #nextRoundAtMs(): number {
    if (this.#arrivals.length + this.#nextTurn.length > 0) return this.#nowMs + this.roundMs
    for (let timer = this.#timers.peek(); timer !== undefined; timer = this.#timers.peek()) {
      if (timer.run !== undefined) return timer.timeMs
      this.#timers.pop()
    }
    throw new Error('the workload waits for something that is not part of the lockstep')
  }
}

/**
 * Gives each task a callback of the real event loop, so that its promise callbacks run before the next task. Then waits
 * for the file operations that bypass `request`, such as reading a backup, which therefore take no virtual time.
 */
async function runTasks(tasks: readonly Task[]): Promise<void> {
  for (const task of tasks) inRealTurn(task)
  await realTurn()
  while (process.getActiveResourcesInfo().some(name => name.includes('Req'))) {
    // This request queues behind the others, so the wait uses no CPU.
    await access('.')
    await realTurn()
  }
}
