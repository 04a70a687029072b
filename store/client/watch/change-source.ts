/**
 * The source of a plain watch: a change feed that starts at the current positions, or at a cursor.
 *
 * Owns: the feed, and any feed that only reads the current positions.
 */
import { StoreError } from '../../base/errors.ts'
import type { CommittedChange } from '../../protocol/packed-changes.ts'
import { type CursorMark, decodeCursor } from './cursor.ts'
import { ChangeFeed, type FeedOptions } from './feed.ts'
import type { WatchLinks } from '../calls/links.ts'
import type { WatchSource } from './source.ts'

export interface ChangeSourceOptions extends FeedOptions {
  readonly since: string | undefined
  readonly deadlineMs: number
}

export class ChangeSource implements WatchSource {
  readonly #links: WatchLinks
  readonly #options: ChangeSourceOptions
  #feed: ChangeFeed | undefined
  #positionFeed: ChangeFeed | undefined
  #hasStarted = false
  #failure: unknown

  constructor(links: WatchLinks, options: ChangeSourceOptions) {
    this.#links = links
    this.#options = options
  }

  /** The error that has ended the source. `peek` throws it after the queued changes. */
  get failure(): unknown {
    return this.#failure ?? this.#feed?.failure
  }

  get hasFailed(): boolean {
    return this.failure !== undefined
  }

  async start(): Promise<void> {
    const { since, scope, deadlineMs } = this.#options
    const decoded = since === undefined ? undefined : decodeCursor(since, scope)
    const place = typeof decoded === 'function' ? decoded(await this.currentPositions(deadlineMs)) : decoded
    if (this.#failure !== undefined) throw this.#failure
    this.#feed = new ChangeFeed(this.#links, this.#options, place)
    this.#feed.start()
    // A watch that resumes knows its positions, so it need not wait for an unavailable partition.
    if (place === undefined) await this.#feed.confirmed(deadlineMs)
    this.#hasStarted = true
  }

  async checkCursor(withinMs: number): Promise<void> {
    const feed = this.#feed!
    // A timeout says nothing about the cursor. Every other error is also the feed's failure.
    await feed.confirmed(withinMs, true).catch(() => {})
    if (feed.failure !== undefined) throw feed.failure
  }

  /** Reads the commit index of each partition from its leader, linearizably. Only one call may be pending. */
  async currentPositions(deadlineMs: number): Promise<Float64Array> {
    if (this.#failure !== undefined) throw this.#failure
    const { scope, heartbeatMs } = this.#options
    const feed = new ChangeFeed(this.#links, { scope, heartbeatMs, windowBytes: 0, wake: () => {} })
    this.#positionFeed = feed
    try {
      feed.start()
      await feed.confirmed(deadlineMs)
      return feed.positions
    } finally {
      feed.discard()
    }
  }

  /** Returns a function that reports whether all changes up to `positions` have been consumed. */
  catchUpTo(positions: Float64Array): () => boolean {
    const feed = this.#feed!
    let index = 0
    const hasCaughtUp = (): boolean => {
      while (index < positions.length && feed.positions[index]! >= positions[index]!) index++
      return index === positions.length
    }
    // Nodes do not report positions after changes of other keys until they are asked to.
    if (!hasCaughtUp()) feed.requestPositions()
    return hasCaughtUp
  }

  peek(): CommittedChange | undefined {
    return this.#feed?.peek()
  }

  consume(): void {
    this.#feed!.consume()
  }

  mark(): CursorMark | undefined {
    const { since } = this.#options
    if (this.#hasStarted) return this.#feed!.mark()
    return since === undefined ? undefined : () => since
  }

  abort(error: unknown): void {
    this.#failure ??= error
    this.#positionFeed?.close(error)
    this.#feed?.close(error)
  }

  discard(): void {
    this.abort(new StoreError('STORE_ABORTED', 'the watch was ended'))
    this.#feed?.discard()
  }
}
