/**
 * Runs the rules of a conformance suite one at a time, so that a faulty plugin fails a rule and not the process.
 *
 * A rule also fails if it stops making progress, or if an error that it cannot catch occurs while it runs: one in a
 * callback, in a promise that nothing awaits, or in one of the plugin's own timers.
 *
 * Owns: a timer and a listener for uncaught exceptions, while a rule runs.
 */
import { type CancelTimer, type Clock, createRealClock, nextTurn } from '../../../membership/environment/index.ts'

/** A rule that makes no progress for this long is waiting for a promise that will never settle. */
const STALL_MS = 30_000

export class Supervisor {
  readonly #clock: Pick<Clock, 'setTimer'>
  /** The first error of the current rule. Later errors are usually its consequences. */
  #failure: { readonly error: unknown } | undefined
  #cleanups: (() => unknown)[] = []
  #onStall: (() => void) | undefined
  #cancelTimer: CancelTimer | undefined
  #hasStalled = false

  constructor(clock: Pick<Clock, 'setTimer'> = createRealClock()) {
    this.#clock = clock
  }

  /** True once a rule was abandoned. It may still be using the plugin, so no other rule should run. */
  get hasStalled(): boolean {
    return this.#hasStalled
  }

  /** Runs a rule and its cleanups, and throws the first error. */
  async run(rule: () => void | Promise<void>): Promise<void> {
    this.#failure = undefined
    const stalled = new Promise<void>(resolve => {
      this.#onStall = () => {
        this.#hasStalled = true
        this.#fail(new Error(`a call did not finish within ${STALL_MS / 1000} s, so the remaining rules were not run`))
        resolve()
      }
    })
    // Unhandled rejections arrive here too, unless the program handles them itself.
    process.on('uncaughtException', this.#fail)
    this.progressed()
    await Promise.race([this.#attempt(rule), stalled])
    await Promise.race([Promise.all(this.#cleanups.splice(0).map(cleanup => this.#attempt(cleanup))), stalled])
    this.#onStall = undefined
    this.#cancelTimer?.()
    // Node.js reports unhandled rejections at the end of the turn.
    await nextTurn()
    process.off('uncaughtException', this.#fail)
    this.#throwFailure()
  }

  /** Restarts the time limit. A rule calls it between steps that may take long together. */
  progressed(): void {
    this.#cancelTimer?.()
    if (this.#onStall !== undefined) this.#cancelTimer = this.#clock.setTimer(STALL_MS, this.#onStall)
  }

  /** Runs `cleanup` after the current rule, however that ends. */
  defer(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup)
  }

  /** Wraps a callback for a plugin, so that its errors fail the rule instead of being thrown into the plugin. */
  guard<Arguments extends unknown[]>(callback: (...given: Arguments) => unknown): (...given: Arguments) => void {
    return (...given) => void this.#attempt(() => callback(...given))
  }

  /**
   * Wraps a plugin whose methods should be synchronous. If one returns a promise that rejects, the rule fails.
   * @param asynchronous the methods whose promises the rules await
   */
  watch<Plugin extends object>(plugin: Plugin, asynchronous: readonly PropertyKey[] = []): Plugin {
    // The target is empty, because a proxy cannot replace the methods of a frozen object.
    return new Proxy({} as Plugin, {
      has: (_, name) => name in plugin,
      get: (_, name) => {
        const member: unknown = plugin[name as keyof Plugin]
        if (typeof member !== 'function') return member
        if (asynchronous.includes(name)) return member.bind(plugin) as unknown
        return (...given: unknown[]) => this.#watchResult(member.apply(plugin, given) as unknown)
      }
    })
  }

  /** Like `watch`, for a factory and for all that it creates. */
  watchFactory<Arguments extends unknown[], Plugin extends object>(
    factory: (...given: Arguments) => Plugin
  ): (...given: Arguments) => Plugin {
    return (...given) => this.watch(this.#watchResult(factory(...given)))
  }

  #watchResult<Result>(result: Result): Result {
    if (result instanceof Promise) result.catch(this.#fail)
    return result
  }

  async #attempt(work: () => unknown): Promise<void> {
    try {
      await work()
    } catch (error) {
      // If a watched promise has been rejected too, that is the cause, and is recorded first.
      await Promise.resolve()
      this.#fail(error)
    }
  }

  readonly #fail = (error: unknown): void => {
    this.#failure ??= { error }
  }

  #throwFailure(): void {
    if (this.#failure !== undefined) throw this.#failure.error
  }
}
