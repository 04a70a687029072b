/**
 * Sizes the steps of a long operation, such as a scan or an import, so that each meets its deadline on a thin link. The
 * first step is small. Each later one gets what the previous step's rate carries in a quarter of the deadline.
 *
 * `Pace` is pure, except that it reads the clock through `countdown`. `RequestWindow` owns its waiting callers.
 */

const DEADLINE_SHARE = 1 / 4
/** The first step, and the smallest. It takes 6 s at 1 Mbit/s, which is within the default deadline. */
const STEP_BYTES_MIN = 768 * 1024

/** Starts the deadline of a step, and returns a function that tells the milliseconds left. */
export type Countdown = () => () => number

export class Pace {
  readonly #countdown: Countdown
  #bytes: number

  /** @param firstBytes the first step. Only steps that can outlast their deadline may start larger. */
  constructor(countdown: Countdown, firstBytes = STEP_BYTES_MIN) {
    this.#countdown = countdown
    this.#bytes = firstBytes
  }

  /** How many bytes may be in flight. */
  get bytes(): number {
    return this.#bytes
  }

  /** Starts a step. When it has ended, call the result with the bytes that have travelled meanwhile. */
  start(): (bytes: number) => void {
    const remainingMs = this.#countdown()
    const deadlineMs = remainingMs()
    return bytes => {
      const tookMs = Math.max(1, deadlineMs - remainingMs())
      const targetMs = deadlineMs * DEADLINE_SHARE
      // A small step that was quick says little about the link, so it lowers nothing.
      const least = tookMs < targetMs ? this.#bytes : STEP_BYTES_MIN
      this.#bytes = Math.max(least, Math.floor((bytes * targetMs) / tookMs))
    }
  }
}

/** Returns how many leading items fit into `bytesMax`, but at least one if there are any. */
export function countFitting<Item>(items: readonly Item[], bytesMax: number, bytesOf: (item: Item) => number): number {
  let bytes = 0
  const count = items.findIndex((item, index) => (bytes += bytesOf(item)) > bytesMax && index > 0)
  return count < 0 ? items.length : count
}

interface WindowOptions {
  /** @default 0 */
  readonly bytesMin?: number
  /** The number of concurrent requests that `shareBytes` allows for. @default 1 */
  readonly shares?: number
}

/** Limits concurrent requests to what the link carries well within their deadline. */
export class RequestWindow {
  readonly #pace: Pace
  readonly #bytesMin: number
  readonly #shares: number
  /** Wakes the callers that wait for room. */
  readonly #waiting: (() => void)[] = []
  #bytesInFlight = 0
  #bytesDone = 0

  constructor(pace: Pace, { bytesMin = 0, shares = 1 }: WindowOptions = {}) {
    this.#pace = pace
    this.#bytesMin = bytesMin
    this.#shares = shares
  }

  get bytes(): number {
    return Math.max(this.#bytesMin, this.#pace.bytes)
  }

  /** The size of a request that does not wait for the others, because their partitions may be unavailable. */
  get shareBytes(): number {
    return Math.floor(this.bytes / this.#shares)
  }

  get roomBytes(): number {
    return Math.max(0, this.bytes - this.#bytesInFlight)
  }

  /** Like `send`, but waits until the window has any room. */
  async run<T>(bytes: number, request: () => Promise<T>, bytesOf?: (result: T) => number): Promise<T> {
    while (this.roomBytes === 0) await new Promise<void>(resolve => this.#waiting.push(resolve))
    return await this.send(bytes, request, bytesOf)
  }

  /**
   * Starts a request at once, and measures it.
   * @param bytesOf returns the actual size, if `bytes` is an estimate
   */
  async send<T>(bytes: number, request: () => Promise<T>, bytesOf: (result: T) => number = () => bytes): Promise<T> {
    const [ended, doneBefore] = [this.#pace.start(), this.#bytesDone]
    this.#bytesInFlight += bytes
    try {
      const result = await request()
      this.#bytesDone += bytesOf(result)
      return result
    } finally {
      // A request that has timed out shrinks the window too.
      ended(this.#bytesDone - doneBefore)
      this.#bytesInFlight -= bytes
      for (const wake of this.#waiting.splice(0)) wake()
    }
  }
}
