/**
 * Reports when the certificates of a listening process expire, and logs a daily warning ahead of that. Open connections
 * outlive a certificate, so nothing else shows its expiry until the next connection fails.
 *
 * Owns the timer of the next check.
 */
import { isDeepStrictEqual } from 'node:util'
import { messageOf } from '../../base/callbacks.ts'
import { DAY_MS } from '../../base/durations.ts'
import type { CancelTimer, Clock, Log } from '../../environment/environment.ts'
import { type ChainLink, chainOf, hiddenIssuers } from './chain.ts'
import type { TransportTls } from './options.ts'

/** The longest time between two checks. The certificates may be replaced, and the wall clock may jump. */
const CHECK_MS = 60_000
/** The shortest time between two calls of the user's function. */
const RELOAD_MS = 1000

/** A node's TLS certificate, or one that it depends on. */
export interface CertificateStatus {
  /** `certificate` is the node's own. */
  readonly kind: 'certificate' | 'intermediate' | 'authority'
  /** Its subject, such as `CN=coterie`. */
  readonly subject: string
  /** The end of its validity, in milliseconds since 1970. */
  readonly expiresAt: number
  /** `expiring` in its last 30 days, or in the last quarter of its lifetime if that is shorter. */
  readonly state: 'valid' | 'expiring' | 'expired'
}

const NAMES = Object.freeze({
  certificate: 'TLS certificate',
  intermediate: 'intermediate TLS certificate',
  authority: 'TLS certificate authority'
})

const RENEW = 'renew it and overwrite the certificate file, which needs no restart'
const ADVICE = Object.freeze({
  certificate: RENEW,
  intermediate: RENEW,
  authority: 'add a new authority to the CA file of every node and client, and then replace the certificates'
})

/** @param owner names the nodes that have the certificate */
export function describeExpiry(
  { kind, state, expiresAt }: CertificateStatus,
  owner: string,
  when = 'at'
): { readonly message: string; readonly next: string } {
  const time = `${when} ${new Date(expiresAt).toISOString().replace('.000', '')}`
  const event = state === 'expired' ? `expired ${time}, so new connections fail` : `expires ${time}`
  // A later release may report a kind that this one does not know.
  return { message: `${NAMES[kind] ?? kind} of ${owner} ${event}`, next: ADVICE[kind] ?? RENEW }
}

export class ExpiryWatch {
  readonly #clock: Clock
  readonly #log: Log
  readonly #tls: () => TransportTls
  #state: 'new' | 'started' | 'stopped' = 'new'
  #options: TransportTls | undefined
  #reloadedAt = -Infinity
  #chain: readonly ChainLink[] = []
  /** When each current warning was last logged, on the monotonic clock. */
  #warnedAt = new Map<string, number>()
  #cancel: CancelTimer = () => {}

  /** @param tls the result of `reloadingTls` */
  constructor({ clock, log }: { readonly clock: Clock; readonly log: Log }, tls: () => TransportTls) {
    this.#clock = clock
    this.#log = log
    this.#tls = tls
  }

  start(): void {
    if (this.#state !== 'new') return
    this.#state = 'started'
    this.#check()
  }

  stop(): void {
    this.#state = 'stopped'
    this.#cancel()
  }

  /** The certificates that the next connection would use. */
  status(): CertificateStatus[] {
    if (this.#clock.now() - this.#reloadedAt >= RELOAD_MS) this.#check()
    return this.#current()
  }

  #current(): CertificateStatus[] {
    const now = this.#clock.wallNow()
    return this.#chain.map(({ warnAt, ...link }) => ({
      ...link,
      state: now >= link.expiresAt ? 'expired' : now >= warnAt ? 'expiring' : 'valid'
    }))
  }

  #check(): void {
    if (this.#state !== 'started') return
    this.#reload()
    this.#warn()
  }

  #reload(): void {
    this.#reloadedAt = this.#clock.now()
    const [previous, options] = [this.#options, this.#tls()]
    if (isDeepStrictEqual(options, previous)) return
    this.#options = options
    void this.#read(options)
  }

  /** Sets the chain before it returns, and completes it later if it has hidden issuers. */
  async #read(options: TransportTls): Promise<void> {
    try {
      this.#chain = chainOf(options)
      const hidden = await hiddenIssuers(options)
      if (hidden.length === 0 || options !== this.#options || this.#state !== 'started') return
      this.#chain = chainOf(options, hidden)
      this.#warn()
    } catch (error) {
      this.#log.warn(
        { reason: messageOf(error), next: 'monitor their expiry in another way' },
        'could not read all TLS certificates of this node, so some may expire without a warning'
      )
    }
  }

  #warn(): void {
    const [now, wallNow] = [this.#clock.now(), this.#clock.wallNow()]
    const earlier = this.#warnedAt
    this.#warnedAt = new Map()
    const changes = this.#chain.flatMap(({ warnAt, expiresAt }) => [warnAt - wallNow, expiresAt - wallNow])
    this.#cancel()
    this.#cancel = this.#clock.setTimer(Math.min(CHECK_MS, ...changes.filter(ms => ms > 0)), () => this.#check())
    for (const certificate of this.#current()) {
      if (certificate.state === 'valid') continue
      const key = JSON.stringify(certificate)
      const warnedAt = earlier.get(key) ?? -Infinity
      const isDue = now - warnedAt >= DAY_MS
      this.#warnedAt.set(key, isDue ? now : warnedAt)
      const { message, next } = describeExpiry(certificate, 'this node')
      if (isDue) this.#log.warn({ subject: certificate.subject, next }, `the ${message}`)
    }
  }
}
