/**
 * Sends responses to clients. It adds the request and cluster numbers, encodes the response, bundles it with others if
 * it can (response-bundles.ts), and enforces the limit on queued bytes (response-budget.ts).
 */
import type { Environment, Log, Remote } from '../../../../membership/environment/index.ts'
import type { StoreErrorCode } from '../../../base/errors.ts'
import { ORDERED_STREAM, packResponses } from '../../../protocol/bundles.ts'
import { encodeResponse, encodeShortResponse, requestNumberOf } from '../../../protocol/client-codec.ts'
import { type NodeResponse, WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { NO_CLUSTER } from '../../../protocol/cluster/cluster-number.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../replication/protocol/effects.ts'
import { type Reservation, ResponseBudget, responseBytes } from './response-budget.ts'
import { type Load, ResponseBundles } from './response-bundles.ts'

type ProgressReport = Omit<Extract<NodeResponse, { kind: 'progress' }>, 'kind' | 'request' | 'cluster'>

/** The form of a response follows that of its request: one with field names, one of a bundle, or a write of a load. */
export type ResponseForm = 'named' | 'bundled' | Load

/** A response whose variable fields are larger takes its own stream, so that it delays no small one. */
const BUNDLED_BYTES_MAX = 4096

export class Responder {
  /** The number of this node's cluster; NO_CLUSTER until it is known. */
  cluster = NO_CLUSTER
  /** This node's epoch, which errors carry so that a client with an older view refreshes it. */
  epoch = 0
  /** Watch streams share the budget of responses. */
  readonly budget: ResponseBudget
  readonly bundles: ResponseBundles
  readonly #log: Log

  constructor({ clock, log }: Pick<Environment, 'clock' | 'log'>, queuedBytesMax: number) {
    this.#log = log
    this.budget = new ResponseBudget(queuedBytesMax)
    this.bundles = new ResponseBundles(clock, (remote, responses) => this.#sendBundle(remote, responses))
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
   * Sends a response. One that exceeds the budget is replaced with an error. That is safe to retry, because only reads
   * count against the budget.
   * @param stream the response is bundled only if this is the request's own stream
   * @param reservation the request's room in the budget, which this call releases
   */
  send(
    remote: Remote,
    request: number,
    response: ReplicaResponse,
    form: ResponseForm = 'named',
    stream = request,
    reservation?: Reservation
  ): void {
    const releasedBytes = reservation === undefined ? 0 : this.budget.release(reservation)
    const limitedBytes = responseBytes(response)
    if (limitedBytes > 0) {
      if (!this.budget.fits(remote, limitedBytes, releasedBytes))
        return this.send(remote, request, this.overBudget(remote, limitedBytes), form)
      this.budget.add(remote, limitedBytes)
    }
    const { cluster } = this
    if (form === 'named') return this.#reply(remote, encodeResponse({ request, cluster, ...response }), stream)
    const message = encodeShortResponse(response, request, cluster)
    const bytes = limitedBytes + unlimitedBytes(response)
    if (form !== 'bundled') this.bundles.addToLoad(form, message, bytes, response.kind === 'written')
    else if (bytes <= BUNDLED_BYTES_MAX && stream === request) this.bundles.add(remote, message, bytes)
    else this.#reply(remote, message, stream)
  }

  sendProgress(remote: Remote, request: number, report: ProgressReport, stream = request): void {
    // The report counts a request as stalled if its response has left.
    this.bundles.flush(remote.connectionId)
    remote.reply(encodeResponse({ kind: 'progress', request, cluster: this.cluster, ...report }), stream)
  }

  #sendBundle(remote: Remote, responses: readonly unknown[]): void {
    try {
      remote.reply(packResponses(responses), ORDERED_STREAM)
    } catch (error) {
      if (!isBeyondLimits(error)) throw error
      // The responses may fit one by one.
      for (const response of responses) this.#reply(remote, response, ORDERED_STREAM)
    }
  }

  #reply(remote: Remote, message: unknown, stream: number): void {
    try {
      remote.reply(message, stream)
    } catch (error) {
      if (!isBeyondLimits(error)) throw error
      this.#log.error(
        { error, next: 'read fewer keys per request' },
        'could not send a response to a client: it is too large or has too many values'
      )
      // No other node could send it either, so the error is final.
      const request = requestNumberOf(message)!
      const failure = this.error('STORE_INVALID_VALUE', `the response is too large: ${error.message}`)
      remote.reply(encodeResponse({ request, cluster: this.cluster, ...failure }), request)
    }
  }
}

/** True for the error with which a transport refuses a message. */
export const isBeyondLimits = (error: unknown): error is Error =>
  error instanceof RangeError || error instanceof TypeError

/** The approximate size of the variable fields that the budget does not count. */
function unlimitedBytes(response: ReplicaResponse): number {
  switch (response.kind) {
    case 'committed':
      return 8 * response.partitions.length
    case 'ran':
      return response.outcome.length
    case 'error':
      return response.message.length + 64 * (1 + (response.hints?.length ?? 0) + (response.waitingFor?.length ?? 0))
    default:
      return 0
  }
}
