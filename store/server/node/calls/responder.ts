/**
 * Sends responses to clients. It adds the request and cluster numbers, encodes the response, and enforces the limit on
 * queued bytes (response-budget.ts).
 */
import type { Log, Remote } from '../../../../membership/environment/index.ts'
import type { StoreErrorCode } from '../../../base/errors.ts'
import { encodeResponse } from '../../../protocol/client-codec.ts'
import { type NodeResponse, WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { NO_CLUSTER } from '../../../protocol/cluster/cluster-number.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../replication/protocol/effects.ts'
import { type Reservation, ResponseBudget, responseBytes } from './response-budget.ts'

type ProgressReport = Omit<Extract<NodeResponse, { kind: 'progress' }>, 'kind' | 'request' | 'cluster'>

export class Responder {
  /** The number of this node's cluster; NO_CLUSTER until it is known. */
  cluster = NO_CLUSTER
  /** This node's epoch, which errors carry so that a client with an older view refreshes it. */
  epoch = 0
  /** Watch streams share the budget of responses. */
  readonly budget: ResponseBudget
  readonly #log: Log

  constructor(log: Log, queuedBytesMax: number) {
    this.#log = log
    this.budget = new ResponseBudget(queuedBytesMax)
  }

  /** A client would discard a longer message as invalid, and retry the request until its deadline. */
  error(code: StoreErrorCode, message: string, definite = true): ReplicaErrorResponse {
    return { kind: 'error', code, message: message.slice(0, WIRE_LIMITS.textMax), definite, epoch: this.epoch }
  }

  /** The error for a response that the budget has no room for. It states the size, which the retry then reserves. */
  overBudget(remote: Remote, bytes: number): ReplicaErrorResponse {
    const message = `this node cannot queue a response of ${bytes} bytes now: ${remote.queuedBytes()} bytes are already queued for this client, and more may be queued for others or reserved for reads in progress`
    return { ...this.error('STORE_OVERLOADED', message), bytes: Math.min(bytes, WIRE_LIMITS.answerBytesMax) }
  }

  /**
   * Sends a response in its own stream, so that small responses do not wait behind large responses. A response that
   * exceeds the budget is replaced with an error. That is safe to retry, because only reads count against the budget.
   * @param isShort true if the request used the short encoding, so that the response may use it too
   * @param reservation the request's room in the budget, which this call releases
   */
  send(
    remote: Remote,
    request: number,
    response: ReplicaResponse,
    isShort = false,
    stream = request,
    reservation?: Reservation
  ): void {
    const releasedBytes = this.budget.release(reservation)
    const bytes = responseBytes(response)
    if (bytes > 0) {
      if (!this.budget.fits(remote, bytes, releasedBytes)) {
        this.#reply(remote, request, this.overBudget(remote, bytes), false)
        return
      }
      this.budget.add(remote, bytes)
    }
    try {
      this.#reply(remote, request, response, isShort, stream)
    } catch (error) {
      // The response exceeds the transport's limits. No other node could send it either, so the error is final.
      if (!(error instanceof RangeError || error instanceof TypeError)) throw error
      this.#log.error(
        { error, next: 'read fewer keys per request' },
        'could not send a response to a client: it is too large or has too many values'
      )
      this.#reply(
        remote,
        request,
        this.error('STORE_INVALID_VALUE', `the response is too large: ${error.message}`),
        false
      )
    }
  }

  sendProgress(remote: Remote, request: number, report: ProgressReport, stream = request): void {
    remote.reply(encodeResponse({ kind: 'progress', request, cluster: this.cluster, ...report }), stream)
  }

  #reply(remote: Remote, request: number, response: ReplicaResponse, isShort: boolean, stream = request): void {
    remote.reply(encodeResponse(withHeader(response, request, this.cluster), isShort), stream)
  }
}

/** The two most frequent kinds are built field by field, because a spread costs as much as encoding the response. */
function withHeader(response: ReplicaResponse, request: number, cluster: number): NodeResponse {
  switch (response.kind) {
    case 'values': {
      if ((response.ttlsMs ?? response.lengths) !== undefined) return { request, cluster, ...response }
      const { values, versions, seq } = response
      return { kind: 'values', values, versions, seq, request, cluster }
    }
    case 'written':
      return { kind: 'written', seq: response.seq, request, cluster }
    default:
      return { request, cluster, ...response }
  }
}
