/**
 * Lets the subscriptions of watches share their verifications (leader-verifier.ts).
 *
 * A request that arrives during a round waits for the next round, which serves all such requests. It never joins a
 * round in progress, because that round's probes may have been answered before the request arrived.
 *
 * A request gets its results together, because each report costs the watch a message. A partition that is slow to
 * verify delays the other results, and the next round, by at most `WAIT_MS` each.
 *
 * Owns: the requests that wait for the next round, and the timers of those delays.
 */
import { type CancelTimer, type Clock, TimerSet } from '../../../../membership/environment/index.ts'
import type { LeaderVerifier, VerificationListener } from './leader-verifier.ts'

interface SharedRequest {
  /** The partitions without a result. */
  readonly pending: Set<number>
  readonly listener: VerificationListener
  /** The results that the listener has not received yet. */
  readonly confirmed: number[]
  readonly failed: number[]
  cancelReport?: CancelTimer | undefined
}

const WAIT_MS = 50

export class SharedVerifier {
  readonly #verifier: Pick<LeaderVerifier, 'verify'>
  readonly #timers: TimerSet
  #waiting: SharedRequest[] = []
  #isInRound = false

  constructor(clock: Clock, verifier: Pick<LeaderVerifier, 'verify'>) {
    this.#verifier = verifier
    this.#timers = new TimerSet(clock)
  }

  /**
   * The listener may be called before this returns. It is called by the time the probes end, even without results.
   * @param partitions at least one
   */
  verify(partitions: readonly number[], listener: VerificationListener): void {
    this.#waiting.push({ pending: new Set(partitions), listener, confirmed: [], failed: [] })
    if (!this.#isInRound) this.#startRound()
  }

  stop(): void {
    this.#timers.cancelAll()
    this.#waiting = []
  }

  #startRound(): void {
    const requests = this.#waiting
    this.#waiting = []
    this.#isInRound = requests.length > 0
    if (!this.#isInRound) return
    const partitions = new Set<number>()
    for (const { pending } of requests) for (const partition of pending) partitions.add(partition)
    const endRound = this.#timers.setDeadline(WAIT_MS, () => this.#startRound())
    let left = partitions.size
    this.#verifier.verify([...partitions], (confirmed, failed) => {
      for (const request of requests) if (request.pending.size > 0) this.#collect(request, confirmed, failed)
      left -= confirmed.length + failed.length
      if (left === 0) endRound()
    })
  }

  #collect(request: SharedRequest, confirmed: readonly number[], failed: readonly number[]): void {
    const { pending } = request
    for (const partition of confirmed) if (pending.delete(partition)) request.confirmed.push(partition)
    for (const partition of failed) if (pending.delete(partition)) request.failed.push(partition)
    const haveProbesEnded = confirmed.length + failed.length === 0
    if (pending.size === 0 || haveProbesEnded) this.#report(request)
    else if (request.confirmed.length + request.failed.length > 0)
      request.cancelReport ??= this.#timers.set(WAIT_MS, () => this.#report(request))
  }

  #report(request: SharedRequest): void {
    request.cancelReport?.()
    request.cancelReport = undefined
    request.listener(request.confirmed.splice(0), request.failed.splice(0))
  }
}
