/**
 * Chooses the path for the messages of services (rule T10): the direct one, unless the store has a detour around it.
 *
 * The store's relays are replicas, which know the leader. A service needs only a member that reaches both ends, and
 * finds one by pinging the peer through a few members at a time. A relay is used only while pings come back through it.
 * So a call to a process that has crashed is still refused directly, and is known to have had no effect.
 *
 * Owns the relay of each peer. It has no timer, because the messages that need a path drive the pings.
 */
import { type Address, type Clock, RENEWAL_STREAM } from '../../../../membership/environment/index.ts'
import type { Relayable } from '../../../protocol/service/service-messages.ts'
import { directLink, relayedLink, type ServiceLink, type Transmit } from './service-link.ts'
import type { ServicePaths } from './service-paths.ts'

/** A path is tested, and a peer is pinged, at most this often. */
const TEST_INTERVAL_MS = 400
/** Once a relay has returned no receipt for this long, another is sought, and the first to return one replaces it. */
const STALE_MS = 1200
const URGENT_STALE_MS = 200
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
  /** True if the next member to return a receipt becomes the relay. */
  isSearching: boolean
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
    const { relay, receiptAt, pingedAt } = this.#routeTo(address)
    if (clock.now() - pingedAt >= TEST_INTERVAL_MS) this.#search(address, { service: '', kind: 'ping' }, STALE_MS)
    return relay === undefined || clock.now() - receiptAt >= EXPIRED_MS ? undefined : this.#through(relay, address)
  }

  doubt(address: Address): void {
    const { clock, paths } = this.#components
    const route = this.#routeTo(address)
    if (clock.now() - route.doubtedAt < TEST_INTERVAL_MS) return
    route.doubtedAt = clock.now()
    paths.doubt(address)
  }

  /**
   * Sends copies of a message that cannot wait until a path is found broken: through the peer's relay, and through other
   * members unless that relay has just responded. The copies also serve as pings.
   */
  sendAround(address: Address, message: Relayable): void {
    this.#search(address, message, URGENT_STALE_MS)
  }

  #search(address: Address, message: Relayable, staleMs: number): void {
    const { clock, nextNumber } = this.#components
    const route = this.#routeTo(address)
    route.pingedAt = clock.now()
    route.isSearching = clock.now() - route.receiptAt >= staleMs
    const relays = new Set([route.relay, ...(route.isSearching ? this.candidates(address) : [])])
    for (const relay of relays)
      if (relay !== undefined) this.#through(relay, address).send(message, RENEWAL_STREAM, nextNumber())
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
    if (relay !== route.relay && !route.isSearching) return
    const isNew = relay !== route.relay || now - route.receiptAt >= EXPIRED_MS
    Object.assign(route, { relay, receiptAt: now, isSearching: false })
    if (isNew) for (const listener of this.listeners) listener()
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
    return this.#routes.set(address, { ...route, isSearching: false, cursor: nextNumber() }).get(address)!
  }
}
