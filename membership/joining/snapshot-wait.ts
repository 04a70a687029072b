/**
 * Holds back the requests of an admitted joiner while its configuration may be arriving over a slow link. Each request
 * would draw another copy, which would slow the first one down.
 *
 * The pauses between requests double. They are longer while the transport reports that data is moving, but still end,
 * because that data may be something else.
 *
 * Pure: time is an argument.
 */

/** Data counts as moving for this long after its last progress, and observers as waiting after their last notice. */
const IDLE_MS = 2000
/** The longest pause while no data moves, and the shortest while it does. */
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
    const isMoving = this.#sinceProgressMs() < IDLE_MS
    // The joiner may have been removed again, and must be free to ask every address.
    if (now - noticeAt >= (isMoving ? PAUSE_MS : IDLE_MS)) return false
    if (now - askedAt < (isMoving ? Math.max : Math.min)(PAUSE_MS, askedAt - admittedAt)) return true
    this.#times.askedAt = now
    return false
  }
}
