/**
 * Limits the memory of the decoded inputs of running commands. An input of many small values takes up to 100 times its
 * size once decoded, so the limit on the bytes of requests does not cover it.
 *
 * Commands wait in the order of their arrival. One that exceeds the limit runs on its own.
 *
 * Owns a timer while commands are about to resume.
 */
import { Fifo } from '../../../membership/base/index.ts'
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'
import { valuesIn } from '../../../membership/transport/index.ts'

/** The most memory that one value takes once decoded, besides its characters or bytes. */
const VALUE_BYTES = 200
/** An input with at most this many values does not count. The limit on the number of requests covers it. */
const UNCOUNTED_VALUES = 64

/** The memory that counts for an encoded input. */
export function decodedBytesOf(input: Uint8Array): number {
  const values = input.length <= UNCOUNTED_VALUES ? 0 : valuesIn(input)
  return values <= UNCOUNTED_VALUES ? 0 : values * VALUE_BYTES
}

export class InputBudget {
  readonly #clock: Clock
  readonly #bytesMax: number
  readonly #waiting = new Fifo<{ readonly bytes: number; readonly resume: () => void }>()
  #bytes = 0
  #cancelTimer: CancelTimer | undefined

  constructor(clock: Clock, bytesMax: number) {
    this.#clock = clock
    this.#bytesMax = bytesMax
  }

  /** Resolves once the bytes are taken. The caller must `release` them. */
  async take(bytes: number): Promise<void> {
    if (this.#waiting.size === 0 && this.#fits(bytes)) this.#bytes += bytes
    else await new Promise<void>(resume => this.#waiting.push({ bytes, resume }))
  }

  /** Waiting commands resume in a later turn, so that a queue of large inputs does not block the event loop. */
  release(bytes: number): void {
    this.#bytes -= bytes
    if (this.#waiting.size === 0) return
    this.#cancelTimer ??= this.#clock.setTimer(0, () => {
      this.#cancelTimer = undefined
      while (this.#waiting.size > 0 && this.#fits(this.#waiting.peek()!.bytes)) {
        const { bytes, resume } = this.#waiting.shift()!
        this.#bytes += bytes
        resume()
      }
    })
  }

  /** Commands that are waiting never resume. */
  stop(): void {
    this.#cancelTimer?.()
    while (this.#waiting.size > 0) this.#waiting.shift()
  }

  #fits(bytes: number): boolean {
    return this.#bytes === 0 || this.#bytes + bytes <= this.#bytesMax
  }
}
