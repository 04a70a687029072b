/**
 * Reads and changes the catalog for this node, at the leader of the catalog's partition. The requests are those of a
 * client, so the same rules apply to them, such as the one that closes a cluster during its restore.
 *
 * Owns one timer for each request to this node itself.
 */
import { type Address, type Clock, type Remote, unlessAborted } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { hasTrait } from '../../../base/error-traits.ts'
import { StoreError } from '../../../base/errors.ts'
import { decodeResponse } from '../../../protocol/client-codec.ts'
import type { ClientRequest, OperationId } from '../../../protocol/client-messages.ts'
import { decodeOutcome, encodeInput } from '../../../protocol/command-outcome.ts'
import type { Catalog, CatalogChange } from '../../../protocol/indexes/catalog.ts'
import {
  CATALOG_COMMAND,
  CATALOG_KEY,
  type CatalogResult,
  decodeCatalog,
  encodeChange
} from '../../../protocol/indexes/catalog-record.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'

/** What a linearizable read has found. */
export interface CatalogReading {
  readonly catalog: Catalog
  /** The version of the record, or 0 if there is none. */
  readonly version: number
  /** The log index of its partition. */
  readonly seq: number
}

export type CatalogRequest = Extract<ClientRequest, { readonly kind: 'read' | 'run' }>

/** The parts of the node that carry requests. */
export interface RequestPaths {
  /** The number of the cluster. */
  readonly cluster: () => number
  /** The members that the placement gives a replica of the partition. */
  readonly replicasOf: (partition: number) => readonly Address[]
  readonly nextId: (base: number) => OperationId
  /** Serves a request on this node. */
  readonly serve: (request: CatalogRequest, remote: Remote) => void
  /** Calls `then` once, with another node's response or with NOT_LEADER. */
  readonly send: (
    to: Address,
    request: CatalogRequest,
    waitMs: number,
    then: (response: ReplicaResponse) => void
  ) => void
}

interface CatalogLinkComponents {
  readonly clock: Clock
  readonly address: Address
  readonly paths: RequestPaths
}

/** How long one node may be silent before the next one is asked. */
const WAIT_MS = 2000
/** No connection of a transport has this ID. */
const OWN_CONNECTION = -1

export class CatalogLink {
  readonly #components: CatalogLinkComponents
  #partitions = 0
  /** The node that has last served a request. */
  #leader: Address | undefined

  constructor(components: CatalogLinkComponents) {
    this.#components = components
  }

  /** The partition of the catalog. Undefined before the first view. */
  get partition(): number | undefined {
    return this.#partitions === 0 ? undefined : partitionOf(CATALOG_KEY, this.#partitions)
  }

  setPartitions(partitions: number): void {
    this.#partitions = partitions
  }

  /** @throws {StoreError} the error of the last node that was asked */
  async read(): Promise<CatalogReading> {
    const response = await this.#request(header => ({ ...header, kind: 'read', keys: [CATALOG_KEY] }))
    if (response.kind !== 'values') throw unexpected(response)
    return { catalog: decodeCatalog(response.values[0]), version: response.versions[0]!, seq: response.seq }
  }

  /** @throws {StoreError} as `read`; COMMAND_FAILED; the command's refusal */
  async change(change: CatalogChange): Promise<void> {
    const id = this.#components.paths.nextId((await this.read()).seq)
    const command = { command: CATALOG_COMMAND, tag: CATALOG_KEY, input: encodeInput(encodeChange(change)) }
    const response = await this.#request(header => ({ ...header, kind: 'run', id, ...command }))
    if (response.kind !== 'ran') throw unexpected(response)
    const outcome = decodeOutcome(response.outcome)
    if ('error' in outcome) throw new StoreError('COMMAND_FAILED', outcome.error.message)
    const result = outcome.value as CatalogResult
    if (result.kind === 'refused') throw new StoreError(result.code, result.message)
  }

  /** Asks each node that may lead the partition at most once. */
  async #request(
    withHeader: (header: Pick<CatalogRequest, 'request' | 'cluster' | 'partition'>) => CatalogRequest
  ): Promise<ReplicaResponse> {
    const { paths } = this.#components
    const { partition } = this
    if (partition === undefined) throw new StoreError('NOT_READY', 'this node is not a member of a cluster yet')
    const request = withHeader({ request: 0, cluster: paths.cluster(), partition })
    const untried = [...(this.#leader === undefined ? [] : [this.#leader]), ...paths.replicasOf(partition)]
    const tried = new Set<Address>()
    let error = new StoreError('PARTITION_UNAVAILABLE', `no replica of partition ${partition} is in the cluster`)
    this.#leader = undefined
    for (let address = untried.shift(); address !== undefined; address = untried.shift()) {
      if (tried.has(address)) continue
      tried.add(address)
      const response = await this.#ask(address, request)
      if (response.kind !== 'error') {
        this.#leader = address
        return response
      }
      error = new StoreError(response.code, response.message)
      if (hasTrait(error, 'final')) break
      untried.unshift(...(response.hints ?? []).map(hint => hint.address))
    }
    throw error
  }

  #ask(address: Address, request: CatalogRequest): Promise<ReplicaResponse> {
    const { clock, paths, address: own } = this.#components
    const { promise, resolve } = Promise.withResolvers<ReplicaResponse>()
    if (address !== own) {
      paths.send(address, request, WAIT_MS, resolve)
      return promise
    }
    const reply = (message: unknown): void => resolve(decodeResponse(message) as ReplicaResponse)
    paths.serve(request, { address, connectionId: OWN_CONNECTION, reply, queuedBytes: () => 0 })
    // A leader without a quorum holds a request for as long as its caller waits.
    const onTimeout = (): ReplicaResponse => {
      return { kind: 'error', code: 'NOT_LEADER', message: 'the replica has not responded', definite: false, epoch: 0 }
    }
    return unlessAborted(promise, { deadline: { clock, ms: WAIT_MS, onTimeout } })
  }
}

const unexpected = ({ kind }: ReplicaResponse): StoreError =>
  new StoreError('STORE_INVALID_MESSAGE', `a request for the catalog of indexes got the response '${kind}'`)
