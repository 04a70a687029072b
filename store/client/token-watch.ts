/**
 * Warns the application, once a day, that its token is about to expire.
 *
 * A file or a function may already have the next token, so it is read again before each warning.
 *
 * Owns the timer of the next check.
 */
import { DAY_MS, messageOf, warningTime } from '../../membership/base/index.ts'
import type { CancelTimer, Clock } from '../../membership/environment/index.ts'
import type { OwnToken } from '../../membership/transport/client.ts'

/** The longest time between two checks. A new connection may read another token, and the wall clock may jump. */
const CHECK_MS = 60_000
/** A token that can be replaced is overdue only in this last part of its lifetime. */
const RENEWABLE_SHARE = 1 / 10

export class TokenWatch {
  readonly #token: OwnToken
  readonly #clock: Clock
  readonly #warn: (message: string) => void
  /** The expiry of the latest token, and when this client first saw it and last warned about it. */
  #seen: { readonly expiresAt: number; readonly at: number; warnedAt: number } | undefined
  #cancel: CancelTimer = () => {}
  #isStopped = false

  /** @param clock its timers must not keep the process alive */
  constructor(token: OwnToken, clock: Clock, warn: (message: string) => void) {
    this.#token = token
    this.#clock = clock
    this.#warn = warn
  }

  start(): void {
    void this.#check()
  }

  stop(): void {
    this.#isStopped = true
    this.#cancel()
  }

  /** The time until the next warning about the latest token. */
  #dueInMs(): number {
    const { latest, kind } = this.#token
    if (latest?.expiresAt === undefined) return Infinity
    const [expiresAt, now] = [latest.expiresAt, this.#clock.wallNow()]
    if (this.#seen?.expiresAt !== expiresAt) this.#seen = { expiresAt, at: now, warnedAt: -Infinity }
    // Reads stored data: tokens of release 0.6 and earlier do not say when they were created.
    const { issuedAt = kind === 'text' ? -Infinity : this.#seen.at } = latest
    // A function may cache a short-lived token until its last moment.
    if (kind === 'function' && expiresAt - issuedAt <= DAY_MS) return Infinity
    const warnAt = warningTime(issuedAt, expiresAt, kind === 'text' ? undefined : RENEWABLE_SHARE)
    return Math.max(warnAt, this.#seen.warnedAt + DAY_MS) - now
  }

  async #check(): Promise<void> {
    let failure = ''
    if (this.#dueInMs() <= 0)
      await this.#token.read().catch((error: unknown) => {
        failure = `, and the next one cannot be read (${messageOf(error)})`
      })
    if (this.#isStopped) return
    if (this.#dueInMs() <= 0) {
      const [seen, now] = [this.#seen!, this.#clock.wallNow()]
      seen.warnedAt = now
      const event = `${now < seen.expiresAt ? 'expires' : 'expired'} at ${new Date(seen.expiresAt).toISOString()}`
      this.#warn(`the token '${this.#token.latest!.name}' ${event}${failure}: create a new one with coterie token`)
    }
    this.#cancel = this.#clock.setTimer(Math.min(CHECK_MS, this.#dueInMs()), () => this.start())
  }
}
