/**
 * Sends clients the current view of the cluster, either immediately or at the next view change. A client that is
 * waiting for a new leader therefore learns of the new configuration as soon as this node does. The view also names the
 * slow stores, so that clients do not try them first.
 *
 * Owns the waiting requests, at most one per connection.
 */
import type { Configuration, StoreId } from '../../../../membership/model/index.ts'
import type { Remote } from '../../../../membership/environment/index.ts'
import { type AgreedState, encodeAgreedState } from '../../../protocol/agreed-state.ts'
import { encodeResponse } from '../../../protocol/client-codec.ts'
import type { ClientRequest, ClusterView } from '../../../protocol/client-messages.ts'
import { clusterNumber, NO_CLUSTER } from '../../../protocol/cluster/cluster-number.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'

/**
 * The limit on waiting requests, which bounds the burst of responses at a view change. Beyond the limit, the oldest
 * request gets the current view.
 */
const WAITING_MAX = 1000

/** The view that requests are checked against. */
export interface AgreedView {
  readonly configuration: Configuration
  readonly state: AgreedState
}

interface WaitingRequest {
  readonly request: number
  readonly remote: Remote
  /** The epoch that the client already knows. */
  readonly after: number
  /** The slow stores that it knows. Undefined for a release before 0.6. */
  readonly slow: readonly StoreId[] | undefined
}

export class ViewHandler {
  readonly #isUnsynced: boolean
  #view: ClusterView | undefined
  #configuration: Configuration | undefined
  #state: AgreedState | undefined
  #cluster = NO_CLUSTER
  #slow: ReadonlySet<StoreId> = new Set()
  /** By connection ID, oldest first. A second request on a connection replaces the first, which gets no response. */
  readonly #waiting = new Map<number, WaitingRequest>()

  /** @param isUnsynced true if this node acknowledges writes before it has synced them */
  constructor(isUnsynced = false) {
    this.#isUnsynced = isUnsynced
  }

  changeView(configuration: Configuration, state: AgreedState): void {
    this.#configuration = configuration
    this.#state = state
    this.#view = undefined
    this.#cluster = clusterNumber(configuration.clusterId)
    // If this node is lagging, the client may already know this epoch. Such a client keeps waiting.
    this.#respondToAll(
      ({ after }) => after < configuration.epoch,
      () => ({ kind: 'view', view: this.#current() })
    )
  }

  setSlowStores(stores: ReadonlySet<StoreId>): void {
    if (stores === this.#slow) return
    this.#slow = stores
    this.#view = undefined
    this.#respondToAll(
      waiting => this.#hasNews(waiting),
      () => ({ kind: 'view', view: this.#current() })
    )
  }

  #hasNews({ after, slow }: Pick<WaitingRequest, 'after' | 'slow'>): boolean {
    const { epoch } = this.#configuration!
    if (epoch !== after || slow === undefined) return epoch > after
    return slow.length !== this.#slow.size || slow.some(store => !this.#slow.has(store))
  }

  /** Fails all waiting requests. */
  fail(response: ReplicaResponse): void {
    this.#respondToAll(
      () => true,
      () => response
    )
  }

  /** Handles a view request. Requires an earlier call of `changeView`. */
  handle({ request, after, slow }: ClientRequest & { kind: 'view' }, remote: Remote): void {
    if (after === undefined || this.#hasNews({ after, slow })) {
      this.#reply({ request, remote }, { kind: 'view', view: this.#current() })
      return
    }
    this.#waiting.delete(remote.connectionId)
    this.#waiting.set(remote.connectionId, { request, remote, after, slow })
    if (this.#waiting.size <= WAITING_MAX) return
    const [connection, oldest] = this.#waiting.entries().next().value!
    this.#waiting.delete(connection)
    this.#reply(oldest, { kind: 'view', view: this.#current() })
  }

  connectionClosed(connectionId: number): void {
    this.#waiting.delete(connectionId)
  }

  #respondToAll(isDue: (waiting: WaitingRequest) => boolean, response: () => ReplicaResponse): void {
    const due = [...this.#waiting.values()].filter(isDue)
    for (const { remote } of due) this.#waiting.delete(remote.connectionId)
    for (const waiting of due) this.#reply(waiting, response())
  }

  #reply({ request, remote }: Pick<WaitingRequest, 'request' | 'remote'>, response: ReplicaResponse): void {
    remote.reply(encodeResponse({ ...response, request, cluster: this.#cluster }), request)
  }

  #current(): ClusterView {
    const [configuration, state] = [this.#configuration!, this.#state!]
    if (this.#view !== undefined) return this.#view
    const agents = configuration.members.filter(({ role }) => role === 'agent').map(({ storeId }) => storeId)
    return (this.#view = {
      clusterId: configuration.clusterId,
      clusterName: configuration.clusterName,
      epoch: configuration.epoch,
      configurationId: configuration.id,
      addresses: Object.fromEntries(configuration.members.map(member => [member.storeId, member.address])),
      ...(agents.length === 0 ? {} : { agents }),
      state: encodeAgreedState(state),
      ...(this.#slow.size > 0 && { slow: [...this.#slow] }),
      ...(this.#isUnsynced && { unsynced: true })
    })
  }
}
