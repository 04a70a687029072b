/**
 * Tracks the stores that this node reaches only through a relay.
 *
 * A detour starts when a store fails to respond to a call or to probes. While it is in use, the direct path is probed
 * once per second. It ends after several prompt responses in a row, so no call has to try a link that is still broken
 * or lossy.
 *
 * A relay may be on the same side of a partial partition as this node. A detour remembers the relays that have failed.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { Contacts } from './evidence/contacts.ts'
import { TIMING } from './base/timing.ts'

const RESPONSES_MIN = 10

export class Detours {
  readonly #contacts: Pick<Contacts, 'probe' | 'isUnresponsive'>
  readonly #detours = new Map<StoreId, { probedAt: number; responses: number; readonly failed: Set<StoreId> }>()

  constructor(contacts: Pick<Contacts, 'probe' | 'isUnresponsive'>) {
    this.#contacts = contacts
  }

  start(now: number, store: StoreId): void {
    this.#detours.set(store, { probedAt: now, responses: 0, failed: new Set() })
  }

  /** Records that `relay` cannot reach `store` either. */
  relayFailed(store: StoreId, relay: StoreId): void {
    this.#detours.get(store)?.failed.add(relay)
  }

  hasFailed(store: StoreId, relay: StoreId): boolean {
    return this.#detours.get(store)?.failed.has(relay) === true
  }

  end(store: StoreId): void {
    this.#detours.delete(store)
  }

  changeView(members: ReadonlyMap<StoreId, unknown>): void {
    for (const store of this.#detours.keys()) if (!members.has(store)) this.end(store)
  }

  /** True if calls should avoid the direct path to a store. Probes that path if a probe is due. */
  avoids(now: number, store: StoreId): boolean {
    if (!this.#detours.has(store) && this.#contacts.isUnresponsive(store)) this.start(now - TIMING.path.detourMs, store)
    const detour = this.#detours.get(store)
    if (detour === undefined) return false
    if (now - detour.probedAt < TIMING.path.detourMs) return true
    detour.probedAt = now
    this.#contacts.probe(store, delayMs => {
      detour.responses = delayMs < TIMING.path.detourMs ? detour.responses + 1 : 0
      if (detour.responses >= RESPONSES_MIN && this.#detours.get(store) === detour) this.end(store)
    })
    return true
  }
}
