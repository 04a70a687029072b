/**
 * Holds back the requests of an admitted joiner while its configuration may be arriving over a slow link. Each request
 * would draw another copy, which would slow the first one down.
 *
 * While the transport reports that data is moving, the pauses between requests are long and double. They still end,
 * because that data may be something else. Otherwise the configuration may be lost, so the pauses stay short.
 *
 * Pure: time is an argument.
 */

/** Data counts as moving for this long after its last progress. */
const IDLE_MS = 2000
/** The longest pause while no data moves. */
const IDLE_PAUSE_MS = 200
/** The shortest pause while data moves. */
const PAUSE_MS = 4000

export class SnapshotWait {
  readonly #sinceProgressMs: () => number
  /** The first and the latest notice of admission, and the latest request since the first. */
  #times: { readonly admittedAt: number; noticeAt: number; askedAt: number } | undefined

  /** @param sinceProgressMs returns how long ago a part of a large message moved on any connection */
  constructor(sinceProgressMs: () => number) {
    this.#sinceProgressMs = sinceProgressMs
  }

  admitted(now: number): void {
    this.#times ??= { admittedAt: now, noticeAt: now, askedAt: now }
    this.#times.noticeAt = now
  }

  /** Returns true if a join request must be dropped. The joiner repeats it like a lost one. */
  holdsRequest(now: number): boolean {
    if (this.#times === undefined) return false
    const { admittedAt, noticeAt, askedAt } = this.#times
    // Without recent notices, the joiner may have been removed again, and must be free to ask every address.
    if (now - noticeAt >= PAUSE_MS) return false
    const waitedMs = askedAt - admittedAt
    const pauseMs = this.#sinceProgressMs() < IDLE_MS ? Math.max(PAUSE_MS, waitedMs) : Math.min(IDLE_PAUSE_MS, waitedMs)
    if (now - askedAt < pauseMs) return true
    this.#times.askedAt = now
    return false
  }
}
