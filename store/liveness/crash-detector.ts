/**
 * Detects that a peer's process has exited, before membership removes it: the connection closes, and a new connection
 * is refused.
 *
 * Neither sign is enough alone. A closed connection may be reopened, and a refusal may come from a firewall. Together
 * they justify replacing a leader. If that leader is alive after all, writes wait until it learns of its successor or
 * its leases expire. Membership requires stronger evidence to remove a member (rule M10).
 *
 * Each closed connection counts as one crash, however many refusals follow. Otherwise two live stores that refuse each
 * other's connections would depose each other forever.
 *
 * A machine that loses power or its network gives neither sign. Its store counts as crashed once a caller has found it
 * silent and this node has confirmed that (./contacts.ts), and until it is heard from again. One broken link is
 * therefore not enough.
 */
import type { StoreId } from '../../membership/model/index.ts'
import type { Address, LinkEvent, Transport } from '../../membership/environment/index.ts'

export interface CrashDetectorHost {
  readonly transport: Pick<Transport, 'onLink' | 'connect'>
  /** Returns the store at this address in the current configuration. */
  storeAt(address: Address): StoreId | undefined
  /** True if this node may have to lead a partition if `store` crashes. */
  mayLeadAfter(store: StoreId): boolean
  /** Called when the connection to a store closes. */
  closed(store: StoreId): void
  /** Called with all crashed stores whenever another one is detected. */
  crashed(stores: ReadonlySet<StoreId>): void
}

export class CrashDetector {
  readonly #host: CrashDetectorHost
  readonly #closed = new Set<StoreId>()
  /** The stores in `#closed` that have refused a new connection, and those that have vanished. */
  readonly #crashed = new Set<StoreId>()
  /** The incarnation of each store in the configuration. */
  #live: ReadonlyMap<StoreId, number> = new Map()
  #unsubscribe: () => void = () => {}

  constructor(host: CrashDetectorHost) {
    this.#host = host
  }

  /** The stores whose connection has closed and has not been reopened. */
  get closed(): ReadonlySet<StoreId> {
    return this.#closed
  }

  start(): void {
    this.#unsubscribe = this.#host.transport.onLink(event => {
      this.#onLink(event)
    })
  }

  stop(): void {
    this.#unsubscribe()
  }

  /**
   * Forgets what is known about processes that have left or restarted. A new process may have another address, and may
   * have connected from it before the configuration listed it.
   */
  changeView(live: ReadonlyMap<StoreId, number>): void {
    for (const store of [...this.#closed, ...this.#crashed])
      if (live.get(store) !== this.#live.get(store)) this.#forget(store)
    this.#live = live
  }

  /** Records that a store is silent towards both a caller and this node. */
  readonly vanished = (store: StoreId): void => {
    if (!this.#crashed.has(store)) this.#host.crashed(this.#crashed.add(store))
  }

  /** Records that a message has arrived from a store. */
  heard(store: StoreId): void {
    if (this.#crashed.size > 0 && !this.#closed.has(store)) this.#crashed.delete(store)
  }

  #forget(store: StoreId): void {
    this.#closed.delete(store)
    this.#crashed.delete(store)
  }

  #onLink({ kind, address }: LinkEvent): void {
    const store = this.#host.storeAt(address)
    if (store === undefined) return
    if (kind === 'opened') this.#forget(store)
    if (kind === 'closed') {
      this.#closed.add(store)
      this.#host.closed(store)
      if (this.#host.mayLeadAfter(store)) this.#host.transport.connect(address)
    }
    if (kind === 'refused' && this.#closed.has(store) && !this.#crashed.has(store)) {
      this.#crashed.add(store)
      this.#host.crashed(this.#crashed)
    }
  }
}
