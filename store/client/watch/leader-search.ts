/**
 * Finds the leaders of the partitions that a watch has no subscription for. Its requests grow with the nodes, not with
 * the partitions.
 *
 * The search runs in rounds, with backoff. A round offers each waiting partition to the next of its replicas that is
 * responding. That takes one message per node, and a node releases the partitions that it does not lead.
 *
 * Offers cannot tell when a node is back, or find a relay or a leader that the placement does not name. A lookup
 * (links.ts) can, and what it finds holds for the other partitions too. So the waiting partitions are grouped by the
 * first of their replicas that is not responding, if any, and one partition of each group is looked up. That one may be
 * unavailable, so if its lookup takes long, the others take turns at a second lookup.
 *
 * Owns: the lookups, and the timer of the next round.
 */
import { backoff } from '../../../membership/base/index.ts'
import type { Address, CancelTimer } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { Route, WatchLinks } from '../calls/links.ts'

interface LeaderSearchOwner {
  /** Subscribes to the partition. The search then expects `accepted` or `lost`. */
  offer(partition: number, route: Route): void
  failed(error: StoreError): void
}

/** The search for one partition. */
interface Search {
  readonly partition: number
  failures: number
  lookups: number
  /** How many of its replicas had a route in the last round. */
  reachable: number
  /** The route that was tried last. */
  route: Route | undefined
  /** Routes from the last lookup that have not been tried yet. */
  routes: readonly Route[]
  /** When a node last accepted the subscription. Infinity if none has since the last failure. */
  acceptedAt: number
}

interface Lookup {
  readonly startedAt: number
  cancel?: () => void
}

/** If a subscription has lasted this long, or a lookup has taken this long, its end resets the backoff. */
const STABLE_MS = 1000
/** The rounds before the backoff begins, enough to try three replicas. The gap collects the nodes' responses. */
const FIRST_ROUNDS = Object.freeze({ count: 3, gapMs: 10 })
/** A lookup's turn lasts this many attempt timeouts. It needs one to notice a silent node. */
const TURN_ATTEMPTS = 2

/** Takes turns, beginning with the partitions that are most likely available. All watches choose alike. */
const byTurn = (a: Search, b: Search): number =>
  a.lookups - b.lookups || b.reachable - a.reachable || a.partition - b.partition

export class LeaderSearch {
  readonly #links: WatchLinks
  readonly #owner: LeaderSearchOwner
  readonly #searches = new Map<number, Search>()
  /** The searches whose partitions are in no stream. Invariant: includes every key of `#lookups`. */
  readonly #waiting = new Set<Search>()
  /** Oldest first. */
  readonly #lookups = new Map<Search, Lookup>()
  /** When the last stream to a node timed out, unless the node has accepted a subscription since. */
  readonly #timedOutAt = new Map<Address, number>()
  /** By node, a route that has worked although the router would not suggest it. It lasts as long as its stream. */
  readonly #relayed = new Map<Address, Route>()
  /** Nodes with a stream that lead a partition for which the router does not list them. They may lead any other. */
  readonly #unlisted = new Set<Address>()
  /** The rounds since the backoff was reset. */
  #rounds = 0
  #lastRoundAt = -Infinity
  #cancelRound: CancelTimer | undefined
  #closed = false

  constructor(links: WatchLinks, owner: LeaderSearchOwner) {
    this.#links = links
    this.#owner = owner
  }

  /**
   * Searches for partitions that have no subscription.
   * @param from the route that has released them or broken, if they had one
   */
  lost(partitions: readonly number[], from?: Route): void {
    const { clock, router } = this.#links.components
    const now = clock.now()
    for (const partition of partitions) {
      if (from !== undefined) router.forgetLeader(partition, from.node)
      let search = this.#searches.get(partition)
      if (search === undefined || now - search.acceptedAt >= STABLE_MS) {
        search = { partition, failures: 0, lookups: 0, reachable: 0, route: from, routes: [], acceptedAt: Infinity }
        this.#searches.set(partition, search)
        this.#rounds = 0
      }
      search.acceptedAt = Infinity
      if (this.#tryNextRoute(search, search.routes)) continue
      search.failures++
      this.#waiting.add(search)
    }
    this.#schedule()
  }

  /** A node has sent a span of the partition. */
  accepted(partition: number): void {
    const search = this.#searches.size === 0 ? undefined : this.#searches.get(partition)
    if (search?.acceptedAt !== Infinity) return
    const { clock, router } = this.#links.components
    const route = search.route!
    search.acceptedAt = clock.now()
    search.routes = []
    if (!router.isHolder(partition, route.node)) this.#unlisted.add(route.node)
    if (route.relay !== undefined) return void this.#relayed.set(route.node, route)
    router.learnLeader(partition, route.node)
    this.#timedOutAt.delete(route.node)
  }

  /** Call this before `lost`, for the partitions of the stream. */
  streamEnded({ node, relay }: Route, timedOut: boolean): void {
    if (timedOut) this.#timedOutAt.set(node, this.#links.components.clock.now())
    if (this.#relayed.get(node)?.relay === relay) this.#relayed.delete(node)
    if (!this.#relayed.has(node)) this.#unlisted.delete(node)
  }

  close(): void {
    this.#closed = true
    this.#cancelRound?.()
    for (const search of this.#lookups.keys()) this.#cancelLookup(search)
  }

  #schedule(mayRunNow = true): void {
    const { clock, options } = this.#links.components
    this.#cancelRound?.()
    if (this.#closed || this.#waiting.size === this.#lookups.size) return
    const backoffs = this.#rounds - FIRST_ROUNDS.count
    const gapMs = backoffs < 0 ? FIRST_ROUNDS.gapMs : backoff(backoffs, options.backoffStartMs, options.backoffMaxMs)
    const delayMs = this.#lastRoundAt + gapMs - clock.now()
    if (delayMs <= 0 && mayRunNow) this.#runRound()
    else this.#cancelRound = clock.setTimer(Math.max(0, delayMs), () => this.#runRound())
  }

  #runRound(): void {
    const { clock, router } = this.#links.components
    this.#rounds++
    this.#lastRoundAt = clock.now()
    const groups = new Map<Address | undefined, Search[]>()
    const offers = new Map<Search, Route>()
    for (const search of this.#waiting) {
      const nodes = router.candidates(search.partition)
      if (this.#isWorthGuessing(search, nodes[0])) {
        this.#offer(search, { node: nodes[0] })
        continue
      }
      for (const node of this.#unlisted) if (!nodes.includes(node)) nodes.push(node)
      const routes = nodes.flatMap(node => this.#routeTo(search, node) ?? [])
      const missing = nodes.find(node => this.#routeTo(search, node) === undefined)
      search.reachable = routes.length
      if (groups.has(missing)) groups.get(missing)!.push(search)
      else groups.set(missing, [search])
      const route = this.#nextRoute(search, routes)
      if (route !== undefined) offers.set(search, route)
    }
    for (const group of groups.values()) this.#keepLookingUp(group)
    for (const [search, route] of offers) if (!this.#lookups.has(search)) this.#offer(search, route)
    this.#schedule(false)
  }

  /** After a first failure, the router's next guess is usually right, and saves a lookup. */
  #isWorthGuessing(search: Search, guess: Address | undefined): guess is Address {
    const { failures, lookups, route } = search
    return (
      failures === 1 && lookups === 0 && guess !== undefined && guess !== route?.node && this.#responds(search, guess)
    )
  }

  /**
   * An offer to any other node could hold the partition until the stream times out. A lossy node responds now and then,
   * so one that is slow or has timed out must also be known to lead the partition.
   */
  #responds({ partition }: Search, node: Address): boolean {
    const { router } = this.#links.components
    const timedOutAt = this.#timedOutAt.get(node)
    const isDoubtful = timedOutAt !== undefined || router.isSlow(node)
    return router.respondsSince(node, timedOutAt ?? -Infinity) && (!isDoubtful || router.leader(partition) === node)
  }

  #routeTo(search: Search, node: Address): Route | undefined {
    return this.#responds(search, node) ? { node } : this.#relayed.get(node)
  }

  /** Chooses the leader if other requests have found it, and otherwise the route after the last one. */
  #nextRoute({ partition, route: last }: Search, routes: readonly Route[]): Route | undefined {
    const leader = this.#links.components.router.leader(partition)
    const next = routes.findIndex(({ node }) => node === last?.node) + 1
    return routes.find(({ node }) => node === leader) ?? routes[next] ?? routes[0]
  }

  /** The oldest lookup of a group never yields its turn, because it may only be slow. */
  #keepLookingUp(group: readonly Search[]): void {
    const turnMs = TURN_ATTEMPTS * this.#links.components.options.attemptTimeoutMs
    const isInTurn = (search: Search): boolean => this.#lastRoundAt - this.#lookups.get(search)!.startedAt < turnMs
    const [oldest, ...others] = [...this.#lookups.keys()].filter(search => group.includes(search))
    const idle = group.filter(search => !this.#lookups.has(search))
    const second = idle.length === 0 ? others[0] : others.find(isInTurn)
    for (const search of others) if (search !== second) this.#cancelLookup(search)
    if (idle.length === 0 || second !== undefined || (oldest !== undefined && isInTurn(oldest))) return
    this.#lookUp(idle.reduce((best, search) => (byTurn(search, best) < 0 ? search : best)))
  }

  #lookUp(search: Search): void {
    if (this.#closed) return
    const { clock } = this.#links.components
    const lookup: Lookup = { startedAt: clock.now() }
    search.lookups++
    this.#lookups.set(search, lookup)
    lookup.cancel = this.#links.lookUp(search.partition, result => {
      this.#lookups.delete(search)
      if (result instanceof StoreError) return this.#owner.failed(result)
      this.#tryNextRoute(search, result)
      // An outage has probably ended, for the other partitions too.
      if (clock.now() - lookup.startedAt >= STABLE_MS && this.#waiting.size > 0) this.#rounds = 0
      this.#schedule()
    })
  }

  #cancelLookup(search: Search): void {
    const { cancel } = this.#lookups.get(search)!
    this.#lookups.delete(search)
    cancel?.()
  }

  #tryNextRoute(search: Search, [route, ...rest]: readonly Route[]): boolean {
    if (route === undefined) return false
    search.routes = rest
    this.#offer(search, route)
    return true
  }

  #offer(search: Search, route: Route): void {
    search.route = route
    this.#waiting.delete(search)
    this.#owner.offer(search.partition, route)
  }
}
