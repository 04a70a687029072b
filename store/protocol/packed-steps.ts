/**
 * The binary form of a transaction's steps, in a client's request (client-codec.ts) and in a prepare
 * (../server/node/calls/call-block.ts).
 *
 *     steps   <count:2> { step }
 *     step    <tag:1> <key> [<ifVersion:8>] [<since:8>] [<ttlMs:8>] [<session:8>] [<value length:4> <value>] [<to>]
 *
 * The low bits of a tag are the kind, and its other bits are flags or mark the optional fields. Keys start with their
 * length in two bytes. Integers are big-endian.
 *
 * Pure.
 */
import { type TransactionStep, WIRE_LIMITS } from './client-messages.ts'

const KINDS = ['put', 'del', 'check', 'checkRange'] as const
const KIND_BITS = 3
const SESSION = 4
const IF_VERSION = 8
const SINCE = 16
const TTL = 32
const KEEP_TTL = 64
const TO = 128

/** The fields of all kinds of steps. */
interface StepFields {
  kind: TransactionStep['kind']
  key: Uint8Array
  ifVersion?: number
  since?: number
  ttlMs?: number
  keepTtl?: true
  session?: number
  value?: Uint8Array
  to?: Uint8Array | null
}

/** Returns `flag` if an optional field is present, and 0 otherwise. */
export const bit = (flag: number, field: unknown): number => (field == null ? 0 : flag)

export function packedStepsLength(steps: readonly TransactionStep[]): number {
  let length = 2
  for (const { key, ifVersion, since, ttlMs, session, value, to } of steps as readonly StepFields[]) {
    length += 3 + key.length + bit(8, ifVersion) + bit(8, since) + bit(8, ttlMs) + bit(8, session)
    if (value !== undefined) length += 4 + value.length
    if (to != null) length += 2 + to.length
  }
  return length
}

/** Writes `packedStepsLength` bytes at `start`. */
export function packSteps(bytes: Buffer, start: number, steps: readonly TransactionStep[]): void {
  let at = bytes.writeUInt16BE(steps.length, start)
  for (const { kind, key, ifVersion, since, ttlMs, keepTtl, session, value, to } of steps as readonly StepFields[]) {
    const flags =
      bit(IF_VERSION, ifVersion) | bit(SINCE, since) | bit(TTL, ttlMs) | bit(KEEP_TTL, keepTtl) | bit(TO, to)
    bytes[at] = KINDS.indexOf(kind) | bit(SESSION, session) | flags
    at = writeBytes(bytes, bytes.writeUInt16BE(key.length, at + 1), key)
    if (ifVersion !== undefined) at = writeNumber(bytes, at, ifVersion)
    if (since !== undefined) at = writeNumber(bytes, at, since)
    if (ttlMs !== undefined) at = writeNumber(bytes, at, ttlMs)
    if (session !== undefined) at = writeNumber(bytes, at, session)
    if (value !== undefined) at = writeBytes(bytes, bytes.writeUInt32BE(value.length, at), value)
    if (to != null) at = writeBytes(bytes, bytes.writeUInt16BE(to.length, at), to)
  }
}

const writeNumber = (bytes: Buffer, at: number, number: number): number =>
  bytes.writeUInt32BE(number >>> 0, bytes.writeUInt32BE(Math.floor(number / 2 ** 32), at))

function writeBytes(bytes: Buffer, at: number, source: Uint8Array): number {
  bytes.set(source, at)
  return at + source.length
}

/** Reads steps, and the fields around them. It checks only that they lie within the bytes, and returns views of them. */
export class StepReader {
  position = 0
  readonly #bytes: Buffer
  /** Cached, because reading `bytes.buffer` and `bytes.byteOffset` is slow. */
  readonly #buffer: ArrayBufferLike
  readonly #offset: number
  readonly #fail: (problem: string) => never

  constructor({ buffer, byteOffset, length }: Uint8Array, fail: (problem: string) => never) {
    this.#bytes = Buffer.from(buffer, byteOffset, length)
    this.#buffer = buffer
    this.#offset = byteOffset
    this.#fail = fail
  }

  /** The caller must validate the steps. */
  steps(): unknown[] {
    const count = this.integer(2)
    if (count > WIRE_LIMITS.transactionStepsMax) this.#fail('it has too many steps')
    const steps: StepFields[] = []
    while (steps.length < count) steps.push(this.#step())
    return steps
  }

  #step(): StepFields {
    const tag = this.integer(1)
    const kind = KINDS[tag & KIND_BITS]!
    const step: StepFields = { kind, key: this.bytes(2) }
    if (tag & IF_VERSION) step.ifVersion = this.integer(8)
    if (tag & SINCE) step.since = this.integer(8)
    if (tag & TTL) step.ttlMs = this.integer(8)
    if (tag & SESSION) step.session = this.integer(8)
    if (tag & KEEP_TTL) step.keepTtl = true
    if (kind === 'put') step.value = this.bytes(4)
    if (kind === 'checkRange') step.to = tag & TO ? this.bytes(2) : null
    return step
  }

  /** Advances by `count` bytes, and returns their offset. */
  #take(count: number): number {
    if (this.position + count > this.#bytes.length) this.#fail('it is truncated')
    return (this.position += count) - count
  }

  integer(size: 1 | 2 | 4 | 8): number {
    let number = 0
    for (let at = this.#take(size); at < this.position; at++) number = number * 256 + this.#bytes[at]!
    return number
  }

  bytes(lengthSize: 2 | 4): Uint8Array {
    const length = this.integer(lengthSize)
    return new Uint8Array(this.#buffer, this.#offset + this.#take(length), length)
  }

  text(): string {
    return this.#bytes.toString('utf8', this.#take(this.integer(2)), this.position)
  }
}
