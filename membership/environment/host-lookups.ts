/**
 * Looks up host names with the operating system's resolver, for everything that Coterie dials.
 *
 * Node.js runs two lookups at a time for the whole process, in order, and cannot cancel one. If every connection attempt
 * started its own, slow DNS would build a queue that delays the application's lookups, and in which each result comes
 * too late for its attempt. So callers share the pending lookup of a name.
 *
 * The result of a slow lookup is reused for a few seconds, because its callers may have given up, and the next attempt
 * would be too late again. Fast results and failures are not reused, so a changed record takes effect at once.
 *
 * Owns the table of lookups. There is one per thread rather than per node or client, because they share the resolver.
 */
import dns, { type LookupAddress, type LookupOptions } from 'node:dns'
import type { LookupFunction } from 'node:net'
import type { Clock, HostLookup } from './environment.ts'
import { createRealClock } from './system.ts'

/** A lookup that takes this long is slow. */
const SLOW_LOOKUP_MS = 250
/** How long the result of a slow lookup is reused. It exceeds the transport's longest backoff. */
const REUSE_MS = 5000
/**
 * A lookup that is pending for this long may be stuck, and is started a second time. A third would gain nothing: if two
 * are stuck, Node.js runs no other.
 */
const STUCK_MS = 30_000

/** As `net.connect` does, connections omit the address families that this machine has no address of. */
const FOR_CONNECTIONS: LookupOptions = Object.freeze({ hints: process.platform === 'win32' ? 0 : dns.ADDRCONFIG })
const FOR_SEEDS: LookupOptions = Object.freeze({ verbatim: true })

type Addresses = readonly LookupAddress[]

interface PendingLookup {
  readonly since: number
  readonly result: Promise<Addresses>
  /** Starts the second lookup. Undefined once that has happened. */
  repeat: (() => void) | undefined
}

export class HostLookups {
  readonly #clock: Pick<Clock, 'now'>
  readonly #resolve: (host: string) => Promise<Addresses>
  readonly #pending = new Map<string, PendingLookup>()
  readonly #reusable = new Map<string, { readonly until: number; readonly addresses: Addresses }>()

  constructor(clock: Pick<Clock, 'now'>, resolve: (host: string) => Promise<Addresses>) {
    this.#clock = clock
    this.#resolve = resolve
  }

  /** Resolves to all addresses of a host, in the resolver's order. */
  lookUp(host: string): Promise<Addresses> {
    const now = this.#clock.now()
    for (const [name, { until }] of this.#reusable) if (until <= now) this.#reusable.delete(name)
    const known = this.#reusable.get(host)
    if (known !== undefined) return Promise.resolve(known.addresses)
    const pending = this.#pending.get(host) ?? this.#start(now, host)
    if (now - pending.since >= STUCK_MS) {
      pending.repeat?.()
      pending.repeat = undefined
    }
    return pending.result
  }

  /** True if a lookup of the host has been pending for `SLOW_LOOKUP_MS`. */
  isSlow(host: string): boolean {
    return this.#clock.now() - (this.#pending.get(host)?.since ?? Infinity) >= SLOW_LOOKUP_MS
  }

  #start(since: number, host: string): PendingLookup {
    let ask!: () => void
    const result = new Promise<Addresses>((resolve, reject) => {
      ask = () => void this.#resolve(host).then(resolve, reject)
    }).then(
      addresses => {
        if (this.isSlow(host)) this.#reusable.set(host, { until: this.#clock.now() + REUSE_MS, addresses })
        this.#pending.delete(host)
        return addresses
      },
      (error: unknown) => {
        this.#pending.delete(host)
        throw error
      }
    )
    const pending = { since, result, repeat: ask }
    this.#pending.set(host, pending)
    ask()
    return pending
  }
}

const systemLookups = (options: LookupOptions): HostLookups =>
  new HostLookups(
    createRealClock(),
    host =>
      new Promise((resolve, reject) => {
        dns.lookup(host, { ...options, all: true }, (error, found) => (error ? reject(error) : resolve(found)))
      })
  )

/** The lookups for connections and datagrams. */
export const peerLookups: HostLookups = systemLookups(FOR_CONNECTIONS)
const seedLookups = systemLookups(FOR_SEEDS)

/** Resolves a seed's name with the operating system's resolver, including its hosts file and search domains. */
export const systemLookup: HostLookup = async host => (await seedLookups.lookUp(host)).map(({ address }) => address)

/** The option `lookup` for `net.connect` and `http.request`. */
export const sharedLookup: LookupFunction = (host, { all }, callback) => {
  peerLookups.lookUp(host).then(
    found => (all === true ? callback(null, [...found]) : callback(null, found[0]!.address, found[0]!.family)),
    (error: NodeJS.ErrnoException) => callback(error, [])
  )
}
