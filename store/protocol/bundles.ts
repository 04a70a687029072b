/**
 * Bundles: one message with many requests of a client to a node, and one message with many responses.
 *
 * This file decides which requests share a message, and which transport stream it takes. packed-requests.ts has the
 * layout of the requests. The responses are `[6, responses]`, each in its usual form (client-codec.ts).
 *
 * A load is a bundle with the writes of one batch that is not atomic. It may be larger, and the node collects its
 * responses.
 *
 * Bundles are only an encoding. Each request in them is admitted, served, cancelled and retried independently.
 *
 * Pure.
 */
import { RENEWAL_STREAM } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import type { ClientRequest } from './client-messages.ts'
import { BUNDLE_REQUESTS_MAX } from './records/wire-limits.ts'

const RESPONSES = 6

/** Maximum size of a bundle in `ORDERED_STREAM`. Transports split messages above 128 KiB into fragments. */
const BUNDLE_BYTES_MAX = 120 * 1024
/** Maximum size of a load with several writes. A node is silent while it receives one, which must not take long. */
export const LOAD_BYTES_MAX = 1024 * 1024
/** A request may keep this many bytes of its message in memory. Small buffers share slabs of this size anyway. */
const SHARED_BYTES_MAX = 8 * 1024
/** A transport may let other streams overtake a message above this size. */
export const OVERTAKEN_BYTES = 8 * 1024

/**
 * The transport stream of small writes and commands, which must arrive in order, and of the checks and cancellations
 * that must not overtake them. Other small requests travel with them. A large request uses its number as its stream, so
 * that it delays no small one.
 */
export const ORDERED_STREAM = 0
/** The stream of the small requests that need no order, while a load holds up `ORDERED_STREAM`. */
const BYPASS_STREAM = RENEWAL_STREAM - 1

const SMALL_BYTES_MAX = 64 * 1024
/** An upper bound for the encoding of an operation, besides its key and value. */
const OPERATION_BYTES = 64

/** True if a write with this many bytes of keys and values uses `ORDERED_STREAM`. A command is one operation. */
export const isSmall = (bytes: number, operations: number): boolean =>
  bytes + OPERATION_BYTES * operations <= SMALL_BYTES_MAX

/** A request on its way to the transport. */
export interface OutgoingRequest {
  readonly message: ClientRequest
  /** The number of the request, unless it needs a certain stream. */
  readonly stream: number
  /** Set for a write that may travel in a load. It is the same for all writes of a batch. */
  readonly load?: symbol | undefined
}

/** How the requests for a cluster of some level are encoded. */
export interface RequestFormat {
  /** An upper bound for the bytes that a request takes in a bundle; Infinity if it needs a message of its own. */
  bytesInBundle(request: OutgoingRequest): number
  /** @param bytes the sum of their `bytesInBundle`, which is finite unless there is only one request */
  encode(requests: readonly OutgoingRequest[], bytes: number): unknown
}

/** A request in a bundle that is invalid. The others are unaffected. */
export interface InvalidRequest {
  readonly kind: 'invalid'
  readonly request: number
  readonly error: StoreError
}

/** Wraps the error of a decoder. Any other error is thrown again. */
export function invalidRequest(request: number, error: unknown): InvalidRequest {
  if (!(error instanceof StoreError)) throw error
  return { kind: 'invalid', request, error }
}

/** The contents of a bundle that a node has received. */
export interface Bundle {
  readonly requests: readonly (ClientRequest | InvalidRequest)[]
  readonly isLoad: boolean
}

/** True if a request must copy its bytes. If it waits, or stays in a log, it would keep its whole message alive. */
export const needsCopy = (requestBytes: number, messageBytes: number): boolean =>
  messageBytes > SHARED_BYTES_MAX && messageBytes > 2 * requestBytes

/**
 * Encodes a client's requests to one node into as few messages as possible, in order.
 * @param isBusy true while a large message of `ORDERED_STREAM` is on its way to the node
 * @param send receives each message, with the requests that it contains
 */
export function bundleRequests(
  requests: readonly OutgoingRequest[],
  format: RequestFormat,
  isBusy: boolean,
  send: (message: unknown, stream: number, contents: readonly OutgoingRequest[]) => void
): void {
  let sharedStream = isBusy ? BYPASS_STREAM : ORDERED_STREAM
  // The open bundle
  let contents: OutgoingRequest[] = []
  let stream = ORDERED_STREAM
  let load: symbol | undefined
  let bytes = 0
  for (const request of requests) {
    const ownBytes = format.bytesInBundle(request)
    const mayShare = request.stream === request.message.request && ownBytes <= OVERTAKEN_BYTES
    const ownStream = mayShare ? sharedStream : request.stream
    const fits = contents.length < BUNDLE_REQUESTS_MAX && bytes + ownBytes <= bytesMaxOf(stream, load)
    if (contents.length > 0 && !(fits && ownStream === stream && request.load === load)) {
      send(format.encode(contents, bytes), stream, contents)
      contents = []
      bytes = 0
    }
    contents.push(request)
    stream = ownStream
    load = request.load
    bytes += ownBytes
    if (load !== undefined && bytes > BUNDLE_BYTES_MAX) sharedStream = BYPASS_STREAM
  }
  if (contents.length > 0) send(format.encode(contents, bytes), stream, contents)
}

/** The checks for small requests use `ORDERED_STREAM`, and must not overtake them. */
function bytesMaxOf(stream: number, load: symbol | undefined): number {
  if (load !== undefined) return LOAD_BYTES_MAX
  return stream === BYPASS_STREAM ? OVERTAKEN_BYTES : BUNDLE_BYTES_MAX
}

export const packResponses = (responses: readonly unknown[]): unknown => [RESPONSES, responses]

/** Returns the unvalidated responses in a node's message: the contents of a bundle, or else the message itself. */
export function unpackResponses(message: unknown): readonly unknown[] {
  const responses: unknown = Array.isArray(message) && message[0] === RESPONSES ? message[1] : undefined
  return Array.isArray(responses) && responses.length <= BUNDLE_REQUESTS_MAX ? responses : [message]
}
