/**
 * Lets a process exit although it has a client whose node it has closed, and which no other node serves.
 *
 * The program may start the node again, so watches, locks and workers keep waiting while anything else keeps the process
 * alive. Once nothing does, no code is left that could start it, and they end with STORE_CLOSED. Merely exiting would
 * skip the program's cleanup, and a pending top-level `await` would make the exit code 13.
 *
 * Owns one timer.
 */
import type { CancelTimer } from '../../../membership/environment/index.ts'
import type { DetachableClock } from '../base/detachable-clock.ts'
import type { Call } from './call.ts'

/** Longer than any pause between the calls of one operation. */
const QUIET_MS = 1000

interface OrphanCallbacks {
  readonly isOrphaned: () => boolean
  readonly calls: () => readonly Call[]
  /** True while a caller waits for a view. */
  readonly isRefreshing: () => boolean
  /** Ends the operations that have no deadline. Returns true if there were any, apart from calls. */
  readonly lockOut: () => boolean
}

export class Orphan {
  readonly #clock: DetachableClock
  readonly #callbacks: OrphanCallbacks
  /** When the latest call of each kind has failed. */
  readonly #failedAt = { awaited: -Infinity, background: -Infinity }
  #cancelTimer: CancelTimer | undefined

  constructor(clock: DetachableClock, callbacks: OrphanCallbacks) {
    this.#clock = clock
    this.#callbacks = callbacks
  }

  /** Called when no node has responded for the client's deadline. */
  begin(): void {
    this.#clock.detach({ isAwaited: () => this.#isAwaited(), onIdle: isAwaited => this.#onIdle(isAwaited) })
  }

  /** Called when a node responds, or the client is closed. */
  end(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = undefined
    this.#clock.attach()
  }

  /** @param call undefined for a refresh of the view */
  failed(call?: Call): void {
    this.#failedAt[call?.traits.isAwaited === false ? 'background' : 'awaited'] = this.#clock.now()
  }

  /** The program continues when an operation reaches its deadline, and may then start the node. */
  #isAwaited(): boolean {
    const hasJustFailed = this.#failedAt.awaited > this.#clock.now() - QUIET_MS
    return (
      hasJustFailed || this.#callbacks.isRefreshing() || this.#callbacks.calls().some(call => call.traits.isAwaited)
    )
  }

  #onIdle(isAwaited: boolean): void {
    const callbacks = this.#callbacks
    if (!callbacks.isOrphaned()) return this.end()
    const [calls, quietFrom] = [callbacks.calls(), this.#clock.now() - QUIET_MS]
    const hasEndedAny = !isAwaited && callbacks.lockOut()
    if (isAwaited || hasEndedAny || calls.length > 0 || this.#failedAt.background > quietFrom)
      this.#cancelTimer = this.#clock.attached.setTimer(QUIET_MS, () => {})
  }
}
