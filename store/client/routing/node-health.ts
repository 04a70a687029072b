/**
 * Tracks the health of each address that a client has contacted: what has failed since a node last responded there.
 *
 * Pure: time is an argument.
 */
import type { Address, LinkProgress } from '../../../membership/environment/index.ts'

/**
 * `silent`: a request timed out. `foreign`: a node of another cluster responded. The rest are the transport's link
 * events.
 */
export type FailureKind = 'refused' | 'unreachable' | 'closed' | 'silent' | 'foreign'

/** A failure that waiting does not mend, unlike an outage. */
export interface Rejection {
  readonly code: 'STORE_WRONG_CLUSTER' | 'STORE_UNAUTHENTICATED' | 'STORE_NOT_SUPPORTED' | 'STORE_CLOSED'
  readonly message: string
}

interface AddressHealth {
  /** The latest failure since the last response. */
  failure: FailureKind | undefined
  /** When the last connection attempt failed, unless a later attempt succeeded. */
  connectFailedAt: number | undefined
  /** The transport's reason for that failure, if it gave one. */
  reason: string | undefined
  /** Set if the latest failure was a rejection. */
  rejection: Rejection | undefined
  /** True if the last response came from a node of another cluster. */
  foreign: boolean
}

/** How long calls skip an address after a connection attempt has failed. */
export const REDIAL_DELAY_MS = 100
/** Maximum number of tracked addresses. The oldest entry is evicted first. */
const ADDRESSES_MAX = 10_000

export class NodeHealth {
  readonly #links: LinkProgress
  readonly #entries = new Map<Address, AddressHealth>()
  /** Addresses that have failed since their last response, and since a node there last joined. They are tried last. */
  readonly #suspects = new Set<Address>()
  /** Addresses whose latest failure is `refused`, `unreachable` or `silent`. */
  readonly #unreachable = new Set<Address>()
  #respondedAt = -Infinity

  constructor(links: LinkProgress) {
    this.#links = links
  }

  /** The time of the last response from any node. */
  get respondedAt(): number {
    return this.#respondedAt
  }

  /** True if any address is unreachable, which is rare. */
  get hasUnreachable(): boolean {
    return this.#unreachable.size > 0
  }

  get hasSuspects(): boolean {
    return this.#suspects.size > 0
  }

  // Events

  /** Records any response from a node of this client's cluster, including an error. */
  responded(now: number, address: Address): void {
    this.#respondedAt = now
    this.#links.responded(now, address)
    const entry = this.#entryOf(address)
    entry.failure = undefined
    entry.rejection = undefined
    entry.foreign = false
    if (this.#suspects.size > 0) this.#suspects.delete(address)
    if (this.#unreachable.size > 0) this.#unreachable.delete(address)
  }

  /** @param reason the transport's reason for a failed connection */
  failed(now: number, address: Address, failure: FailureKind, reason?: string, rejection?: Rejection): void {
    const entry = this.#entryOf(address)
    entry.failure = failure
    // A request that was dropped because of a rejection may time out. A node that was closed refuses connections.
    const isExplained = failure === 'silent' || entry.rejection?.code === 'STORE_CLOSED'
    if (rejection !== undefined || !isExplained) entry.rejection = rejection
    this.#suspects.add(address)
    if (failure === 'foreign') entry.foreign = true
    if (failure === 'refused' || failure === 'unreachable') {
      entry.connectFailedAt = now
      entry.reason = reason
    }
    if (failure === 'refused' || failure === 'unreachable' || failure === 'silent') this.#unreachable.add(address)
    else this.#unreachable.delete(address)
  }

  /**
   * Records an open connection. A silent node stays unreachable, because its connection may have been open all along.
   */
  connected(address: Address): void {
    const entry = this.#entries.get(address)
    if (entry === undefined) return
    entry.connectFailedAt = undefined
    entry.reason = undefined
    if (entry.rejection?.code !== 'STORE_WRONG_CLUSTER') entry.rejection = undefined
    if (entry.failure !== 'refused' && entry.failure !== 'unreachable') return
    entry.failure = 'closed'
    this.#unreachable.delete(address)
  }

  /**
   * Records that a process has joined at this address. Earlier failures there no longer make it suspect, and the
   * absence of its predecessor explains a refused connection.
   */
  joined(address: Address): void {
    this.#suspects.delete(address)
    if (this.lastFailure(address) === 'refused') this.#unreachable.delete(address)
  }

  #entryOf(address: Address): AddressHealth {
    const known = this.#entries.get(address)
    if (known !== undefined) return known
    if (this.#entries.size >= ADDRESSES_MAX) {
      const oldest = this.#entries.keys().next().value!
      this.#entries.delete(oldest)
      this.#suspects.delete(oldest)
      this.#unreachable.delete(oldest)
    }
    const entry = {
      failure: undefined,
      connectFailedAt: undefined,
      reason: undefined,
      rejection: undefined,
      foreign: false
    }
    this.#entries.set(address, entry)
    return entry
  }

  // Queries

  /** The time of the last response from an address, or -Infinity. */
  respondedAtOf(address: Address): number {
    return this.#links.respondedAt(address)
  }

  /** The latest failure at an address since its last response. */
  lastFailure(address: Address): FailureKind | undefined {
    return this.#entries.get(address)?.failure
  }

  /** The transport's reason for the last failed connection attempt, unless a later attempt succeeded. */
  reason(address: Address): string | undefined {
    return this.#entries.get(address)?.reason
  }

  /** What holds up the pending connection attempt, such as slow DNS, if the transport knows. */
  obstacle(address: Address): string | undefined {
    return this.#links.dialObstacle(address)
  }

  /** True if the last connection attempt failed because credentials were not accepted. */
  isDenied(address: Address): boolean {
    return this.rejection(address)?.code === 'STORE_UNAUTHENTICATED'
  }

  rejection(address: Address): Rejection | undefined {
    return this.#entries.get(address)?.rejection
  }

  isSuspect(address: Address): boolean {
    return this.#suspects.has(address)
  }

  /**
   * True if connecting failed or requests timed out. A closed connection does not count, since it may reopen at once.
   */
  isUnreachable(address: Address): boolean {
    return this.#unreachable.has(address)
  }

  /**
   * True if the last connection attempt failed. The transport then drops messages during its backoff, unless it is told
   * to connect.
   */
  needsConnecting(address: Address): boolean {
    return this.#entries.get(address)?.connectFailedAt !== undefined
  }

  /** True if the last connection attempt failed less than `REDIAL_DELAY_MS` ago. */
  isInDialBackoff(now: number, address: Address): boolean {
    const failedAt = this.#entries.get(address)?.connectFailedAt
    return failedAt !== undefined && now - failedAt < REDIAL_DELAY_MS
  }

  /** False if the last connection attempt failed, or if the last response came from another cluster. */
  mayBeNode(address: Address): boolean {
    const entry = this.#entries.get(address)
    return entry === undefined || (entry.connectFailedAt === undefined && !entry.foreign)
  }

  /**
   * True if a node appears to be down. A closed connection or a timeout counts only if the node has sent no other
   * response for `silenceMs`, because the request may just have been slow.
   */
  isDown(now: number, address: Address, silenceMs: number): boolean {
    const entry = this.#entries.get(address)
    switch (entry?.failure) {
      case undefined:
        return false
      case 'refused':
      case 'unreachable':
      case 'foreign':
        return true
      case 'closed':
      case 'silent':
        return now - this.respondedAtOf(address) >= silenceMs
    }
  }
}
