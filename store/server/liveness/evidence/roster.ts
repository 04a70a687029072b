/**
 * Keeps one record per member (peer.ts), and the sets of crashed and closing stores that the replicas read.
 *
 * A closing store notifies its partners first. From then on it does not become a candidate, and no leader transfers to
 * it. If all stores close together, there is no transfer target, so none of them waits.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { type Ending, type Evidence, Peer, TRANSITIONS } from './peer.ts'

export interface ClosingStores {
  /** The set is replaced on every change. */
  readonly stores: ReadonlySet<StoreId>
}

export const NONE_CLOSING: ClosingStores = Object.freeze({ stores: new Set<StoreId>() })

export class Roster {
  readonly self: StoreId
  readonly #partners: () => ReadonlySet<StoreId>
  /** Invariant: the keys are the stores of the configuration, including this one. */
  readonly #peers = new Map<StoreId, Peer>()
  readonly #crashed = new Set<StoreId>()
  readonly #closing = { ...NONE_CLOSING }
  #latestClose: { readonly store: StoreId; readonly at: number } | undefined
  readonly peers: ReadonlyMap<StoreId, Peer> = this.#peers
  /** The stores that have exited or vanished. The set changes in place. */
  readonly crashed: ReadonlySet<StoreId> = this.#crashed
  /** The stores that are about to close, or are presumed to. */
  readonly closing: ClosingStores = this.#closing

  /** @param partners returns the stores that exchange close notices with this one */
  constructor(self: StoreId, partners: () => ReadonlySet<StoreId>) {
    this.self = self
    this.#partners = partners
  }

  /**
   * Starts a new record for each new process, which may have another address. Returns how each of the others ended.
   * @param live the incarnation of each store
   */
  changeView(now: number, live: ReadonlyMap<StoreId, number>): ReadonlyMap<StoreId, Ending> {
    const before = new Map(this.#peers)
    const endings = new Map<StoreId, Ending>()
    for (const [store, { incarnation, process }] of before) {
      if (live.get(store) === incarnation) continue
      // If the store is back already, its new connections hide that the old ones have closed.
      const hasExited = process === 'disconnected' || process === 'exited' || live.has(store)
      endings.set(store, this.mayHaveClosed(store) ? 'closed' : hasExited ? 'crashed' : 'vanished')
      this.#peers.delete(store)
      this.#crashed.delete(store)
    }
    for (const [store, incarnation] of live) {
      if (!this.#peers.has(store)) this.#peers.set(store, new Peer(now, incarnation, before.get(store)))
      if (!before.has(store)) this.#latestClose = undefined
    }
    if (this.#latestClose !== undefined && !live.has(this.#latestClose.store)) this.#latestClose = undefined
    if (this.#closing.stores.size > 0) this.#updateClosing()
    return endings
  }

  /** Returns true if the store has entered or left `crashed`. */
  observe(now: number, store: StoreId, evidence: Evidence): boolean {
    const peer = this.#peers.get(store)
    if (peer === undefined) return false
    if (evidence === 'heard') peer.heardAt = now
    if (evidence === 'closed' && peer.closing === 'announced' && store !== this.self)
      this.#latestClose = { store, at: now }
    const next = TRANSITIONS[peer.process][evidence]
    if (next === undefined) return false
    peer.process = next
    const wasCrashed = this.#crashed.delete(store)
    if (next === 'exited' || next === 'vanished') this.#crashed.add(store)
    return wasCrashed !== this.#crashed.has(store)
  }

  /** Records a close notice, which may arrive after its sender has restarted. */
  noticeReceived(now: number, store: StoreId, incarnation: number): void {
    const peer = this.#peers.get(store)
    this.#latestClose = { store, at: now }
    if (peer === undefined || incarnation < peer.incarnation) return
    peer.notice = incarnation
    peer.isWrittenOff = false
    this.#updateClosing()
  }

  /** Called while this node closes. Treats it as closing, and also the disconnected stores, which cannot take over. */
  writeOff(): void {
    for (const [store, peer] of this.#peers) {
      if (store === this.self) peer.notice = peer.incarnation
      else if (peer.process === 'disconnected' || peer.process === 'exited') peer.isWrittenOff = true
    }
    this.#updateClosing()
  }

  /** The other members that have announced their close. */
  get announced(): ReadonlySet<StoreId> {
    return this.#where((peer, store) => peer.closing === 'announced' && store !== this.self)
  }

  /** The last time that a peer began or finished closing, unless it has been removed or a node has joined since. */
  get latestCloseAt(): number {
    return this.#latestClose?.at ?? -Infinity
  }

  /** False if a store that the next view removes has certainly not stopped in an orderly way. */
  mayHaveClosed(store: StoreId): boolean {
    return this.#peers.get(store)?.closing === 'announced' || !this.#partners().has(store)
  }

  #updateClosing(): void {
    this.#closing.stores = this.#where(peer => peer.closing !== 'no')
  }

  #where(test: (peer: Peer, store: StoreId) => boolean): Set<StoreId> {
    return new Set([...this.#peers].filter(([store, peer]) => test(peer, store)).map(([store]) => store))
  }
}
