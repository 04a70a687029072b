/**
 * Decides when a client sends its atomic batches across partitions.
 *
 * Such a batch takes two round trips, and costs two log entries per partition. Sent all at once, large batches would
 * time out together. So a batch whose turn has come (write-order.ts) waits until the batches in flight weigh little
 * enough (`weightOf`). Narrow and wide batches wait in separate lanes, so neither kind can hold up the other.
 *
 * With few partitions and distant nodes, these turns leave the cluster idle most of the time. A batch with its own
 * deadline cannot afford that, so it may go out of turn (`Lane.mayHurry`).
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
import { BatchPace } from '../calls/batch-pace.ts'
import { callDeadlineMs, type CallOptions, CLIENT_LIMITS, type FilledCoreOptions } from '../base/options.ts'

/** Maximum weight of the batches of a lane that have had their turn. A single batch may weigh more. */
const WEIGHT_IN_FLIGHT_MAX = 1024
/** A batch goes out of turn only while the batches of its lane in flight have at most this many parts. */
const PARTS_IN_FLIGHT_MAX = 1024
/** The initial window for batches out of turn. A short deadline leaves no time to measure the cluster first. */
const FIRST_WEIGHT_MAX = 10 * WEIGHT_IN_FLIGHT_MAX

/** A batch in many partitions is about three times the work of plain writes, so its default deadline is longer. */
const WIDE_BATCH = Object.freeze({ freeWeight: 64, msPerWeight: 20 })

export const isWide = (weight: number): boolean => weight > WIDE_BATCH.freeWeight

type Limits = Pick<FilledCoreOptions, 'deadlineMs' | 'operationsWaitingMax'>

export interface BatchSize {
  readonly weight: number
  /** The number of its partitions. */
  readonly parts: number
}

/** How a batch got its place among those in flight. */
type Way = 'inTurn' | 'outOfTurn'

interface Admission {
  readonly way: Way
  /** The weight in flight at that time, including the batch. */
  readonly weightInFlight: number
}

interface QueuedBatch extends BatchSize {
  readonly remainingMs: () => number
  readonly start: (way: Way) => void
}

class Lane {
  /** In order of arrival. */
  readonly waiting = new Set<QueuedBatch>()
  /** The waiting batches that have their own deadline. */
  readonly hurried = new Set<QueuedBatch>()
  /** The weight of all batches, waiting or in flight. */
  backlog = 0
  /** The two ways count separately, so that batches out of turn do not take the others' turns. */
  readonly inFlight = { inTurn: 0, outOfTurn: 0, parts: 0 }
  /** How long the last successful batch was in flight. */
  commitMs = 0
  readonly pace = new BatchPace(FIRST_WEIGHT_MAX)

  get weightInFlight(): number {
    return this.inFlight.inTurn + this.inFlight.outOfTurn
  }

  fits({ weight }: BatchSize): boolean {
    return this.inFlight.inTurn === 0 || this.inFlight.inTurn + weight <= WEIGHT_IN_FLIGHT_MAX
  }

  /** True while less is in flight than the batch's deadline needs, and than the cluster can take. */
  mayHurry({ weight, parts, remainingMs }: QueuedBatch): boolean {
    if (this.inFlight.parts + parts > PARTS_IN_FLIGHT_MAX) return false
    const neededWeight = BatchPace.needed(this.backlog, remainingMs() - 2 * this.commitMs)
    // One batch may always pass an import that saturates the cluster.
    const harmlessWeight = this.inFlight.outOfTurn === 0 ? Infinity : this.pace.provenWeight
    return this.weightInFlight + weight / 2 <= Math.min(neededWeight, harmlessWeight)
  }

  admit({ weight, parts }: BatchSize, way: Way): Admission {
    this.inFlight[way] += weight
    this.inFlight.parts += parts
    return { way, weightInFlight: this.weightInFlight }
  }

  release({ weight, parts }: BatchSize, { way }: Admission): void {
    this.inFlight[way] -= weight
    this.inFlight.parts -= parts
  }

  startWaiting(): void {
    for (const next of this.waiting) {
      if (!this.fits(next)) break
      next.start('inTurn')
    }
    for (const next of this.hurried) {
      if (!this.mayHurry(next)) break
      next.start('outOfTurn')
    }
  }
}

export class BatchQueue {
  readonly #clock: Clock
  readonly #limits: Limits
  readonly #narrow = new Lane()
  readonly #wide = new Lane()
  #committedAt = -Infinity
  #timedOutAt = -Infinity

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
    size: BatchSize,
    calledAt: number,
    options: CallOptions | undefined,
    send: (options: CallOptions) => Promise<T>
  ): Promise<T> {
    const extraMs = Math.max(0, size.weight - WIDE_BATCH.freeWeight) * WIDE_BATCH.msPerWeight
    const deadlineMs = callDeadlineMs(options, Math.min(CLIENT_LIMITS.deadlineMaxMs, this.#limits.deadlineMs + extraMs))
    const signal = callSignal(options)
    const remainingMs = (): number => {
      const isExtended = options?.deadlineMs === undefined && this.#timedOutAt < calledAt
      const from = isExtended ? Math.max(calledAt, this.#committedAt) : calledAt
      return Math.min(deadlineMs, Math.ceil(from + deadlineMs - this.#clock.now()))
    }
    const lane = isWide(size.weight) ? this.#wide : this.#narrow
    const mustWait = lane.waiting.size > 0 || !lane.fits(size)
    let admission: Admission | undefined
    lane.backlog += size.weight
    try {
      admission = mustWait ? await this.#wait(lane, { ...size, remainingMs }, options) : lane.admit(size, 'inTurn')
      const leftMs = remainingMs()
      // The last commit may have waited behind batches that hurried, which says little about the next.
      const marginMs = options?.deadlineMs === undefined ? 2 * lane.commitMs : lane.pace.marginMs(lane.weightInFlight)
      // In a long queue, every batch would otherwise be sent just before its deadline, and none would commit.
      const isTooLate = leftMs <= Math.min(marginMs, deadlineMs / 2)
      if (isTooLate && (mustWait || leftMs < deadlineMs)) throw new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING)
      const sentAt = this.#clock.now()
      const result = await send({ deadlineMs: Math.max(1, leftMs), signal })
      this.#committedAt = this.#clock.now()
      lane.commitMs = this.#committedAt - sentAt
      lane.pace.succeeded(admission.weightInFlight, lane.commitMs)
      return result
    } catch (error) {
      if (admission !== undefined && hasTrait(error, 'timeout')) {
        lane.pace.timedOut()
        if (options?.deadlineMs === undefined) this.#timedOutAt = this.#clock.now()
      }
      throw error
    } finally {
      lane.backlog -= size.weight
      if (admission !== undefined) lane.release(size, admission)
      if (lane.backlog === 0) lane.pace.reset()
      lane.startWaiting()
    }
  }

  /** Resolves once the batch counts as in flight. */
  #wait(lane: Lane, waiter: Omit<QueuedBatch, 'start'>, options: CallOptions | undefined): Promise<Admission> {
    const signal = callSignal(options)
    const aborted = (): StoreError =>
      new StoreError('STORE_ABORTED', 'the batch was aborted before it was sent', { cause: signal?.reason })
    if (signal?.aborted === true) throw aborted()
    if (this.#narrow.waiting.size + this.#wide.waiting.size >= this.#limits.operationsWaitingMax)
      throw new StoreError('STORE_OVERLOADED', 'too many batches are waiting in this client: await some of them first')
    return new Promise((resolve, reject) => {
      const stop = (outcome: Way | StoreError): void => {
        cancelTimer()
        unlisten?.()
        lane.waiting.delete(batch)
        lane.hurried.delete(batch)
        if (outcome instanceof StoreError) reject(outcome)
        else resolve(lane.admit(batch, outcome))
      }
      const batch = { ...waiter, start: stop }
      const onTimer = (): void => {
        if (batch.remainingMs() > 0) cancelTimer = this.#clock.setTimer(batch.remainingMs(), onTimer)
        else stop(new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING))
      }
      let cancelTimer = this.#clock.setTimer(batch.remainingMs(), onTimer)
      const unlisten = signal === undefined ? undefined : whenAborted(signal, () => stop(aborted()))
      lane.waiting.add(batch)
      if (options?.deadlineMs === undefined) return
      lane.hurried.add(batch)
      lane.startWaiting()
      // It does not wait behind batches that have more time.
      if (lane.hurried.has(batch) && lane.mayHurry(batch)) stop('outOfTurn')
    })
  }
}

const STILL_WAITING =
  'the batch was still waiting for earlier batches of this client near its deadline. ' +
  'Start fewer at the same time, set a longer deadline, or use atomic: false for bulk loading'
