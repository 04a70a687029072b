/**
 * Finds the floors of a query: for each partition that this node leads, a log index that includes every acknowledged
 * write, and the removal of every key of the index that has expired (rule I3).
 *
 * Leaders remove expired values a little later, in the background. Waiting for that would slow down all queries wherever
 * any keys expire, so the keys that matter are looked up and removed at once, as a read would remove them.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { NOT_COVERED } from '../../protocol/scan-messages.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { ExpiryBacklog } from '../replication/leader/guards/expiry.ts'
import type { Leader } from '../replication/leader/leader.ts'
import type { ReplicaErrorResponse, ReplicaResponse, Ticket } from '../replication/protocol/effects.ts'
import { definiteError } from '../replication/state/rejections.ts'
import type { StorageEngine } from '../storage/engine.ts'

export interface FloorsComponents {
  readonly clock: Clock
  readonly host: PartitionHost
  readonly reader: StorageEngine['reader']
  /** Makes a request of this node's own, and resolves with its response. */
  readonly local: (send: (ticket: Ticket) => void) => Promise<ReplicaResponse>
}

export interface FloorsRequest {
  readonly anchor: number
  readonly partitions: readonly number[]
  /** True for the keys that can appear in the answer. */
  readonly matters: (key: Uint8Array) => boolean
  readonly signal: AbortSignal
}

/** The number of records that one read of the expiry index returns. */
const RECORDS_MAX = 1024
const ALL_KEYS = Object.freeze({ from: new Uint8Array(0), to: null })

/** Returns a floor or `NOT_COVERED` for each partition, or the reason why the anchor has none. */
export async function findFloors(
  components: FloorsComponents,
  request: FloorsRequest
): Promise<readonly number[] | ReplicaErrorResponse> {
  const { clock, host, local } = components
  const { anchor, partitions } = request
  const confirmed = await local(ticket => host.reads.scans.confirm(ticket, anchor, partitions))
  if (confirmed.kind !== 'page') return confirmed as ReplicaErrorResponse
  const floors = [...confirmed.page.logIndexes]
  const now = clock.now()
  const removals: Promise<ReplicaErrorResponse | undefined>[] = []
  for (const [at, partition] of partitions.entries()) {
    if (floors[at] === NOT_COVERED) continue
    const leader = host.replica(partition)?.leader
    const backlog = leader?.expiry.backlog(now)
    if (leader !== undefined && backlog === undefined) {
      // A removal may have committed since the confirmation.
      floors[at] = leader.data.commit
      continue
    }
    const removal = new Removal(components, request, partition).run(leader, backlog)
    removals.push(
      removal.then(error => {
        floors[at] = error === undefined ? leader!.data.commit : NOT_COVERED
        return partition === anchor ? error : undefined
      })
    )
  }
  return (await Promise.all(removals)).find(error => error !== undefined) ?? floors
}

/** Removes the overdue keys of one partition that matter to a query. */
class Removal {
  readonly #components: FloorsComponents
  readonly #request: FloorsRequest
  readonly #partition: number

  constructor(components: FloorsComponents, request: FloorsRequest, partition: number) {
    this.#components = components
    this.#request = request
    this.#partition = partition
  }

  /** Resolves once the removals have committed, or with the reason why they have not. */
  async run(leader: Leader | undefined, backlog: ExpiryBacklog | undefined): Promise<ReplicaErrorResponse | undefined> {
    if (leader === undefined || backlog === undefined) return this.#notReady('the partition has lost its leader')
    const { host, reader } = this.#components
    const { matters, signal } = this.#request
    const { data } = leader
    const { time, deferred } = backlog
    // A value that is applied after this moment may be missed by the read below, but is in this list.
    const unapplied = data.changesWithin(ALL_KEYS).filter(({ expires = Infinity }) => expires <= time)
    let keys = [...deferred, ...unapplied.map(({ key }) => key)]
    for (let { after, isRemoving } = backlog; ; isRemoving = false) {
      const records = await reader
        .expiring(this.#partition, data.id, { after, upTo: time, limit: RECORDS_MAX })
        .catch((error: unknown) => describeThrown(error).message)
      if (typeof records === 'string') return this.#notReady(`the node cannot read from its disk: ${records}`)
      if (host.replica(this.#partition)?.leader !== leader) return this.#notReady('the partition has lost its leader')
      const due = records.filter(({ expires }) => expires <= time)
      const overdue = [...keys, ...due.map(({ key }) => key)].filter(matters)
      if (overdue.length > 0 || isRemoving) {
        const response = await this.#components.local(ticket =>
          host.apply(this.#partition, { kind: 'read', ticket, keys: [], overdue })
        )
        if (response.kind === 'error') return response
      }
      if (due.length < RECORDS_MAX) return undefined
      if (signal.aborted) return this.#notReady('expired keys are being removed')
      after = due.at(-1)!
      keys = []
    }
  }

  #notReady(message: string): ReplicaErrorResponse {
    return definiteError(this.#components.host.replica(this.#partition), 'NOT_READY', message)
  }
}
