/**
 * Bundles: one message with a client's writes to many partitions of a node, and one message with many responses.
 *
 *     [5, cluster, client, numbers, bytes]   writes
 *     [6, responses]                         responses, each in its usual form
 *
 * For each write, `numbers` has the request number, the partition, the `number` and `base` of its `OperationId`, and
 * the count of operations. Each operation then adds the length of its key, the length of its value (-1 for a deletion)
 * and its TTL (0 for none). `bytes` has the keys and values.
 *
 * A bundle is only an encoding. Each write in it is a separate request, which is admitted, committed, acknowledged and
 * retried independently.
 *
 * Pure.
 */
import { checks } from '../checks.ts'
import { StoreError } from '../errors.ts'
import { type ClientRequest, type Operation, operationBytes, WIRE_LIMITS } from './client-messages.ts'
import { encodeRequest, type WriteRequest } from './client-codec.ts'

const WRITES = 5
const RESPONSES = 6
const DELETION = -1

/** Maximum number of writes or responses in a bundle. */
export const BUNDLE_WRITES_MAX = 1024
/**
 * Maximum size of a bundle of writes. Transports split messages above 128 KiB into pieces and let small messages
 * overtake them, which would reorder a client's writes.
 */
export const BUNDLE_BYTES_MAX = 120 * 1024
/** Upper bounds for the encoded numbers of a write and of an operation, in bytes. */
const WRITE_NUMBERS_BYTES = 36
const OPERATION_NUMBERS_BYTES = 17
/** A bundle has at most as many operations as one write, since each takes far more memory than its three numbers. */
const NUMBERS_MAX = 5 * BUNDLE_WRITES_MAX + 3 * WIRE_LIMITS.operationsPerWriteMax

const { fail, integer, natural } = checks(
  problem => new StoreError('STORE_INVALID_MESSAGE', `invalid bundle: ${problem}`)
)

/** The bytes that a request takes in a bundle; Infinity if a bundle cannot carry it. */
function bundledBytes(request: ClientRequest): number {
  if (request.kind !== 'write' || request.relay !== undefined || request.restore !== undefined) return Infinity
  let bytes = WRITE_NUMBERS_BYTES
  for (const operation of request.operations) {
    if (operation.ifVersion !== undefined || (operation.kind === 'put' && operation.keepTtl === true)) return Infinity
    bytes += OPERATION_NUMBERS_BYTES + operationBytes(operation)
  }
  return bytes
}

/** True if a request is a write that could share a bundle with another. */
export const fitsBundle = (request: ClientRequest): boolean => bundledBytes(request) < BUNDLE_BYTES_MAX

/**
 * Encodes a client's requests to one node into as few messages as possible, in order. Each message uses the stream of
 * its first request. A check or a cancellation uses the stream of the first request that it lists, so that it cannot
 * overtake that request.
 */
export function bundleRequests(
  requests: readonly ClientRequest[],
  send: (message: unknown, stream: number) => void
): void {
  for (let start = 0, end = 0; start < requests.length; start = end) {
    let bytes = bundledBytes(requests[end++]!)
    while (
      end < requests.length &&
      end - start < BUNDLE_WRITES_MAX &&
      (bytes += bundledBytes(requests[end]!)) <= BUNDLE_BYTES_MAX
    )
      end++
    const first = requests[start]!
    send(
      end - start === 1 ? encodeRequest(first) : packWrites(requests.slice(start, end) as WriteRequest[]),
      'requests' in first ? first.requests[0]! : first.request
    )
  }
}

function packWrites(writes: readonly WriteRequest[]): unknown {
  let length = 0
  for (const { operations } of writes) for (const operation of operations) length += operationBytes(operation)
  const bytes = Buffer.allocUnsafe(length)
  const numbers: number[] = []
  let position = 0
  for (const { request, partition, id, operations } of writes) {
    numbers.push(request, partition, id.number, id.base, operations.length)
    for (const operation of operations) {
      bytes.set(operation.key, position)
      if (operation.kind === 'put') {
        bytes.set(operation.value, position + operation.key.length)
        numbers.push(operation.key.length, operation.value.length, operation.ttlMs ?? 0)
      } else numbers.push(operation.key.length, DELETION, 0)
      position += operationBytes(operation)
    }
  }
  return [WRITES, writes[0]!.cluster, writes[0]!.id.client, numbers, bytes]
}

export const isWriteBundle = (message: unknown): message is readonly unknown[] =>
  Array.isArray(message) && message[0] === WRITES

/**
 * Splits a bundle into write requests, which the caller must pass to `checkBundledWrite`. Their keys and values are
 * views of the bundle's bytes.
 * @throws {StoreError} STORE_INVALID_MESSAGE if the numbers do not describe the bytes
 */
export function unpackWrites([, cluster, client, list, bytes]: readonly unknown[]): WriteRequest[] {
  if (!Array.isArray(list) || !(bytes instanceof Uint8Array)) return fail('its numbers or bytes are missing')
  if (list.length > NUMBERS_MAX) return fail('it has too many operations')
  const numbers = list as readonly number[]
  const { buffer, byteOffset, length } = bytes
  let index = 0
  let position = 0
  const take = (count: number): Uint8Array => new Uint8Array(buffer, byteOffset + (position += count) - count, count)
  const writes: WriteRequest[] = []
  while (index < numbers.length) {
    if (writes.length === BUNDLE_WRITES_MAX) return fail(`it has more than ${BUNDLE_WRITES_MAX} writes`)
    const request = numbers[index++]!
    const partition = numbers[index++]!
    const id = { client: client as string, number: numbers[index++]!, base: numbers[index++]! }
    const operations: Operation[] = []
    for (let left = natural(numbers[index++], 'the count of operations'); left > 0; left--) {
      const key = take(natural(numbers[index++], 'the length of a key', length - position))
      const valueBytes = integer(numbers[index++], 'the length of a value', DELETION, length - position)
      const ttlMs = natural(numbers[index++], 'a TTL')
      if (valueBytes === DELETION) operations.push({ kind: 'del', key })
      else if (ttlMs === 0) operations.push({ kind: 'put', key, value: take(valueBytes) })
      else operations.push({ kind: 'put', key, value: take(valueBytes), ttlMs })
    }
    writes.push({ kind: 'write', request, cluster: cluster as number, partition, id, operations })
  }
  return position === length ? writes : fail('it has bytes that belong to no write')
}

export const packResponses = (responses: readonly unknown[]): unknown => [RESPONSES, responses]

/** Returns the unvalidated responses in a node's message: the contents of a bundle, or else the message itself. */
export function unpackResponses(message: unknown): readonly unknown[] {
  const responses: unknown = Array.isArray(message) && message[0] === RESPONSES ? message[1] : undefined
  return Array.isArray(responses) && responses.length <= BUNDLE_WRITES_MAX ? responses : [message]
}
