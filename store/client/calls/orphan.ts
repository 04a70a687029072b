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
import { isInternalKey } from '../../protocol/internal-keys.ts'
import { QUEUE_COMMAND } from '../../protocol/queue-records.ts'
import type { DetachableClock } from '../detachable-clock.ts'
import type { Call } from './call.ts'

/** Longer than any pause between the calls of one operation. */
const QUIET_MS = 1000

interface OrphanHost {
  readonly isOrphaned: () => boolean
  readonly calls: () => readonly Call[]
  /** True during a refresh of the view, or an operation that was passed to `Runner.foreground`. */
  readonly hasForeground: () => boolean
  /** Ends the operations that have no deadline. Returns true if there were any, apart from calls. */
  readonly lockOut: () => boolean
}

/** True for the kinds of call that watches, locks, workers and leases repeat without end. */
function isBackground({ isRenewal, deadline, payload }: Call): boolean {
  if (isRenewal || deadline === Infinity) return true
  switch (payload.kind) {
    case 'run':
      return payload.command !== QUEUE_COMMAND && isInternalKey(payload.tag)
    case 'read':
      return payload.keys.every(isInternalKey)
    case 'write':
      return payload.operations.every(({ key }) => isInternalKey(key))
    case 'scan':
      return payload.scan.only === 'records'
    default:
      return false
  }
}

export class Orphan {
  readonly #clock: DetachableClock
  readonly #host: OrphanHost
  /** When the latest call of each kind has failed. */
  readonly #failedAt = { foreground: -Infinity, background: -Infinity }
  #cancelTimer: CancelTimer | undefined

  constructor(clock: DetachableClock, host: OrphanHost) {
    this.#clock = clock
    this.#host = host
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

  /** @param call undefined for the operations of `hasForeground` */
  failed(call?: Call): void {
    this.#failedAt[call !== undefined && isBackground(call) ? 'background' : 'foreground'] = this.#clock.now()
  }

  /** The program continues when an operation reaches its deadline, and may then start the node. */
  #isAwaited(): boolean {
    const hasJustFailed = this.#failedAt.foreground > this.#clock.now() - QUIET_MS
    return hasJustFailed || this.#host.hasForeground() || !this.#host.calls().every(isBackground)
  }

  #onIdle(isAwaited: boolean): void {
    const host = this.#host
    if (!host.isOrphaned()) return this.end()
    const [calls, quietFrom] = [host.calls(), this.#clock.now() - QUIET_MS]
    const hasEndedAny = !isAwaited && host.lockOut()
    if (isAwaited || hasEndedAny || calls.length > 0 || this.#failedAt.background > quietFrom)
      this.#cancelTimer = this.#clock.attached.setTimer(QUIET_MS, () => {})
  }
}
