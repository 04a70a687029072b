/**
 * Routes requests around a leader that this client cannot reach. The client sends the request to another node, with a
 * list of the unreachable addresses, and that node forwards it to the leader (../../server/node/calls/client-relay.ts).
 *
 * Unreachable nodes are probed from time to time, and any response ends the detour. A probe is a read of no keys, to
 * which every node responds at once, if only with a redirect. Probes also find out when a suspect replica can serve
 * follower reads again.
 *
 * Pure: time is an argument.
 */
import type { Address } from '../../../membership/environment/index.ts'
import { type RelayRequest, WIRE_LIMITS } from '../../protocol/client-messages.ts'
import type { NodeHealth } from './node-health.ts'
import type { Router } from './router.ts'

/** The delay between the first request that avoids a node and the first probe of it. It doubles with each probe. */
const PROBE_DELAY_MS = 500
/** The longest delay between two probes of a node. */
const PROBE_DELAY_MAX_MS = 5000
/** Maximum number of relays without a replica of the partition that a call tries between two backoffs. */
const NON_REPLICAS_MAX = 2
/** The fraction of `attemptTimeoutMs` that a relay must leave for its own response to arrive. */
const RETURN_SHARE = 1 / 4
/** Maximum number of nodes whose probes are tracked. */
const PROBES_MAX = 1000

interface Probe {
  request: number | undefined
  dueAt: number
  delayMs: number
}

const NONE: readonly Address[] = Object.freeze([])

export class Relays {
  readonly #router: Router
  readonly #health: NodeHealth
  /** By partition, the node that last relayed a request successfully. */
  readonly #known = new Map<number, Address>()
  readonly #probes = new Map<Address, Probe>()

  constructor(router: Router, health: NodeHealth) {
    this.#router = router
    this.#health = health
  }

  /**
   * Returns the unreachable addresses at which the partition's leader may be.
   * @param hints further addresses, from redirects
   */
  unreachable(partition: number, hints: readonly Address[] = NONE): readonly Address[] {
    if (!this.#health.hasUnreachable) return NONE
    const all = new Set([...hints, ...this.#router.candidates(partition)])
    return [...all].filter(address => this.#health.isUnreachable(address)).slice(0, WIRE_LIMITS.relayAddressesMax)
  }

  /**
   * Returns the `relay` field of a request, or undefined if no node is unreachable.
   * @param timeoutMs how long this client waits for the response
   */
  request(unreachable: readonly Address[], timeoutMs: number, attemptTimeoutMs: number): RelayRequest | undefined {
    if (unreachable.length === 0) return undefined
    return {
      around: unreachable,
      waitMs: Math.max(1, Math.min(WIRE_LIMITS.relayWaitMsMax, Math.floor(timeoutMs - attemptTimeoutMs * RETURN_SHARE)))
    }
  }

  /** Returns the partition's last relay, if a relay is needed and that node is healthy and not slow. */
  known(partition: number): Address | undefined {
    const relay = this.#health.hasUnreachable ? this.#known.get(partition) : undefined
    if (relay === undefined || this.#health.lastFailure(relay) !== undefined) return undefined
    return this.#router.isMember(relay) && !this.#router.isSlow(relay) ? relay : undefined
  }

  remember(partition: number, relay: Address): void {
    this.#known.set(partition, relay)
  }

  forget(partition: number, relay: Address): void {
    if (this.#known.get(partition) === relay) this.#known.delete(partition)
  }

  /**
   * If most replicas of the partition are unreachable, returns another member, which may be able to reach them. The
   * other replicas may be on this client's side of a partial partition.
   * @param tried the nodes that the call has already tried
   * @param start a random number from 0 to 1 that selects the first member to consider, so that clients spread out
   */
  choose(partition: number, tried: readonly Address[], start: number): Address | undefined {
    if (!this.#health.hasUnreachable) return undefined
    const replicas = this.#router.candidates(partition)
    if (2 * replicas.filter(address => this.#health.isUnreachable(address)).length <= replicas.length) return undefined
    if (tried.filter(address => !replicas.includes(address)).length >= NON_REPLICAS_MAX) return undefined
    const { members } = this.#router
    const from = Math.floor(start * members.length)
    const others = [...members.slice(from), ...members.slice(0, from)].filter(
      address =>
        !replicas.includes(address) && !tried.includes(address) && this.#health.lastFailure(address) === undefined
    )
    return others.find(address => !this.#router.isSlow(address)) ?? others[0]
  }

  /** Returns the nodes whose next probe is due, each with a request number. */
  probe(
    now: number,
    addresses: readonly Address[],
    nextRequest: () => number
  ): { readonly to: Address; readonly request: number }[] {
    return addresses.flatMap(to => {
      const probe = this.#probes.get(to)
      if (probe === undefined) {
        if (this.#probes.size >= PROBES_MAX) this.#probes.clear()
        this.#probes.set(to, { request: undefined, dueAt: now + PROBE_DELAY_MS, delayMs: PROBE_DELAY_MS })
        return []
      }
      if (now < probe.dueAt) return []
      probe.request = nextRequest()
      probe.delayMs = Math.min(2 * probe.delayMs, PROBE_DELAY_MAX_MS)
      probe.dueAt = now + probe.delayMs
      return [{ to, request: probe.request }]
    })
  }

  /** Returns the target of the probe with this request number. */
  probeTarget(request: number): Address | undefined {
    if (this.#probes.size === 0) return undefined
    for (const [address, probe] of this.#probes) if (probe.request === request) return address
    return undefined
  }

  /** Resets a node's probe delay after it has responded. */
  responded(address: Address): void {
    if (this.#probes.size > 0) this.#probes.delete(address)
  }
}
