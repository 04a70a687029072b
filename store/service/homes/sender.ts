/**
 * Streams one partition from the user's `export` to the target of a move, one frame at a time, while it fills the next.
 *
 * Owns the export in progress, and the timers of its probes.
 */
import { type Clock, delay, unlessAborted } from '../../../membership/environment/index.ts'
import { MOVE_LIMITS, type MoveMessage, type MoveProgress } from '../../protocol/move-messages.ts'
import { SERVICE_LIMITS } from '../../protocol/service-limits.ts'
import { encodeUserValue } from '../../protocol/user-values.ts'
import type { ServiceData } from './data-options.ts'
import type { Move } from './table.ts'
import { StallError, Turns } from './user-code.ts'

export interface SenderComponents {
  readonly clock: Clock
  readonly data: ServiceData
  readonly send: (message: MoveMessage) => void
  /** True while a frame is still being sent. */
  readonly isBusy: () => boolean
  /** Resolves when the rate limit and the operator allow this many bytes. */
  readonly pace: (bytes: number) => Promise<void>
  /** Reports an error that an unfinished export throws when it is closed. */
  readonly closeFailed: (error: unknown) => void
  readonly signal: AbortSignal
}

interface Frame {
  readonly chunks: Uint8Array[]
  bytes: number
  isLast: boolean
}

const PROBE_MS = 100

export class Sender {
  /** The bytes that the target has taken. */
  bytes = 0
  readonly #components: SenderComponents
  readonly #move: Move
  readonly #stallMsMax: number
  readonly #turns: Turns
  #frames = 0
  #attempts = 0
  #progress: MoveProgress | undefined
  #wake = (): void => {}
  /** Counted in probes, so that a pause of this process is no stall. */
  #stalledMs = 0

  /** @param stallMsMax how long the user's code on either side may make no progress */
  constructor(components: SenderComponents, move: Move, stallMsMax: number) {
    this.#components = components
    this.#move = move
    this.#stallMsMax = stallMsMax
    this.#turns = new Turns(components.clock)
  }

  receive(progress: MoveProgress): void {
    const { attempt = 0, taken = 0, chunks = 0, error = null } = this.#progress ?? {}
    const isLate = progress.attempt < attempt || progress.taken < taken || progress.chunks < chunks
    if (progress.move !== this.#move.id || error !== null || (isLate && progress.error === null)) return
    if (progress.chunks > chunks) this.#stalledMs = 0
    this.#progress = progress
    this.#wake()
  }

  /** Resolves when the target is ready to import. */
  async open(): Promise<void> {
    await this.#deliver({ chunks: [], bytes: 0, isLast: false })
  }

  async mark(): Promise<unknown> {
    const { data, signal } = this.#components
    const mark = await this.#watch('mark', async () => await data.mark!(this.#move.partition, { signal }))
    if (mark === undefined) throw new TypeError('mark returned undefined')
    return mark
  }

  /** Sends one export. Resolves with its size once the target's `import` has resolved. */
  async transfer(since: unknown): Promise<number> {
    const { data, signal, pace } = this.#components
    const { partition } = this.#move
    const chunks = (async function* (): AsyncGenerator {
      const exported = await data.export(partition, { signal, since })
      if (!(Symbol.iterator in Object(exported) || Symbol.asyncIterator in Object(exported)))
        throw new TypeError('export must return an iterable or an async iterable, such as an array of chunks')
      // A string or a Buffer is iterable too, but is hardly meant as one chunk per character or byte.
      yield* typeof exported === 'string' || exported instanceof Uint8Array ? [exported] : exported
    })()
    const before = this.bytes
    try {
      let filling: Promise<Frame> | undefined
      for (;;) {
        const frame = await this.#watch('export', () => filling ?? this.#fill(chunks))
        if (!frame.isLast) {
          filling = this.#fill(chunks)
          // The next round reports an error, unless the delivery fails first.
          filling.catch(() => {})
        }
        await pace(frame.bytes)
        await this.#deliver(frame)
        if (frame.isLast) return this.bytes - before
      }
    } finally {
      // This lets an unfinished export close its cursor. It may hang, and the move has already failed.
      chunks.return(undefined).catch(this.#components.closeFailed)
    }
  }

  async #fill(chunks: AsyncIterator<unknown>): Promise<Frame> {
    const { signal } = this.#components
    const frame: Frame = { chunks: [], bytes: 0, isLast: false }
    while (frame.bytes < MOVE_LIMITS.frameBytes && frame.chunks.length < MOVE_LIMITS.chunksPerFrameMax) {
      if (this.#turns.isOver) await this.#turns.next()
      signal.throwIfAborted()
      const next = await chunks.next()
      this.#stalledMs = 0
      if (next.done === true) return { ...frame, isLast: true }
      const chunk = encodeUserValue(next.value, 'a chunk of the export', SERVICE_LIMITS.callBytesMax)
      frame.chunks.push(chunk)
      frame.bytes += chunk.length
    }
    return frame
  }

  async #deliver({ chunks, bytes, isLast }: Frame): Promise<void> {
    const { send, isBusy } = this.#components
    const move = this.#move.id
    const number = this.#frames++
    const sendFrame = (): void => send({ kind: 'frame', move, attempt: ++this.#attempts, number, chunks, isLast })
    const delivery = (): Promise<void> =>
      new Promise((resolve, reject) => {
        this.#wake = () => {
          const { taken, error } = this.#progress!
          if (error !== null) reject(new Error(error))
          else if (taken > number) resolve()
        }
        if (this.#progress !== undefined) this.#wake()
        sendFrame()
      })
    const probe = (): void => {
      // On a thin link, a frame may take longer than a stall. The transport closes a connection that does not move.
      if (isBusy()) this.#stalledMs = 0
      else if (this.#progress?.attempt === this.#attempts && this.#progress.received <= number) sendFrame()
      else send({ kind: 'probe', move, attempt: this.#attempts })
    }
    await this.#watch('the import', delivery, probe)
    this.bytes += bytes
  }

  /**
   * @param work not called after an abort, so a promise that was created outside it could reject unhandled
   * @throws {StallError} if the work makes no progress for too long; the reason of the signal
   */
  async #watch<Result>(what: string, work: () => Promise<Result>, probe?: () => void): Promise<Result> {
    const { clock, signal } = this.#components
    signal.throwIfAborted()
    const finished = new AbortController()
    const stall = async (): Promise<never> => {
      for (this.#stalledMs = 0; this.#stalledMs < this.#stallMsMax; this.#stalledMs += PROBE_MS) {
        await delay(clock, PROBE_MS, finished.signal)
        finished.signal.throwIfAborted()
        probe?.()
      }
      throw new StallError(what, this.#stallMsMax)
    }
    try {
      return await unlessAborted(Promise.race([work(), stall()]), { signal })
    } finally {
      finished.abort()
    }
  }
}
