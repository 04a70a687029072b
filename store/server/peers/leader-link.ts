/**
 * Reads keys and runs built-in commands for this node, at the leader of any partition. The requests are those of a
 * client, so the same rules apply to them, such as the one that closes a cluster during its restore.
 *
 * Owns one timer for each request to this node itself.
 */
import { type Address, type Clock, type Remote, unlessAborted } from '../../../membership/environment/index.ts'
import { hasTrait } from '../../base/error-traits.ts'
import { StoreError } from '../../base/errors.ts'
import { decodeResponse } from '../../protocol/client-codec.ts'
import type { ClientRequest, OperationId } from '../../protocol/client-messages.ts'
import { decodeOutcome, encodeInput } from '../../protocol/command-outcome.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'

type LinkRequest = Extract<ClientRequest, { readonly kind: 'read' | 'run' }>

/** The parts of the node that carry requests. */
export interface RequestPaths {
  /** This node's address. */
  readonly address: () => Address | undefined
  /** The number of the cluster. */
  readonly cluster: () => number
  /** The members that the placement gives a replica of the partition. */
  readonly replicasOf: (partition: number) => readonly Address[]
  readonly nextId: (base: number) => OperationId
  /** Serves a request on this node. */
  readonly serve: (request: LinkRequest, remote: Remote) => void
  /** Calls `then` once, with another node's response or with NOT_LEADER. */
  readonly send: (to: Address, request: LinkRequest, waitMs: number, then: (response: ReplicaResponse) => void) => void
}

/** A built-in command. */
interface OwnCommand {
  readonly command: string
  readonly tag: Uint8Array
  readonly input: unknown
}

/** How long one node may be silent before the next one is asked. */
const WAIT_MS = 2000
/** No connection of a transport has this ID. */
const OWN_CONNECTION = -1

export class LeaderLink {
  readonly #clock: Clock
  readonly #paths: RequestPaths
  /** By partition, the node that has last served a request. */
  readonly #leaders = new Map<number, Address>()

  constructor(clock: Clock, paths: RequestPaths) {
    this.#clock = clock
    this.#paths = paths
  }

  /**
   * A linearizable read. Like any read, it may return only the first of several large values.
   * @throws {StoreError} the error of the last node that was asked
   */
  async read(partition: number, keys: readonly Uint8Array[]): Promise<ReplicaResponse & { readonly kind: 'values' }> {
    const response = await this.#request({ kind: 'read', request: 0, cluster: this.#paths.cluster(), partition, keys })
    if (response.kind !== 'values') throw unexpected(response)
    return response
  }

  /**
   * @param base the `seq` of a recent read of the partition
   * @returns the command's result
   * @throws {StoreError} as `read`; COMMAND_FAILED
   */
  async run(partition: number, base: number, { command, tag, input }: OwnCommand): Promise<unknown> {
    const header = { request: 0, cluster: this.#paths.cluster(), partition, id: this.#paths.nextId(base) }
    const response = await this.#request({ kind: 'run', ...header, command, tag, input: encodeInput(input) })
    if (response.kind !== 'ran') throw unexpected(response)
    const outcome = decodeOutcome(response.outcome)
    if ('error' in outcome) throw new StoreError('COMMAND_FAILED', outcome.error.message)
    return outcome.value
  }

  /** Asks each node that may lead the partition at most once. */
  async #request(request: LinkRequest): Promise<ReplicaResponse> {
    const { partition } = request
    const leader = this.#leaders.get(partition)
    const untried = [...(leader === undefined ? [] : [leader]), ...this.#paths.replicasOf(partition)]
    const tried = new Set<Address>()
    let error: StoreError | undefined
    for (let address = untried.shift(); address !== undefined; address = untried.shift()) {
      if (tried.has(address)) continue
      tried.add(address)
      const response = await this.#ask(address, request)
      if (response.kind !== 'error') {
        this.#leaders.set(partition, address)
        return response
      }
      this.#leaders.delete(partition)
      error = new StoreError(response.code, response.message)
      if (hasTrait(error, 'final')) break
      untried.unshift(...(response.hints ?? []).map(hint => hint.address))
    }
    throw error ?? new StoreError('PARTITION_UNAVAILABLE', `no replica of partition ${partition} is in the cluster`)
  }

  #ask(address: Address, request: LinkRequest): Promise<ReplicaResponse> {
    const paths = this.#paths
    const { promise, resolve } = Promise.withResolvers<ReplicaResponse>()
    if (address !== paths.address()) {
      paths.send(address, request, WAIT_MS, resolve)
      return promise
    }
    const reply = (message: unknown): void => resolve(decodeResponse(message) as ReplicaResponse)
    paths.serve(request, { address, connectionId: OWN_CONNECTION, reply, queuedBytes: () => 0 })
    // A leader without a quorum holds a request for as long as its caller waits.
    const onTimeout = (): ReplicaResponse => {
      return { kind: 'error', code: 'NOT_LEADER', message: 'the replica has not responded', definite: false, epoch: 0 }
    }
    return unlessAborted(promise, { deadline: { clock: this.#clock, ms: WAIT_MS, onTimeout } })
  }
}

const unexpected = ({ kind }: ReplicaResponse): StoreError =>
  new StoreError('STORE_INVALID_MESSAGE', `a node's own request got the response '${kind}'`)
