/**
 * The layout of a bundle of requests (bundles.ts), from level 7 on. It is the only form in which a client then sends a
 * write, so a single put is a bundle of one.
 *
 *     [8, cluster, client, requests]      an object with `BundleOptions` may follow
 *
 *     request       <length of the rest:4> <number:8> <tag:1> <partition:2> <body>
 *
 *     read          [<after:8>] <count:4> { <key> }
 *     write         <id> <steps>
 *     transaction   <id> <startedAt:8> [<rank:2>] <steps>
 *     validate      <steps>
 *     reserve       <age:8> <holdMs:4> <steps>
 *     run           <id> [<deadlineMs:8>] <command> <tag> <input length:4> <input>
 *
 *     id            <number:8> <base + 1:8>
 *     steps         <count:4> { step }
 *
 * The low bits of a tag are the kind, and its other bits are flags or mark the optional fields. Keys and strings start
 * with their length in two bytes. Integers are big-endian. packed-steps.ts has the layout of a step. `client` is that of
 * all operation IDs, and is empty if there are none.
 *
 * Pure.
 */
import { asBuffer, wire } from '../../membership/base/index.ts'
import {
  type Bundle,
  type InvalidRequest,
  invalidRequest,
  LOAD_BYTES_MAX,
  needsCopy,
  type OutgoingRequest,
  type RequestFormat
} from './bundles.ts'
import { decodeRequest, encodeRequest, invalidMessage, type OpenTransaction } from './client-codec.ts'
import {
  type ClientRequest,
  FIELDS,
  isOperation,
  isWrite,
  type Operation,
  type OperationId,
  RANK_MAX,
  RelayRequest,
  STARTED_AT_MAX,
  stepsBytes,
  type TransactionStep,
  WIRE_LIMITS
} from './client-messages.ts'
import { bit, packedStepLength, StepReader, StepWriter } from './packed-steps.ts'
import { BUNDLE_REQUESTS_MAX } from './records/wire-limits.ts'

const BUNDLE = 8

const KIND = Object.freeze({ read: 0, write: 1, transaction: 2, validate: 3, reserve: 4, run: 5 })
const KIND_BITS = 7
// Each kind has its own flags.
const AFTER = 8
const KEYS_ONLY = 16
const RANK = 8
const READ_LOCK = 8
const DEADLINE = 8
const RESENT = 16

const LENGTH_BYTES = 4
/** The length, the number, the tag and the partition. */
const HEADER_BYTES = 15
const ID_BYTES = 16
const COUNT_BYTES = 4

/** A bundle has at most as many keys as one write, since each takes far more memory than its bytes. */
const KEYS_MAX = WIRE_LIMITS.operationsPerWriteMax
/** Each key counts as at least this much in a load, which is large enough to exceed `KEYS_MAX` otherwise. */
const LOAD_KEY_BYTES_MIN = Math.ceil(LOAD_BYTES_MAX / KEYS_MAX)

/** The rare fields, which apply to all requests of a bundle. */
export const BundleOptions = wire.object({
  isLoad: wire.flag,
  /** As in a `write`. */
  restore: wire.optional(wire.natural()),
  relay: wire.optional(RelayRequest)
})
type BundleOptions = wire.Infer<typeof BundleOptions>

type PackedRequest = wire.OfKind<ClientRequest, keyof typeof KIND>

// Encoding

export const PACKED_REQUESTS: RequestFormat = Object.freeze({ bytesInBundle, encode })

function bytesInBundle({ message, load }: OutgoingRequest): number {
  // The options of a bundle would apply to the other requests too. All writes of a load have the same `restore`.
  if (message.kind === 'write' && message.restore !== undefined && load === undefined) return Infinity
  if ((message as PackedRequest).relay !== undefined) return Infinity
  const length = packedLength(message)
  if (load === undefined || message.kind !== 'write') return length
  return Math.max(length, LOAD_KEY_BYTES_MIN * message.operations.length)
}

/** Infinity for a request that has only the form with field names. */
function packedLength(message: ClientRequest): number {
  switch (message.kind) {
    case 'read': {
      if ((message.lengthsOnly ?? message.bytesMax ?? message.expects) !== undefined) return Infinity
      let length = HEADER_BYTES + bit(8, message.after) + COUNT_BYTES
      for (const key of message.keys) length += 2 + key.length
      return length
    }
    case 'write':
      return HEADER_BYTES + ID_BYTES + stepsLength(message.operations)
    case 'transaction':
      return HEADER_BYTES + ID_BYTES + 8 + bit(2, message.rank) + stepsLength(message.steps)
    case 'validate':
      return HEADER_BYTES + stepsLength(message.steps)
    case 'reserve':
      return HEADER_BYTES + 8 + 4 + stepsLength(message.steps)
    case 'run': {
      const { deadlineMs, command, tag, input } = message
      const fields = 2 + Buffer.byteLength(command) + 2 + tag.length + 4 + input.length
      return HEADER_BYTES + ID_BYTES + bit(8, deadlineMs) + fields
    }
    default:
      return Infinity
  }
}

function stepsLength(steps: readonly TransactionStep[]): number {
  let length = COUNT_BYTES
  for (const step of steps) length += packedStepLength(step)
  return length
}

function encode(requests: readonly OutgoingRequest[], bytesInAll: number): unknown {
  const { message, load } = requests[0]!
  const length = bytesInAll === Infinity ? packedLength(message) : bytesInAll
  if (length === Infinity) return encodeRequest(message)
  const bytes = Buffer.allocUnsafe(length)
  const writer = new RequestWriter(bytes)
  for (const request of requests) writer.request(request.message as PackedRequest)
  const packed = writer.position === length ? bytes : bytes.subarray(0, writer.position)
  const bundle: unknown[] = [BUNDLE, message.cluster, writer.client, packed]
  const { relay } = message as PackedRequest
  const restore = message.kind === 'write' ? message.restore : undefined
  const isLoad = load !== undefined && requests.length > 1
  if (!isLoad && (relay ?? restore) === undefined) return bundle
  const options: BundleOptions = {
    ...(isLoad && { isLoad }),
    ...(restore !== undefined && { restore }),
    ...(relay !== undefined && { relay })
  }
  return [...bundle, optionsCodec.encode(options)]
}

class RequestWriter extends StepWriter {
  client = ''

  request(message: PackedRequest): void {
    const start = this.position
    this.position += HEADER_BYTES
    const tag = this.#body(message)
    const end = this.position
    this.position = start
    this.integer(LENGTH_BYTES, end - start - LENGTH_BYTES)
    this.integer(8, message.request)
    this.integer(1, tag)
    this.integer(2, message.partition)
    this.position = end
  }

  /** Returns the tag. */
  #body(message: PackedRequest): number {
    switch (message.kind) {
      case 'read': {
        const { keys, after, keysOnly } = message
        if (after !== undefined) this.integer(8, after)
        this.integer(COUNT_BYTES, keys.length)
        for (const key of keys) this.bytes(2, key)
        return KIND.read | bit(AFTER, after) | bit(KEYS_ONLY, keysOnly)
      }
      case 'write':
        this.#id(message.id)
        this.#steps(message.operations)
        return KIND.write
      case 'transaction':
        this.#id(message.id)
        this.integer(8, message.startedAt)
        if (message.rank !== undefined) this.integer(2, message.rank)
        this.#steps(message.steps)
        return KIND.transaction | bit(RANK, message.rank)
      case 'validate':
        this.#steps(message.steps)
        return KIND.validate
      case 'reserve':
        this.integer(8, message.age)
        this.integer(4, message.holdMs)
        this.#steps(message.steps)
        return KIND.reserve | bit(READ_LOCK, message.isReadLock)
      case 'run':
        this.#id(message.id)
        if (message.deadlineMs !== undefined) this.integer(8, message.deadlineMs)
        this.bytes(2, Buffer.from(message.command))
        this.bytes(2, message.tag)
        this.bytes(4, message.input)
        return KIND.run | bit(DEADLINE, message.deadlineMs) | bit(RESENT, message.resent)
    }
  }

  #id({ client, number, base }: OperationId): void {
    this.client = client
    this.integer(8, number)
    this.integer(8, base + 1)
  }

  #steps(steps: readonly TransactionStep[]): void {
    this.integer(COUNT_BYTES, steps.length)
    for (const step of steps) this.step(step)
  }
}

// Decoding

function fail(problem: string): never {
  throw invalidMessage(`a bundled request is malformed: ${problem}`)
}

const optionsCodec = wire.codec(BundleOptions, invalidMessage)
const clientText = wire.text(WIRE_LIMITS.textMax)
const requestBytes = wire.bytes()

/** What the requests of a bundle share. */
interface Envelope {
  readonly cluster: number
  readonly client: string
  readonly bytes: Uint8Array
  readonly options: BundleOptions | undefined
  /** How many more keys its requests may have. */
  keysLeft: number
}

const decodeEnvelope = wire.decoder(
  (list: readonly unknown[]): Envelope => ({
    cluster: FIELDS.knownCluster.decode(list[1], 'cluster'),
    client: clientText.decode(list[2], 'client'),
    bytes: requestBytes.decode(list[3], 'requests'),
    options: list.length > 4 ? BundleOptions.decode(list[4], 'options') : undefined,
    keysLeft: KEYS_MAX
  }),
  invalidMessage
)

/** The message does not have to be valid. */
export const isBundle = (message: unknown): message is readonly unknown[] =>
  Array.isArray(message) && message[0] === BUNDLE

/**
 * Validates and decodes a bundle. Keys and values may be views of its bytes.
 * @throws {StoreError} STORE_INVALID_MESSAGE unless it consists of requests that each have a number
 */
export function unpackBundle(message: readonly unknown[]): Bundle {
  const envelope = decodeEnvelope(message)
  const { bytes } = envelope
  const reader = new RequestReader(bytes, envelope)
  const requests: (ClientRequest | InvalidRequest)[] = []
  while (reader.position < bytes.length) {
    if (requests.length === BUNDLE_REQUESTS_MAX) fail(`its bundle has more than ${BUNDLE_REQUESTS_MAX} requests`)
    const length = reader.integer(LENGTH_BYTES)
    const start = reader.position
    const end = start + length
    if (length < HEADER_BYTES - LENGTH_BYTES || end > bytes.length) fail('it is truncated')
    if (needsCopy(length, bytes.length))
      requests.push(new RequestReader(Buffer.from(bytes.subarray(start, end)), envelope).request(length))
    else requests.push(reader.request(end))
    reader.position = end
  }
  if (requests.length === 0) fail('its bundle is empty')
  return { requests, isLoad: envelope.options?.isLoad === true }
}

/** Accepts what the schema `ClientRequest` accepts. It uses that schema only for the rarer kinds, since it is slow. */
class RequestReader extends StepReader {
  readonly #envelope: Envelope

  constructor(bytes: Uint8Array, envelope: Envelope) {
    super(bytes, fail)
    this.#envelope = envelope
  }

  /** @throws {StoreError} STORE_INVALID_MESSAGE if the request has no valid number */
  request(end: number): ClientRequest | InvalidRequest {
    const number = this.#natural()
    try {
      const request = this.#body(number, end)
      if (this.position !== end) fail('its fields do not fill its length')
      const { options } = this.#envelope
      return options === undefined ? request : withOptions(request, options)
    } catch (error) {
      return invalidRequest(number, error)
    }
  }

  #body(request: number, end: number): PackedRequest {
    const { cluster } = this.#envelope
    const tag = this.integer(1)
    const partition = this.integer(2)
    switch (tag & KIND_BITS) {
      case KIND.read: {
        const after = tag & AFTER ? this.#natural() : undefined
        const keys = this.#keys()
        if (tag === KIND.read) return { kind: 'read', request, cluster, partition, keys }
        const flags = tag & KEYS_ONLY ? ({ keysOnly: true } as const) : undefined
        return { kind: 'read', request, cluster, partition, keys, ...(after !== undefined && { after }), ...flags }
      }
      case KIND.write: {
        const id = this.#id()
        const operations = this.#operations()
        if (operations.length === 0 && id.base >= 0 && this.#envelope.options?.restore === undefined)
          fail('a write has no operations')
        return { kind: 'write', request, cluster, partition, id, operations }
      }
      case KIND.transaction: {
        const id = this.#id()
        const startedAt = this.integer(8)
        const rank = tag & RANK ? this.integer(2) : undefined
        if (startedAt > STARTED_AT_MAX || (rank ?? 0) > RANK_MAX) fail('the age of a transaction is out of range')
        const steps = this.#transactionSteps(end)
        if (steps.length === 0 && id.base >= 0) fail('a transaction has no steps')
        const transaction: OpenTransaction = { kind: 'transaction', request, cluster, partition, id, startedAt, steps }
        if (rank !== undefined) transaction.rank = rank
        return transaction
      }
      case KIND.validate: {
        const steps = this.#transactionSteps(end)
        if (steps.some(isWrite)) fail('a validation cannot write')
        return { kind: 'validate', request, cluster, partition, steps }
      }
      case KIND.reserve: {
        const age = this.integer(8)
        const holdMs = this.integer(4)
        const steps = this.#transactionSteps(end)
        const flags = tag & READ_LOCK ? { isReadLock: true } : undefined
        return bySchema({ kind: 'reserve', request, cluster, partition, age, holdMs, steps, ...flags })
      }
      case KIND.run: {
        const run: Record<string, unknown> = { kind: 'run', request, cluster, partition, id: this.#id() }
        if (tag & DEADLINE) run['deadlineMs'] = this.integer(8)
        run['command'] = this.text()
        run['tag'] = asBuffer(this.bytes(2))
        // The bytes within an input are decoded as the class that the input has.
        run['input'] = asBuffer(this.bytes(4))
        if (tag & RESENT) run['resent'] = true
        return bySchema(run)
      }
      default:
        return fail('its kind is unknown')
    }
  }

  #natural(): number {
    const number = this.integer(8)
    return number <= Number.MAX_SAFE_INTEGER ? number : fail('a number is too large')
  }

  #id(): OperationId {
    const { client } = this.#envelope
    if (client === '') fail('the client ID of an operation is empty')
    return { client, number: this.#natural(), base: this.#natural() - 1 }
  }

  /** Reads the number of keys that follow. */
  #count(maximum: number): number {
    const count = this.integer(COUNT_BYTES)
    if (count > maximum || count > this.#envelope.keysLeft) fail('it has too many keys')
    this.#envelope.keysLeft -= count
    return count
  }

  #keys(): Uint8Array[] {
    const keys = new Array<Uint8Array>(this.#count(WIRE_LIMITS.keysPerReadMax))
    for (let index = 0; index < keys.length; index++) {
      const key = (keys[index] = this.bytes(2))
      if (key.length > WIRE_LIMITS.keyBytesMax) fail('a key is too long')
    }
    return keys
  }

  #steps(maximum: number): TransactionStep[] {
    const steps = new Array<TransactionStep>(this.#count(maximum))
    this.invalidSteps = 0
    for (let index = 0; index < steps.length; index++) steps[index] = this.step()
    return this.invalidSteps === 0 ? steps : fail('a step has a field that is missing, out of range or not of its kind')
  }

  #operations(): Operation[] {
    const steps = this.#steps(WIRE_LIMITS.operationsPerWriteMax)
    for (const step of steps)
      if (!isOperation(step) || step.session !== undefined)
        fail('only a transaction can have checks, increments and sessions')
    return steps as Operation[]
  }

  #transactionSteps(end: number): TransactionStep[] {
    const mayBeTooLarge = end - this.position > WIRE_LIMITS.transactionBytesMax
    const steps = this.#steps(WIRE_LIMITS.transactionStepsMax)
    if (mayBeTooLarge && stepsBytes(steps) > WIRE_LIMITS.transactionBytesMax) fail('a transaction is too large')
    return steps
  }
}

const bySchema = (fields: object): PackedRequest => decodeRequest(fields) as PackedRequest

function withOptions(request: PackedRequest, { restore, relay }: BundleOptions): PackedRequest {
  if (restore !== undefined && request.kind === 'write') request = { ...request, restore }
  return relay === undefined ? request : { ...request, relay }
}
