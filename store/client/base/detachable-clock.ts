/**
 * The real clock of a client from `node.connect()`. While it is detached, its timers do not keep the process alive.
 *
 * Owns its timers, and one `beforeExit` listener for all detached clocks.
 */
import { type CancelTimer, type Clock, createRealClock } from '../../../membership/environment/index.ts'

/** The option of `connect` by which a node provides the clock. */
export const CLOCK = Symbol('clock')

interface IdleListener {
  /** True if the program may be waiting for an operation of this client that has a deadline. */
  readonly isAwaited: () => boolean
  /** Called whenever the process is about to exit because it has nothing left to do. */
  readonly onIdle: (isAnyAwaited: boolean) => void
}

/** The detached clocks, with their callbacks. A listener for each would cause a warning from the eleventh on. */
const detached = new Map<DetachableClock, IdleListener>()

function beforeExit(): void {
  const listeners = [...detached.values()]
  const isAnyAwaited = listeners.some(({ isAwaited }) => isAwaited())
  for (const { onIdle } of listeners) onIdle(isAnyAwaited)
}

/**
 * Keeps the process alive until the returned function is called. An operation with a deadline needs this while it waits
 * for background work, because it then has no call of its own that orphan.ts could see.
 */
export const keepAlive = (clock: Clock): CancelTimer =>
  clock instanceof DetachableClock ? clock.attached.setTimer(Number.MAX_SAFE_INTEGER, () => {}) : () => {}

export class DetachableClock implements Clock {
  /** Its timers always keep the process alive. */
  readonly attached = createRealClock()
  readonly now = this.attached.now
  readonly wallNow = this.attached.wallNow
  readonly afterTurn = this.attached.afterTurn!
  #current = this.attached
  /** For each pending timer, a function that moves it to the current clock. */
  readonly #timers = new Set<() => void>()

  setTimer(delayMs: number, callback: () => void, slackMs?: number): CancelTimer {
    const dueAt = this.now() + delayMs
    const fire = (): void => {
      this.#timers.delete(move)
      callback()
    }
    const move = (): void => {
      cancel()
      cancel = this.#current.setTimer(dueAt - this.now(), fire, slackMs)
    }
    let cancel = this.#current.setTimer(delayMs, fire, slackMs)
    this.#timers.add(move)
    return () => {
      this.#timers.delete(move)
      cancel()
    }
  }

  detach(listener: IdleListener): void {
    if (detached.has(this)) return
    if (detached.size === 0) process.on('beforeExit', beforeExit)
    detached.set(this, listener)
    this.#use(createRealClock({ unref: true }))
  }

  attach(): void {
    if (!detached.delete(this)) return
    if (detached.size === 0) process.off('beforeExit', beforeExit)
    this.#use(this.attached)
  }

  #use(clock: Clock): void {
    this.#current = clock
    for (const move of this.#timers) move()
  }
}
