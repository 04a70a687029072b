/** The source of a watch that was created while its client was still opening. It creates the real source in `start`. */
import { unlessAborted } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { CursorMark } from './cursor.ts'
import type { SourceEvent, WatchSource } from './source.ts'

export class DeferredSource implements WatchSource {
  readonly #create: () => Promise<WatchSource>
  readonly #since: string | undefined
  /** Aborted, with the error as its reason, if the watch ends before the real source exists. */
  readonly #ending = new AbortController()
  #source: WatchSource | undefined

  /** @param create waits until the client is open */
  constructor(create: () => Promise<WatchSource>, since: string | undefined) {
    this.#create = create
    this.#since = since
  }

  get hasFailed(): boolean {
    return this.#source?.hasFailed ?? this.#ending.signal.aborted
  }

  async start(): Promise<void> {
    const { signal } = this.#ending
    signal.throwIfAborted()
    // A source does nothing until it is started, so one that arrives too late needs no cleanup.
    this.#source = await unlessAborted(this.#create(), { signal })
    signal.throwIfAborted()
    await this.#source.start()
  }

  async checkCursor(withinMs: number): Promise<void> {
    await this.#source?.checkCursor(withinMs)
  }

  peek(): SourceEvent | undefined {
    return this.#source?.peek()
  }

  consume(): void {
    this.#source?.consume()
  }

  mark(): CursorMark | undefined {
    const since = this.#since
    if (this.#source !== undefined) return this.#source.mark()
    return since === undefined ? undefined : () => since
  }

  abort(error: unknown): void {
    this.#ending.abort(error)
    this.#source?.abort(error)
  }

  discard(): void {
    if (this.#source === undefined) this.#ending.abort(new StoreError('STORE_ABORTED', 'the watch was ended'))
    else this.#source.discard()
  }
}
