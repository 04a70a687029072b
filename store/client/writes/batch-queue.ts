/**
 * Decides when a client sends its atomic batches across partitions.
 *
 * Such a batch takes two round trips, and costs two log entries per partition. Sent all at once, large batches would
 * time out together. So a batch whose turn has come (write-order.ts) waits until the batches in flight weigh little
 * enough (`weightOf`).
 *
 * Waiting behind batches that succeed is backpressure, not an outage. The client's default deadline therefore starts
 * again whenever a batch commits, until a batch times out. A `deadlineMs` that was given to the call always counts from
 * the call.
 *
 * Owns a timer and a signal listener for each waiting batch.
 */
import { whenAborted } from '../../../membership/base/index.ts'
import type { Clock } from '../../../membership/environment/index.ts'
import { callSignal } from '../../base/validation.ts'
import { hasTrait } from '../../base/error-traits.ts'
import { StoreError } from '../../base/errors.ts'
import { callDeadlineMs, type CallOptions, CLIENT_LIMITS, type FilledSessionOptions } from '../options.ts'

/** Maximum weight of all batches in flight. A single batch may weigh more. */
const WEIGHT_IN_FLIGHT_MAX = 1024

/** A batch in many partitions is about three times the work of plain writes, so its default deadline is longer. */
const WIDE_BATCH = Object.freeze({ freeWeight: 64, msPerWeight: 20 })

export const isWide = (weight: number): boolean => weight > WIDE_BATCH.freeWeight

type Limits = Pick<FilledSessionOptions, 'deadlineMs' | 'operationsWaitingMax'>

interface QueuedBatch {
  readonly weight: number
  readonly start: () => void
}

export class BatchQueue {
  readonly #clock: Clock
  readonly #limits: Limits
  /** In order of arrival. */
  readonly #waiting = new Set<QueuedBatch>()
  #weightInFlight = 0
  #committedAt = -Infinity
  #timedOutAt = -Infinity
  /** How long the last successful batch was in flight. */
  #commitMs = 0

  constructor(clock: Clock, limits: Limits) {
    this.#clock = clock
    this.#limits = limits
  }

  /**
   * Calls `send` with the remaining time when there is room for the batch.
   * @param calledAt when its deadline starts
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_OVERLOADED; STORE_INVALID_OPTIONS
   */
  async run<T>(
    weight: number,
    calledAt: number,
    options: CallOptions | undefined,
    send: (options: CallOptions) => Promise<T>
  ): Promise<T> {
    const extraMs = Math.max(0, weight - WIDE_BATCH.freeWeight) * WIDE_BATCH.msPerWeight
    const deadlineMs = callDeadlineMs(options, Math.min(CLIENT_LIMITS.deadlineMaxMs, this.#limits.deadlineMs + extraMs))
    const signal = callSignal(options)
    const remainingMs = (): number => {
      const isExtended = options?.deadlineMs === undefined && this.#timedOutAt < calledAt
      const from = isExtended ? Math.max(calledAt, this.#committedAt) : calledAt
      return Math.min(deadlineMs, Math.ceil(from + deadlineMs - this.#clock.now()))
    }
    const mustWait = this.#waiting.size > 0 || !this.#fits(weight)
    if (mustWait) await this.#wait(weight, remainingMs, signal)
    else this.#weightInFlight += weight
    try {
      const leftMs = remainingMs()
      // In a long queue, every batch would otherwise be sent just before its deadline, and none would commit.
      const isTooLate = leftMs <= Math.min(2 * this.#commitMs, deadlineMs / 2)
      if (isTooLate && (mustWait || leftMs < deadlineMs)) throw new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING)
      const sentAt = this.#clock.now()
      const result = await send({ deadlineMs: Math.max(1, leftMs), signal })
      this.#committedAt = this.#clock.now()
      this.#commitMs = this.#committedAt - sentAt
      return result
    } catch (error) {
      if (options?.deadlineMs === undefined && hasTrait(error, 'timeout')) this.#timedOutAt = this.#clock.now()
      throw error
    } finally {
      this.#weightInFlight -= weight
      this.#startWaiting()
    }
  }

  #fits(weight: number): boolean {
    return this.#weightInFlight === 0 || this.#weightInFlight + weight <= WEIGHT_IN_FLIGHT_MAX
  }

  /** Resolves once the batch counts as in flight. */
  #wait(weight: number, remainingMs: () => number, signal: AbortSignal | undefined): Promise<void> {
    const aborted = (): StoreError =>
      new StoreError('STORE_ABORTED', 'the batch was aborted before it was sent', { cause: signal?.reason })
    if (signal?.aborted === true) throw aborted()
    if (this.#waiting.size >= this.#limits.operationsWaitingMax)
      throw new StoreError('STORE_OVERLOADED', 'too many batches are waiting in this client: await some of them first')
    return new Promise((resolve, reject) => {
      const stop = (error?: StoreError): void => {
        cancelTimer()
        unlisten?.()
        this.#waiting.delete(batch)
        if (error === undefined) return resolve()
        reject(error)
        this.#startWaiting()
      }
      const onTimer = (): void => {
        if (remainingMs() > 0) cancelTimer = this.#clock.setTimer(remainingMs(), onTimer)
        else stop(new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING))
      }
      let cancelTimer = this.#clock.setTimer(remainingMs(), onTimer)
      const unlisten = signal === undefined ? undefined : whenAborted(signal, () => stop(aborted()))
      const batch = { weight, start: stop }
      this.#waiting.add(batch)
    })
  }

  #startWaiting(): void {
    for (const next of this.#waiting) {
      if (!this.#fits(next.weight)) break
      this.#weightInFlight += next.weight
      next.start()
    }
  }
}

const STILL_WAITING =
  'the batch was still waiting for earlier batches of this client near its deadline. ' +
  'Start fewer at the same time, set a longer deadline, or use atomic: false for bulk loading'
