/**
 * Tells for how long the prepares that this node has sent or is serving have made no progress (rule X10).
 *
 * Only slow transactions ask, so a prepare costs nothing until then: the owners of the open calls are asked for all of
 * theirs, and the answers are reused for a moment.
 */

/** Reports each open prepare, with the milliseconds for which it is known to have made no progress. */
export type PrepareSource = (report: (attempt: string, idleMs: number) => void) => void

/** A thousand parts may be probed at once. This is far less than the time for which any of them may be idle. */
const REUSE_MS = 20

export class PrepareProgress {
  readonly #now: () => number
  readonly #sources: PrepareSource[] = []
  /** By attempt, as of `#askedAt`. */
  readonly #idleMs = new Map<string, number>()
  #askedAt = -Infinity

  constructor(now: () => number) {
    this.#now = now
  }

  addSource(source: PrepareSource): void {
    this.#sources.push(source)
  }

  /** The longest idle time among the open prepares of an attempt, or 0. */
  idleMs(attempt: string): number {
    const now = this.#now()
    if (now - this.#askedAt >= REUSE_MS) {
      this.#askedAt = now
      this.#idleMs.clear()
      for (const source of this.#sources) source(this.#note)
    }
    return this.#idleMs.get(attempt) ?? 0
  }

  readonly #note = (attempt: string, idleMs: number): void => {
    this.#idleMs.set(attempt, Math.max(idleMs, this.#idleMs.get(attempt) ?? 0))
  }
}
