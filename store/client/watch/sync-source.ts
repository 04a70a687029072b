/**
 * The source of a watch with `initial`: delivers the current contents and then the changes, and starts over after
 * WATCH_TOO_OLD.
 *
 * The contents are read in chunks while a change feed runs, as in Andreakis and Papapanagiotou, "DBLog: A Watermark
 * Based Change-Data-Capture Framework" (2020). After reading a chunk, the source fetches the current log positions and
 * consumes the feed up to them. What happens to a change depends on its key:
 *
 * - Before the chunk: the change is delivered.
 * - In the chunk: the change is applied to the chunk. The last such change is at least as new as the value that was
 *   read, and every later change is newer than both, so a key never returns to an older value.
 * - After the chunk: the change is dropped. A later chunk is read after the change was committed, and includes it.
 *
 * Owns: the current change source, the load in progress, and one chunk.
 */
import { Fifo } from '../../../membership/base/index.ts'
import { type Clock, delay } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { clampRange } from '../../protocol/key-limit.ts'
import { isBelow, type KeyRange, prefixEnd, successor } from '../../protocol/records/key-range.ts'
import type { CommittedChange } from '../../protocol/packed-changes.ts'
import { isTransient, RETRY_MS } from '../base/outages.ts'
import { ChangeSource, type ChangeSourceOptions } from './change-source.ts'
import type { CursorMark } from './cursor.ts'
import type { WatchLinks } from '../calls/links.ts'
import type { InitialEntry, SourceEvent, WatchSource } from './source.ts'

/** Iterates over at most `limit` entries of a range, in key order. It must not read anything before it is called. */
export type ReadRange = (range: KeyRange, limit: number, signal: AbortSignal) => AsyncIterable<[Buffer, Buffer]>

const CHUNK_ENTRIES_MAX = 2000
/** Approximate memory of a chunk's entry besides its key and value. */
const ENTRY_BYTES = 200

type ChunkEntry = InitialEntry | CommittedChange

const bytesOf = ({ key, value }: ChunkEntry): number => ENTRY_BYTES + key.length + (value?.length ?? 0)

const isTooOld = (error: unknown): boolean => error instanceof StoreError && error.code === 'WATCH_TOO_OLD'

/** The contents of the keys from the end of the previous chunk up to `to`. */
class Chunk {
  /** Exclusive. Null if the chunk reaches the end of the prefix. */
  to: Uint8Array | null = null
  bytes = 0
  readonly #entries = new Map<string, ChunkEntry>()

  get size(): number {
    return this.#entries.size
  }

  apply(entry: ChunkEntry): void {
    const name = entry.key.toString('latin1')
    const previous = this.#entries.get(name)
    if (previous !== undefined) this.bytes -= bytesOf(previous)
    if (entry.value === null) this.#entries.delete(name)
    else {
      this.#entries.set(name, entry)
      this.bytes += bytesOf(entry)
    }
  }

  /** Leaves the keys beyond the first `bytesMax` to the next chunk. At least one key stays. */
  shrink(bytesMax: number): void {
    for (const { key } of this.sorted().slice(1).reverse()) {
      if (this.bytes <= bytesMax) return
      this.apply({ key, value: null, seq: 0, expired: false })
      this.to = key
    }
  }

  sorted(): ChunkEntry[] {
    return [...this.#entries.values()].sort((a, b) => Buffer.compare(a.key, b.key))
  }
}

export class SyncSource implements WatchSource {
  readonly #links: WatchLinks
  readonly #clock: Clock
  readonly #readRange: ReadRange
  readonly #options: ChangeSourceOptions
  readonly #ending = new AbortController()
  #changes: ChangeSource
  /** True while the consumer reads `#changes` directly. False while a load does. */
  #isLive = false
  /** Set while a watch that resumed has not delivered `synced` yet. */
  #hasCaughtUp: (() => boolean) | undefined
  /** Events for the consumer, ahead of `#changes`. */
  readonly #outbox = new Fifo<SourceEvent>()
  /** The consumer's place while the source is not live. */
  #mark: CursorMark | undefined
  #failure: unknown
  /** Resumes the load, which waits for a change or for the consumer. */
  #resumeLoad: (() => void) | undefined

  constructor(links: WatchLinks, readRange: ReadRange, options: ChangeSourceOptions) {
    this.#links = links
    this.#clock = links.components.clock
    this.#readRange = readRange
    this.#options = options
    this.#changes = this.#createChanges(options.since, options.deadlineMs)
    this.#mark = this.#changes.mark()
  }

  #createChanges(since: string | undefined, deadlineMs: number): ChangeSource {
    const { reserve, wake } = this.#options
    return new ChangeSource(this.#links, {
      ...this.#options,
      since,
      deadlineMs,
      // A load holds a reservation already. Waiting for a second one could deadlock with other loads.
      reserve: reserve && (bytes => (this.#isLive ? reserve(bytes) : Promise.resolve(() => {}))),
      wake: () => {
        if (this.#isLive) wake()
        else this.#resumeLoad?.()
      }
    })
  }

  get hasFailed(): boolean {
    return this.#failure !== undefined
  }

  async start(): Promise<void> {
    const changes = this.#changes
    try {
      await changes.start()
    } catch (error) {
      if (!isTooOld(error)) throw error
      return this.#reload(true)
    }
    if (this.#options.since === undefined) return this.#reload(false)
    this.#isLive = true
    changes.currentPositions(Infinity).then(
      positions => {
        if (changes !== this.#changes) return
        this.#hasCaughtUp = changes.catchUpTo(positions)
        this.#options.wake()
      },
      (error: unknown) => {
        changes.abort(error)
      }
    )
  }

  async checkCursor(withinMs: number): Promise<void> {
    if (!this.#isLive) return
    await this.#changes.checkCursor(withinMs).catch((error: unknown) => {
      if (!isTooOld(error)) throw error
    })
  }

  peek(): SourceEvent | undefined {
    if (this.#outbox.peek() === undefined && this.#isLive && this.#hasCaughtUp?.() === true) {
      this.#hasCaughtUp = undefined
      this.#outbox.push('synced')
    }
    if (this.#outbox.peek() !== undefined) return this.#outbox.peek()
    if (!this.#isLive) {
      if (this.#failure !== undefined) throw this.#failure
      return undefined
    }
    try {
      return this.#changes.peek()
    } catch (error) {
      if (!isTooOld(error)) throw error
      this.#mark = this.#changes.mark()
      this.#reload(true)
      return this.peek()
    }
  }

  consume(): void {
    const event = this.#outbox.shift()
    if (event === undefined) return this.#changes.consume()
    if (event === 'reset') this.#mark = undefined
    if (event === 'synced') this.#isLive = true
    if (this.#outbox.peek() === undefined) this.#resumeLoad?.()
  }

  mark(): CursorMark | undefined {
    return this.#isLive ? this.#changes.mark() : this.#mark
  }

  abort(error: unknown): void {
    this.#failure ??= error
    this.#ending.abort()
    this.#changes.abort(error)
    this.#resumeLoad?.()
    this.#options.wake()
  }

  discard(): void {
    this.abort(new StoreError('STORE_ABORTED', 'the watch was ended'))
    this.#changes.discard()
    while (this.#outbox.shift() !== undefined);
  }

  /** Loads the contents in the background, as often as it takes to get through without WATCH_TOO_OLD. */
  #reload(needsNewFeed: boolean): void {
    this.#isLive = false
    this.#hasCaughtUp = undefined
    const load = async (): Promise<void> => {
      if (needsNewFeed) {
        if (this.#failure !== undefined) return
        this.#changes.discard()
        this.#changes = this.#createChanges(undefined, Infinity)
        await this.#changes.start()
      }
      await this.#load()
    }
    load().catch((error: unknown) => {
      if (isTooOld(error)) this.#reload(true)
      else this.abort(error)
    })
  }

  async #load(): Promise<void> {
    const { scope, windowBytes, reserve } = this.#options
    const to = prefixEnd(scope.prefix)
    await this.#deliver(['reset'])
    let limit = CHUNK_ENTRIES_MAX
    for (let from: Uint8Array | null = scope.prefix; from !== null && isBelow(from, to);) {
      const release = await reserve?.(windowBytes + WIRE_LIMITS.valueBytesMax)
      try {
        // After a key of the maximum length, `from` is one byte too long for an iterator.
        const chunk: Chunk = await this.#readChunk(clampRange({ from, to }, WIRE_LIMITS.keyBytesMax), limit)
        // An iterator reads ahead, so ask for about as many entries as fit into the next chunk.
        limit = Math.min(CHUNK_ENTRIES_MAX, Math.ceil((windowBytes * (chunk.size + 1)) / (chunk.bytes + 1)))
        await this.#merge(from, chunk)
        await this.#deliver(chunk.sorted())
        from = chunk.to
      } finally {
        release?.()
      }
    }
    await this.#deliver(['synced'])
  }

  /** Retries through outages, since a watch that has started has no deadline. */
  async #readChunk(range: KeyRange, limit: number): Promise<Chunk> {
    const { signal } = this.#ending
    for (;;) {
      const failure = this.#failure ?? this.#changes.failure
      if (failure !== undefined && !isTooOld(failure)) throw failure
      const chunk = new Chunk()
      try {
        for await (const [key, value] of this.#readRange(range, limit, signal)) {
          chunk.apply({ key, value, seq: undefined, expired: false })
          if (chunk.size < limit && chunk.bytes < this.#options.windowBytes) continue
          chunk.to = successor(key)
          break
        }
        return chunk
      } catch (error) {
        if (!isTransient(error)) throw error
        await delay(this.#clock, RETRY_MS, signal)
        // Waits for the end of the outage. Endless scans would keep the process of an orphaned client alive.
        await this.#changes.currentPositions(Infinity)
      }
    }
  }

  /** Consumes the feed up to the current log positions. */
  async #merge(from: Uint8Array, chunk: Chunk): Promise<void> {
    const { windowBytes } = this.#options
    const changes = this.#changes
    const hasCaughtUp = changes.catchUpTo(await changes.currentPositions(Infinity))
    for (;;) {
      const change = changes.peek()
      if (hasCaughtUp()) return
      if (change === undefined) await this.#wait()
      else {
        if (isBelow(change.key, from)) await this.#deliver([change])
        else if (isBelow(change.key, chunk.to)) chunk.apply(change)
        if (this.#failure !== undefined) throw this.#failure
        changes.consume()
        if (chunk.bytes > 2 * windowBytes) chunk.shrink(windowBytes)
      }
    }
  }

  /** Resolves when the consumer has taken the events. */
  async #deliver(events: readonly SourceEvent[]): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    for (const event of events) this.#outbox.push(event)
    this.#options.wake()
    while (this.#outbox.peek() !== undefined) await this.#wait()
  }

  async #wait(): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    await new Promise<void>(resolve => {
      this.#resumeLoad = resolve
    })
  }
}
