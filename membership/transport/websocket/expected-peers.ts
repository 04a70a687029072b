/**
 * The peers that are about to connect, so that messages to them may wait instead of opening a second connection.
 *
 * Waiting pays only on a saturated machine, where a listener needs seconds to accept dozens of connections. The peer
 * may also never connect. So the wait is a series of short timers, and ends once two in a row have
 * fired on time.
 *
 * Owns one timer, which runs while any peer is expected.
 */
import type { Address, CancelTimer, Clock } from '../../environment/environment.ts'

/** The length of each timer, and the delay from which it counts as late. */
export const STEP_MS = 100
const LATE_MS = 25
const PUNCTUAL_STEPS = 2
/** The longest wait. A handshake takes about half as many turns of the event loop. */
export const STEPS_MAX = 12

export class ExpectedPeers {
  readonly #clock: Clock
  readonly #onOverdue: (address: Address) => void
  /** How many more steps each peer is waited for. */
  readonly #stepsLeft = new Map<Address, number>()
  #cancel: CancelTimer | undefined

  /** @param onOverdue called for a peer that is no longer waited for, and has not been deleted */
  constructor(clock: Clock, onOverdue: (address: Address) => void) {
    this.#clock = clock
    this.#onOverdue = onOverdue
  }

  has(address: Address): boolean {
    return this.#stepsLeft.has(address)
  }

  add(address: Address): void {
    if (!this.has(address)) this.#stepsLeft.set(address, STEPS_MAX)
    if (this.#cancel === undefined) this.#scheduleStep(0)
  }

  delete(address: Address): void {
    if (this.#stepsLeft.delete(address) && this.#stepsLeft.size === 0) this.clear()
  }

  clear(): void {
    this.#stepsLeft.clear()
    this.#cancel?.()
    this.#cancel = undefined
  }

  /** @param punctualBefore the number of steps in a row that were on time */
  #scheduleStep(punctualBefore: number): void {
    const dueAt = this.#clock.now() + STEP_MS
    this.#cancel = this.#clock.setTimer(STEP_MS, () => {
      const punctual = this.#clock.now() - dueAt < LATE_MS ? punctualBefore + 1 : 0
      this.#scheduleStep(punctual)
      for (const [address, left] of this.#stepsLeft) {
        if (left > 1 && punctual < PUNCTUAL_STEPS) this.#stepsLeft.set(address, left - 1)
        else {
          this.delete(address)
          this.#onOverdue(address)
        }
      }
    })
  }
}
