/** What backups, checks and restores have in common: their options, a pool of workers and a rate limit. */
import { unawaited, whenAborted } from '../../membership/base/index.ts'
import { type Clock, delay } from '../../membership/environment/index.ts'
import { callSignal, optionChecks, refuseUnknownNames } from '../base/validation.ts'
import type { AnyClient } from '../client/client.ts'
import { type ClientInternals, INTERNALS } from '../client/internals.ts'
import { callDeadlineMs } from '../client/base/options.ts'
import { Pace, RequestWindow } from '../client/base/pace.ts'
import { forCaller } from '../base/caller-stack.ts'
import { StoreError } from '../base/errors.ts'
import type { ProgressListener } from './progress.ts'

/** Long enough to outlast an election, or a compaction on a busy node. */
export const DEADLINE_MS = 60_000
/** After an idle period, a rate limit allows a burst of this many milliseconds. */
const BURST_MS = 100
/** Takes 34 s at 1 Mbit/s, which is within the default deadline. */
const WINDOW_BYTES_MIN = 4 * 1024 * 1024
const REPEATS_MAX = 5

interface GivenOptions {
  readonly signal?: AbortSignal | null | undefined
  readonly deadlineMs?: number | undefined
  readonly bytesPerSecond?: number | undefined
  readonly onProgress?: ProgressListener | undefined
}

export interface BackupWorkOptions {
  readonly signal: AbortSignal
  readonly deadlineMs: number
  readonly bytesPerSecond: number
  readonly onProgress: ProgressListener | undefined
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkOptions(options: GivenOptions, names: readonly string[]): BackupWorkOptions {
  optionChecks.record(options, 'options')
  refuseUnknownNames(options, names)
  const { bytesPerSecond, onProgress } = options
  if (onProgress !== undefined && typeof onProgress !== 'function') optionChecks.fail('onProgress must be a function')
  return {
    signal: callSignal(options) ?? new AbortController().signal,
    deadlineMs: callDeadlineMs(options, DEADLINE_MS),
    bytesPerSecond:
      bytesPerSecond === undefined
        ? Infinity
        : optionChecks.integer(bytesPerSecond, 'bytesPerSecond', 1, Number.MAX_SAFE_INTEGER),
    onProgress: onProgress && unawaited('onProgress', onProgress)
  }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkPath(path: unknown, name: string): void {
  if (typeof path !== 'string' || path === '' || path.includes('\0'))
    optionChecks.fail(`${name} must be the path of a directory`)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS; STORE_CLOSED */
export async function internalsOf(db: AnyClient): Promise<ClientInternals> {
  if (typeof (db as Partial<AnyClient> | null)?.[INTERNALS] !== 'function')
    optionChecks.fail('the first argument must be a client, such as connect() returns, and not a sublevel')
  if (db.status === 'opening') await db.open({ passive: true })
  return db[INTERNALS]()
}

/** Runs `work`, and reports any failure after the signal was aborted as STORE_ABORTED. */
export async function abortable<T>(signal: AbortSignal, what: string, work: () => Promise<T>): Promise<T> {
  try {
    // After a microtask, the stack also reaches a caller whose helper has returned the promise without awaiting it.
    return await (signal.aborted ? Promise.reject(signal.reason as Error) : work())
  } catch (error) {
    if (!signal.aborted) throw forCaller(error)
    throw new StoreError('STORE_ABORTED', `${what} was interrupted`, { definite: false, cause: signal.reason })
  }
}

/**
 * Calls `work` for each item in order, with at most `workers` calls in flight. The first failure aborts the signal of
 * the other calls, and is thrown once they have all ended.
 */
export async function inParallel<Item>(
  items: readonly Item[],
  workers: number,
  signal: AbortSignal,
  work: (item: Item, signal: AbortSignal) => Promise<void>
): Promise<void> {
  signal.throwIfAborted()
  const ending = new AbortController()
  const unlisten = whenAborted(signal, () => ending.abort(signal.reason))
  let next = 0
  const worker = async (): Promise<void> => {
    try {
      while (next < items.length && !ending.signal.aborted) await work(items[next++]!, ending.signal)
    } catch (error) {
      ending.abort(error)
    }
  }
  await Promise.all(Array.from({ length: workers }, worker))
  unlisten()
  ending.signal.throwIfAborted()
}

/** Repeats a write whose outcome is unknown, as it can be after a failover. The write must be safe to apply twice. */
export async function repeatIfExpired<T>(write: () => Promise<T>): Promise<T> {
  for (let repeats = 0; ; repeats++) {
    try {
      return await write()
    } catch (error) {
      if (!(error instanceof StoreError && error.code === 'OPERATION_EXPIRED') || repeats === REPEATS_MAX) throw error
    }
  }
}

/** Limits the requests that all workers have in flight to what the link carries well within their deadline. */
export const windowOf = ({ runner }: ClientInternals, deadlineMs: number): RequestWindow =>
  new RequestWindow(new Pace(() => runner.countdown({ deadlineMs })), { bytesMin: WINDOW_BYTES_MIN })

/** Limits the bytes per second of all workers together. */
export class RateLimit {
  readonly #clock: Clock
  readonly #bytesPerSecond: number
  /** The time at which all bytes so far are paid for. */
  #paidAt: number
  readonly #pages = { read: 0, inFlight: 0, largestBytes: 0 }
  /** Wakes the workers that wait to read a page. */
  readonly #waiting: (() => void)[] = []

  constructor(clock: Clock, bytesPerSecond: number) {
    this.#clock = clock
    this.#bytesPerSecond = bytesPerSecond
    this.#paidAt = clock.now()
  }

  /**
   * Reads a page, and resolves when the rate has paid for it. Its size is not known in advance, so only as many pages
   * are in flight as the rate pays for in a second if all are as large as the largest so far. That starts with one.
   */
  async read<Page>(read: () => Promise<Page>, bytesOf: (page: Page) => number, signal: AbortSignal): Promise<Page> {
    if (this.#bytesPerSecond === Infinity) return await read()
    const pages = this.#pages
    while (pages.inFlight >= Math.max(1, Math.min(pages.read, Math.floor(this.#bytesPerSecond / pages.largestBytes))))
      await new Promise<void>(resolve => this.#waiting.push(resolve))
    pages.inFlight++
    try {
      signal.throwIfAborted()
      const page = await read()
      pages.read++
      pages.largestBytes = Math.max(pages.largestBytes, bytesOf(page))
      await this.spend(bytesOf(page), signal)
      return page
    } finally {
      pages.inFlight--
      for (const wake of this.#waiting.splice(0)) wake()
    }
  }

  /** Resolves when the rate allows these bytes, or when the signal is aborted. */
  async spend(bytes: number, signal: AbortSignal): Promise<void> {
    const now = this.#clock.now()
    this.#paidAt = Math.max(this.#paidAt, now - BURST_MS) + (1000 * bytes) / this.#bytesPerSecond
    if (this.#paidAt > now) await delay(this.#clock, this.#paidAt - now, signal)
  }
}
