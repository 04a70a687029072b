/**
 * Exchanges a node's lease messages with its peers. `Leases` (../replication/state/leases.ts) decides what to request
 * and what to grant. Probes and invitations to a stamp round travel as lease messages too, and are passed on.
 *
 * Owns the leases, and the requests that wait for the end of the turn.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { type LeaseMessage, STAMP_INVITATION } from '../replication/protocol/lease-messages.ts'
import { type LeaseOptions, Leases } from '../replication/state/leases.ts'

export interface NodeLeasesComponents {
  readonly clock: Clock
  readonly self: StoreId
  /** See `PartitionHostComponents.aloneSince`. */
  readonly aloneSince: number
  /** A random number that tells this process's requests from those of earlier processes. */
  readonly nonce: number
  readonly send: (to: StoreId, message: LeaseMessage) => void
  /** A peer has responded to the probe with this number. */
  readonly probeAnswered: (from: StoreId, request: number) => void
  /** A peer has invited this node to a stamp round (stamp-rounds.ts). */
  readonly invited: () => void
}

export class NodeLeases {
  /** The leases that this node holds and has granted. All its replicas share them. */
  readonly table: Leases
  readonly #components: NodeLeasesComponents
  /** The peers that get a lease request at the end of this turn, on behalf of scans. */
  readonly #wanted = new Set<StoreId>()

  constructor(components: NodeLeasesComponents, options: LeaseOptions) {
    this.#components = components
    this.table = new Leases(components.aloneSince, components.nonce, options)
  }

  /** Returns the monotonic time, and passes both clocks to the leases, which need them before every input. */
  now(): number {
    const { clock } = this.#components
    const now = clock.now()
    this.table.setClocks(now, clock.wallNow())
    return now
  }

  /** Makes the next `renew` request a lease from this peer. */
  want(peer: StoreId): void {
    if (peer !== this.#components.self) this.#wanted.add(peer)
  }

  /**
   * Requests the leases that reads need. A request shares a frame with other messages to the same store in this turn.
   */
  renew(): void {
    const { send } = this.#components
    const now = this.now()
    if (this.#wanted.size > 0) {
      for (const peer of this.#wanted) send(peer, this.table.request(now, peer))
      this.#wanted.clear()
    }
    for (const { to, message } of this.table.due(now)) send(to, message)
  }

  /** Sends a probe, and returns its number. */
  probe(to: StoreId): number {
    const request = this.table.nextRequest()
    this.#components.send(to, { kind: 'probe', request })
    return request
  }

  /** Invites a peer to a stamp round. */
  invite(to: StoreId): void {
    this.#components.send(to, { kind: 'probe', request: STAMP_INVITATION })
  }

  receive(from: StoreId, message: LeaseMessage): void {
    const components = this.#components
    if (message.kind === 'probeResponse') components.probeAnswered(from, message.request)
    else if (message.kind === 'probe' && message.request === STAMP_INVITATION) components.invited()
    else {
      const response = this.table.receive(this.now(), from, message)
      if (response !== undefined) components.send(from, response)
    }
  }
}
