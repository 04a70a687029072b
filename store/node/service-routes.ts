/**
 * Chooses the path for the messages of services (rule T10): the direct one, unless the store has a detour around it.
 *
 * The store's relays are replicas, which know the leader. A service needs only a member that reaches both ends, and
 * finds one by pinging the peer through a few members at a time. A relay is used only while pings come back through it.
 * So a call to a process that has crashed is still refused directly, and is known to have had no effect.
 *
 * Owns the relay of each peer. It has no timer, because the messages that need a path drive the pings.
 */
import { type Address, type Clock, RENEWAL_STREAM } from '../../membership/environment/index.ts'
import { directLink, relayedLink, type ServiceLink, type Transmit } from './service-link.ts'
import type { ServicePaths } from './service-paths.ts'

/** A path is tested, and a peer is pinged, at most this often. */
const TEST_INTERVAL_MS = 400
/** Once a relay has returned no receipt for this long, another is sought, and the first to return one replaces it. */
const STALE_MS = 1200
/** After this long, it is no longer used. */
const EXPIRED_MS = 2500
/** The number of members that one round of a search tries. */
const CANDIDATES = 4

interface ServiceRoutesComponents {
  readonly clock: Clock
  readonly paths: ServicePaths
  readonly transmitTo: (address: Address) => Transmit
  readonly nextNumber: () => number
}

interface Route {
  doubtedAt: number
  pingedAt: number
  relay: Address | undefined
  /** When a receipt last came through `relay`. */
  receiptAt: number
  /** The position in the list of members at which the search continues. */
  cursor: number
}

export class ServiceRoutes {
  readonly #components: ServiceRoutesComponents
  readonly #routes = new Map<Address, Route>()
  /** Called when a peer has got a relay, or a different one. */
  readonly listeners = new Set<() => void>()

  constructor(components: ServiceRoutesComponents) {
    this.#components = components
  }

  /** Returns undefined if the direct path is avoided, and no relay is known. */
  linkTo(address: Address): ServiceLink | undefined {
    const { clock, paths, transmitTo } = this.#components
    if (!paths.avoids(address)) return directLink(address, transmitTo(address))
    this.ping(address)
    const { relay, receiptAt } = this.#routeTo(address)
    return relay === undefined || clock.now() - receiptAt >= EXPIRED_MS ? undefined : this.#through(relay, address)
  }

  doubt(address: Address): void {
    const { clock, paths } = this.#components
    const route = this.#routeTo(address)
    if (clock.now() - route.doubtedAt < TEST_INTERVAL_MS) return
    route.doubtedAt = clock.now()
    paths.doubt(address)
  }

  /** Pings a peer if that is due. Returns the links that are worth trying: through its relay, or just pinged. */
  ping(address: Address): ServiceLink[] {
    const { clock, nextNumber } = this.#components
    const now = clock.now()
    const route = this.#routeTo(address)
    const known = route.relay === undefined ? [] : [route.relay]
    const isStale = now - route.receiptAt >= STALE_MS
    if (now - route.pingedAt < TEST_INTERVAL_MS) return isStale ? [] : [this.#through(route.relay!, address)]
    route.pingedAt = now
    const relays = isStale ? new Set([...known, ...this.candidates(address)]) : known
    const links = Array.from(relays, relay => this.#through(relay, address))
    for (const link of links) link.send({ service: '', kind: 'ping' }, RENEWAL_STREAM, nextNumber())
    return links
  }

  /** Returns the next few responsive members, other than `address`. Successive calls cover all of them. */
  candidates(address: Address): Address[] {
    const route = this.#routeTo(address)
    const members = this.#components.paths.responsive().filter(member => member !== address)
    const count = Math.min(CANDIDATES, members.length)
    return Array.from({ length: count }, () => members[route.cursor++ % members.length]!)
  }

  receiptArrived(address: Address, relay: Address): void {
    const now = this.#components.clock.now()
    const route = this.#routes.get(address)
    if (route === undefined) return
    const isStale = now - route.receiptAt >= STALE_MS
    if (relay !== route.relay && !isStale) return
    route.relay = relay
    route.receiptAt = now
    if (isStale) for (const listener of this.listeners) listener()
  }

  #through(relay: Address, address: Address): ServiceLink {
    return relayedLink(address, relay, this.#components.transmitTo(relay))
  }

  #routeTo(address: Address): Route {
    const known = this.#routes.get(address)
    if (known !== undefined) return known
    const { paths, nextNumber } = this.#components
    for (const other of this.#routes.keys()) if (!paths.isMember(other)) this.#routes.delete(other)
    // Searches start at different members, so that no member becomes the relay of all.
    const route = { doubtedAt: -Infinity, pingedAt: -Infinity, relay: undefined, receiptAt: -Infinity }
    return this.#routes.set(address, { ...route, cursor: nextNumber() }).get(address)!
  }
}
