/**
 * Passes the frames of one move to the user's `import`. It holds one frame besides the one that is being read.
 *
 * Owns the import in progress, and its signal.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { MOVE_LIMITS, type MoveFrame, type MoveMessage } from '../../protocol/move-messages.ts'
import { decodeUserValue } from '../../protocol/user-values.ts'
import type { ServiceData } from './data-options.ts'
import { messageOf, Turns, type UserSignal } from './user-code.ts'

export interface ReceiverComponents {
  readonly clock: Clock
  readonly data: ServiceData
  readonly reply: (message: MoveMessage) => void
  readonly abortable: UserSignal
}

export class Receiver {
  readonly #components: ReceiverComponents
  readonly #turns: Turns
  readonly #progress: { move: number; attempt: number; received: number; taken: number; chunks: number }
  #error: string | null = null
  /** The frame that has arrived, and that `import` has not started to read. */
  #waiting: MoveFrame | undefined
  #wake = (): void => {}

  constructor(components: ReceiverComponents, move: number) {
    this.#components = components
    this.#turns = new Turns(components.clock)
    this.#progress = { move, attempt: 0, received: 0, taken: 0, chunks: 0 }
  }

  receive(message: MoveMessage & { readonly kind: 'frame' | 'probe' }): void {
    const progress = this.#progress
    progress.attempt = Math.max(progress.attempt, message.attempt)
    if (message.kind === 'probe') return this.#report()
    if (message.number !== progress.received || progress.received > progress.taken || this.#error !== null) return
    progress.received++
    this.#waiting = message
    this.#wake()
  }

  /** Runs `import` for each export of the move. It resolves only after a failure or `stop`, and never rejects. */
  async run(partition: number): Promise<void> {
    const { data, abortable } = this.#components
    const { signal } = abortable
    try {
      await this.#nextFrame()
      this.#take()
      for (let isIncremental = false; ; isIncremental = true) {
        const chunks = this.#chunks(await this.#nextFrame())
        // Without `return`, a loop that ends early leaves the rest to the check below.
        const iterator = { next: () => chunks.next(), [Symbol.asyncIterator]: () => iterator }
        await data.import(partition, iterator, { signal, isIncremental })
        const rest = await chunks.next()
        signal.throwIfAborted()
        if (rest.done !== true) throw new Error('it returned before it had read all chunks')
        this.#take()
      }
    } catch (error) {
      this.stop(`import failed: ${messageOf(error)}`)
    }
  }

  /** Fails the move. The user's code may still be running afterwards. */
  stop(reason: string): void {
    if (this.#error !== null) return
    this.#error = reason.slice(0, MOVE_LIMITS.errorLengthMax)
    this.#waiting = undefined
    this.#components.abortable.abort(new StoreError('STORE_ABORTED', reason))
    this.#wake()
    this.#report()
  }

  async *#chunks(first: MoveFrame): AsyncGenerator<unknown, void> {
    const { signal } = this.#components.abortable
    try {
      for (let frame = first; ; frame = await this.#nextFrame()) {
        if (!frame.isLast) this.#take()
        for (const chunk of frame.chunks) {
          if (this.#turns.isOver) await this.#turns.next()
          signal.throwIfAborted()
          this.#progress.chunks++
          yield decodeUserValue(chunk)
        }
        if (frame.isLast) return
      }
    } catch (error) {
      // The user's code may catch the error, and must not pass off what it has read as complete.
      this.stop(messageOf(error))
      throw error
    }
  }

  async #nextFrame(): Promise<MoveFrame> {
    for (;;) {
      this.#components.abortable.signal.throwIfAborted()
      const frame = this.#waiting
      this.#waiting = undefined
      if (frame !== undefined) return frame
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    }
  }

  #take(): void {
    this.#progress.taken++
    this.#report()
  }

  #report(): void {
    this.#components.reply({ kind: 'progress', ...this.#progress, error: this.#error })
  }
}
