/**
 * The hand-written forms of requests at level 6. Clients of 0.8.0 send them at any level, and this release's client
 * sends them to a cluster of level 6. This file and the request `load` can go once neither is supported.
 *
 *     [1, request, cluster, partition, key]                                                    get
 *     [2, request, cluster, partition, key, value, client, number, base]                       put without options
 *     [5, cluster, client, numbers, bytes]                                                     writes without conditions
 *     [7, request, cluster, partition, steps, client, number, base, startedAt, rank or null]   transaction
 *
 * For each write, `numbers` has the request number, the partition, the `number` and `base` of its `OperationId`, and
 * the count of operations. Each operation then adds the length of its key, the length of its value (-1 for a deletion)
 * and its TTL (0 for none). `bytes` has the keys and values. A `load` (client-messages.ts) has the same two fields. The
 * steps of a transaction are bytes (packed-steps.ts).
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import { checks } from '../base/validation.ts'
import {
  type Bundle,
  type InvalidRequest,
  invalidRequest,
  needsCopy,
  type OutgoingRequest,
  type RequestFormat
} from './bundles.ts'
import { decodeRequest, encodeRequest, invalidMessage, requestNumberOf, type WriteRequest } from './client-codec.ts'
import { type ClientRequest, FIELDS, type Operation, operationBytes, WIRE_LIMITS } from './client-messages.ts'
import { packedStepsLength, packSteps, StepReader } from './packed-steps.ts'
import { BUNDLE_NUMBERS_MAX, BUNDLE_REQUESTS_MAX } from './records/wire-limits.ts'

type LoadRequest = ClientRequest & { readonly kind: 'load' }

const GET = 1
const PUT = 2
const WRITES = 5
const TRANSACTION = 7
const DELETION = -1

/** Upper bounds for the encoded numbers of a write and of an operation, in bytes. */
const WRITE_NUMBERS_BYTES = 36
const OPERATION_NUMBERS_BYTES = 17

const { fail, integer, natural } = checks(invalidMessage)
const { key, value, ttlMs, partition, clientId, knownCluster } = FIELDS
const counter = wire.natural()
const base = wire.integer(-1)

// Encoding

export const LEVEL_6_REQUESTS: RequestFormat = Object.freeze({ bytesInBundle, encode })

function bytesInBundle({ message, load }: OutgoingRequest): number {
  if (message.kind !== 'write' || message.relay !== undefined) return Infinity
  if (message.restore !== undefined && load === undefined) return Infinity
  let bytes = WRITE_NUMBERS_BYTES
  for (const operation of message.operations) {
    if (operation.ifVersion !== undefined || (operation.kind === 'put' && operation.keepTtl === true)) return Infinity
    bytes += OPERATION_NUMBERS_BYTES + operationBytes(operation)
  }
  return bytes
}

function encode(requests: readonly OutgoingRequest[], bytes: number): unknown {
  const { message, load } = requests[0]!
  const isLoad = load !== undefined && bytes < Infinity
  if (message.kind !== 'write' || (requests.length === 1 && !(isLoad && message.operations.length > 1)))
    return encodeAlone(message)
  const { request, cluster, id, restore } = message
  const packed = packWrites(requests.map(({ message }) => message as WriteRequest))
  if (!isLoad) return [WRITES, cluster, id.client, packed.numbers, packed.bytes]
  const marker = restore === undefined ? {} : { restore }
  return encodeRequest({ kind: 'load', request, cluster, client: id.client, ...marker, ...packed })
}

function encodeAlone(message: ClientRequest): unknown {
  if (message.kind === 'read') {
    const { request, cluster, partition, keys, after, keysOnly, lengthsOnly, bytesMax, expects, relay } = message
    if (keys.length === 1 && (after ?? keysOnly ?? lengthsOnly ?? bytesMax ?? expects ?? relay) === undefined)
      return [GET, request, cluster, partition, keys[0]]
  } else if (message.kind === 'write' && message.operations.length === 1) {
    const { request, cluster, partition, id, operations, relay, restore } = message
    const put = operations[0]!
    if (put.kind === 'put' && (put.ifVersion ?? put.ttlMs ?? put.keepTtl ?? relay ?? restore) === undefined) {
      return [PUT, request, cluster, partition, put.key, put.value, id.client, id.number, id.base]
    }
  } else if (message.kind === 'transaction' && message.relay === undefined) {
    const { request, cluster, partition, steps, id, startedAt, rank } = message
    const bytes = Buffer.allocUnsafe(packedStepsLength(steps))
    packSteps(bytes, 0, steps)
    return [TRANSACTION, request, cluster, partition, bytes, id.client, id.number, id.base, startedAt, rank ?? null]
  }
  return encodeRequest(message)
}

function packWrites(writes: readonly WriteRequest[]): Pick<LoadRequest, 'numbers' | 'bytes'> {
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
  return { numbers, bytes }
}

// Decoding

/** True for a message that `unpackLevel6Bundle` takes. Its responses may be bundled, and have short forms. */
export function isLevel6Bundle(message: unknown): boolean {
  if (Array.isArray(message)) return message[0] === GET || message[0] === PUT || message[0] === WRITES
  return (message as { readonly kind?: unknown } | null | undefined)?.kind === 'load'
}

/** A get or a put counts as a bundle of one. @throws {StoreError} STORE_INVALID_MESSAGE if it has no valid request number */
export function unpackLevel6Bundle(message: unknown): Bundle {
  if (Array.isArray(message) && message[0] === WRITES)
    return { requests: unpackWrites(message).map(checked), isLoad: false }
  const request = natural(requestNumberOf(message), 'the number of a request')
  try {
    if (Array.isArray(message)) return { requests: [decodeGetOrPut(message)], isLoad: false }
    const writes = unpackLoad(decodeRequest(message) as LoadRequest)
    return { requests: writes.map(checked), isLoad: true }
  } catch (error) {
    return { requests: [invalidRequest(request, error)], isLoad: false }
  }
}

function checked(write: WriteRequest): WriteRequest | InvalidRequest {
  try {
    return checkWrite(write)
  } catch (error) {
    return invalidRequest(write.request, error)
  }
}

const decodeGetOrPut = wire.decoder((list: readonly unknown[]): ClientRequest => {
  const request = counter.decode(list[1], 'request')
  const cluster = knownCluster.decode(list[2], 'cluster')
  const index = partition.decode(list[3], 'partition')
  if (list[0] === GET) return { kind: 'read', request, cluster, partition: index, keys: [key.decode(list[4], 'key')] }
  return {
    kind: 'write',
    request,
    cluster,
    partition: index,
    id: {
      client: clientId.decode(list[6], 'client'),
      number: counter.decode(list[7], 'number'),
      base: base.decode(list[8], 'base')
    },
    operations: [{ kind: 'put', key: key.decode(list[4], 'key'), value: value.decode(list[5], 'value') }]
  }
}, invalidMessage)

/** A client of 0.8.0 needs field names in the response to it. */
export const isLevel6Transaction = (message: unknown): message is readonly unknown[] =>
  Array.isArray(message) && message[0] === TRANSACTION

/** The keys and values of the steps are views of the message's bytes. @throws {StoreError} STORE_INVALID_MESSAGE */
export function decodeLevel6Transaction(list: readonly unknown[]): ClientRequest {
  const [, request, cluster, partition, bytes, client, number, base, startedAt, rank] = list
  if (!(bytes instanceof Uint8Array)) return failTransaction('it has no steps')
  const reader = new StepReader(bytes, failTransaction)
  const steps = reader.steps()
  if (reader.position < bytes.length) failTransaction('it has bytes that belong to no step')
  const id = { client, number, base }
  return decodeRequest({
    kind: 'transaction',
    request,
    cluster,
    partition,
    id,
    startedAt,
    rank: rank ?? undefined,
    steps
  })
}

function failTransaction(problem: string): never {
  throw invalidMessage(`a transaction is malformed: ${problem}`)
}

function unpackWrites([, cluster, client, numbers, bytes]: readonly unknown[]): WriteRequest[] {
  if (!Array.isArray(numbers) || !(bytes instanceof Uint8Array)) return fail('a bundle lacks its numbers or bytes')
  if (numbers.length > BUNDLE_NUMBERS_MAX) return fail('a bundle has too many operations')
  return unpack(cluster as number, client as string, numbers as readonly number[], bytes)
}

function unpackLoad({ cluster, client, restore, numbers, bytes }: LoadRequest): WriteRequest[] {
  const writes = unpack(cluster, client, numbers, bytes)
  if (writes.length === 0) return fail('a bundle has no writes')
  return restore === undefined ? writes : writes.map(write => ({ ...write, restore }))
}

function unpack(cluster: number, client: string, numbers: readonly number[], bytes: Uint8Array): WriteRequest[] {
  const { buffer, byteOffset, length } = bytes
  const writes: WriteRequest[] = []
  let position = 0
  for (let index = 0; index < numbers.length;) {
    if (writes.length === BUNDLE_REQUESTS_MAX) return fail(`a bundle has more than ${BUNDLE_REQUESTS_MAX} writes`)
    const request = natural(numbers[index++], 'a request number')
    const partition = numbers[index++]!
    const id = { client, number: numbers[index++]!, base: numbers[index++]! }
    const count = natural(numbers[index++], 'the count of operations')
    const start = position
    const first = index
    for (let left = count; left > 0; left--) {
      position += natural(numbers[index++], 'the length of a key', length - position)
      position += Math.max(0, integer(numbers[index++], 'the length of a value', DELETION, length - position))
      natural(numbers[index++], 'a TTL')
    }
    const size = position - start
    let operations: Operation[]
    if (!needsCopy(size, length)) operations = operationsOf(numbers, first, index, buffer, byteOffset + start)
    else {
      const own = Buffer.allocUnsafe(size)
      own.set(new Uint8Array(buffer, byteOffset + start, size))
      operations = operationsOf(numbers, first, index, own.buffer, own.byteOffset)
    }
    writes.push({ kind: 'write', request, cluster, partition, id, operations })
  }
  return position === length ? writes : fail('a bundle has bytes that belong to no write')
}

/** Returns the operations that the valid numbers from `from` up to `to` describe, as views of a buffer. */
function operationsOf(
  numbers: readonly number[],
  from: number,
  to: number,
  buffer: ArrayBufferLike,
  offset: number
): Operation[] {
  const operations = new Array<Operation>((to - from) / 3)
  for (let index = from, place = 0; index < to; place++) {
    const key = new Uint8Array(buffer, offset, numbers[index]!)
    offset += numbers[index++]!
    const valueBytes = numbers[index++]!
    const ttlMs = numbers[index++]!
    if (valueBytes === DELETION) {
      operations[place] = { kind: 'del', key }
      continue
    }
    const value = new Uint8Array(buffer, offset, valueBytes)
    offset += valueBytes
    operations[place] = ttlMs === 0 ? { kind: 'put', key, value } : { kind: 'put', key, value, ttlMs }
  }
  return operations
}

const checkWrite = wire.decoder((write: WriteRequest): WriteRequest => {
  const { id, operations } = write
  counter.decode(write.request, 'request')
  knownCluster.decode(write.cluster, 'cluster')
  partition.decode(write.partition, 'partition')
  clientId.decode(id.client, 'client')
  counter.decode(id.number, 'number')
  if (base.decode(id.base, 'base') >= 0 && operations.length === 0) wire.fail('a write has no operations')
  if (operations.length > WIRE_LIMITS.operationsPerWriteMax) wire.fail('a write has too many operations')
  for (const operation of operations) {
    key.decode(operation.key, 'key')
    if (operation.kind === 'del') continue
    value.decode(operation.value, 'value')
    if (operation.ttlMs !== undefined) ttlMs.decode(operation.ttlMs, 'ttlMs')
  }
  return write
}, invalidMessage)
