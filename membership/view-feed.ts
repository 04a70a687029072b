/**
 * Exposes view changes to users: the latest change, the explanation of each epoch, and async iterators.
 *
 * Owns: the open iterators, each with a bounded queue, and their abort listeners.
 */
import { MembershipError } from './base/errors.ts'
import { whenAborted } from './base/when-aborted.ts'
import type { Explanation, ViewChange } from './protocol/view-change.ts'

/** Maximum number of epochs whose explanation is kept; the oldest is dropped first. */
const EXPLANATIONS_MAX = 128
/**
 * Maximum number of view changes queued for a slow consumer. Beyond it the iterator throws instead of skipping changes.
 */
const CHANGES_QUEUED_MAX = 1024

export class ViewFeed<State> {
  #last: ViewChange<State> | undefined
  /** By epoch, oldest first. Invariant: size <= EXPLANATIONS_MAX. */
  readonly #explanations = new Map<number, Explanation>()
  readonly #streams = new Set<ChangeStream<ViewChange<State>>>()

  /** The latest view change; undefined before the first. */
  get last(): ViewChange<State> | undefined {
    return this.#last
  }

  explain(epoch: number): Explanation | undefined {
    return this.#explanations.get(epoch)
  }

  /** Records a view change that took effect. Call `push` afterwards, once the event listeners have run. */
  enter(change: ViewChange<State>): void {
    this.#last = change
    this.#explanations.set(change.configuration.epoch, change.reason)
    if (this.#explanations.size > EXPLANATIONS_MAX) this.#explanations.delete(this.#explanations.keys().next().value!)
  }

  /** Delivers a view change to every iterator. */
  push(change: ViewChange<State>): void {
    for (const stream of this.#streams) stream.push(change)
  }

  /**
   * Opens an iterator over future view changes. It ends on the signal, on `end`, or when the consumer leaves the loop.
   */
  open(signal: AbortSignal | undefined): ChangeStream<ViewChange<State>> {
    let unlisten = (): void => {}
    const stream = new ChangeStream<ViewChange<State>>(() => {
      this.#streams.delete(stream)
      unlisten()
    })
    this.#streams.add(stream)
    if (signal !== undefined)
      unlisten = whenAborted(signal, () => {
        stream.end()
      })
    if (signal?.aborted === true) stream.end()
    return stream
  }

  /** Ends every iterator. */
  end(): void {
    for (const stream of [...this.#streams]) stream.end()
  }
}

/**
 * An async iterator with a bounded queue.
 *
 * Node's `events.on` does not fit: its queue is unbounded, and an abort signal makes the loop throw instead of ending
 * it.
 */
class ChangeStream<Value> implements AsyncIterableIterator<Value> {
  readonly #queue: Value[] = []
  readonly #onEnd: () => void
  #waiting: { resolve: (result: IteratorResult<Value>) => void; reject: (error: unknown) => void } | undefined
  #ended = false
  #error: unknown

  /** @param onEnd called once, when the iterator stops accepting values */
  constructor(onEnd: () => void) {
    this.#onEnd = onEnd
  }

  push(value: Value): void {
    if (this.#ended) return
    if (this.#waiting !== undefined) {
      this.#waiting.resolve({ done: false, value })
      this.#waiting = undefined
    } else if (this.#queue.length >= CHANGES_QUEUED_MAX) {
      this.#queue.length = 0
      this.end(
        new MembershipError(
          'MEMBERSHIP_CLOSED',
          `This consumer is more than ${CHANGES_QUEUED_MAX} view changes behind.`
        )
      )
    } else {
      this.#queue.push(value)
    }
  }

  /** Ends the iteration, or fails it with an error, once the queued values have been delivered. */
  end(error?: unknown): void {
    if (this.#ended) return
    this.#ended = true
    this.#error = error
    const waiting = this.#waiting
    this.#waiting = undefined
    if (waiting !== undefined && error === undefined) waiting.resolve({ done: true, value: undefined })
    else waiting?.reject(error)
    this.#onEnd()
  }

  async next(): Promise<IteratorResult<Value>> {
    const value = this.#queue.shift()
    if (value !== undefined) return { done: false, value }
    if (this.#ended) {
      const error = this.#error
      this.#error = undefined
      if (error !== undefined) throw error
      return { done: true, value: undefined }
    }
    if (this.#waiting !== undefined)
      throw new MembershipError(
        'MEMBERSHIP_CLOSED',
        'A previous call to next() is still pending: an iterator supports only one consumer.'
      )
    return await new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject }
    })
  }

  async return(): Promise<IteratorResult<Value>> {
    this.#queue.length = 0
    this.end()
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }
}
