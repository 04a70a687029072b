/**
 * Checks that all seeds belong to one cluster before a new client accepts its first view.
 *
 * The first response names a cluster and its members. The client then requests a view from every seed that is not among
 * them. If a seed belongs to another cluster, the seed list is wrong, and the client cannot know which cluster was
 * meant. Accepting the first response could select a different cluster on each start, so the client fails with an error
 * that names both. Seeds that do not respond within `attemptTimeoutMs` are ignored.
 *
 * Pure: time is an argument.
 */
import type { Address } from '../../../membership/environment/index.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import { describeCluster } from '../../protocol/cluster/cluster-number.ts'
import { StoreError } from '../../base/errors.ts'

export class SeedCheck {
  /** When the check ends even if some seeds have not responded. */
  #endsAt = -Infinity
  readonly #from: Address
  readonly #first: ClusterView
  /** The view that each node returned. */
  readonly #views = new Map<Address, ClusterView>()
  /** The seeds that have not responded yet, by request number. */
  readonly #pending = new Map<number, Address>()

  /** @param from the node that responded first */
  constructor(from: Address, view: ClusterView) {
    this.#from = from
    this.#first = view
    this.#views.set(from, view)
  }

  get endsAt(): number {
    return this.#endsAt
  }

  /** Returns the seeds that are not members in the first view. */
  unknown(seeds: readonly Address[]): Address[] {
    const members = new Set(Object.values(this.#first.addresses))
    return seeds.filter(seed => seed !== this.#from && !members.has(seed))
  }

  /** Records a view request to a seed, which has until `endsAt` to respond. */
  sent(request: number, to: Address, endsAt: number): void {
    this.#pending.set(request, to)
    this.#endsAt = Math.max(this.#endsAt, endsAt)
  }

  isPending(request: number): boolean {
    return this.#pending.has(request)
  }

  /** @param view undefined if the seed has no view, for example because it has not joined a cluster yet */
  responded(request: number, view: ClusterView | undefined): void {
    if (view !== undefined) this.#views.set(this.#pending.get(request)!, view)
    this.#pending.delete(request)
  }

  /** Stops waiting for a seed whose connection has failed. */
  lost(address: Address): void {
    for (const [request, to] of this.#pending) if (to === address) this.#pending.delete(request)
  }

  isOver(now: number): boolean {
    return this.#pending.size === 0 || now >= this.endsAt
  }

  /**
   * Returns the newest view if all seeds agree on the cluster. Otherwise returns an error that lists the seeds of each
   * cluster.
   */
  result(): ClusterView | StoreError {
    const clusters = new Map<string, { readonly nodes: Address[]; newest: ClusterView }>()
    for (const [address, view] of this.#views) {
      const cluster = clusters.get(view.clusterId)
      if (cluster === undefined) clusters.set(view.clusterId, { nodes: [address], newest: view })
      else {
        cluster.nodes.push(address)
        if (view.epoch > cluster.newest.epoch) cluster.newest = view
      }
    }
    if (clusters.size === 1) return [...clusters.values()][0]!.newest
    const parts = [...clusters.values()].map(({ nodes, newest }) => `${nodes.join(', ')} to ${describeCluster(newest)}`)
    return new StoreError(
      'STORE_WRONG_CLUSTER',
      `the seeds belong to different clusters: ${parts.join('; ')}. List only nodes of one cluster`
    )
  }
}
