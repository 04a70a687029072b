/**
 * The binary form of steps, in a client's bundle (packed-requests.ts) and in a prepare
 * (../server/node/calls/call-block.ts).
 *
 *     steps   <count:2> { step }
 *     step    <tag:1> <key> [<ifVersion:8>] [<since:8>] [<ttlMs:8>] [<session:8>] [<value length:4> <value>] [<to>]
 *             <tag:1> <key> <absolute value of by:8> for an increment
 *
 * The low bits of a tag are the kind, and its other bits are flags or mark the optional fields. Keys start with their
 * length in two bytes. Integers are big-endian.
 *
 * Pure.
 */
import { type TransactionStep, WIRE_LIMITS } from './client-messages.ts'
import { SESSION_MAX } from './records/ephemeral-records.ts'

const KINDS = ['put', 'del', 'check', 'checkRange'] as const
const PUT = 0
const DEL = 1
const CHECK = 2
const CHECK_RANGE = 3
const KIND_BITS = 3
const SESSION = 4
const IF_VERSION = 8
const SINCE = 16
const TTL = 32
const KEEP_TTL = 64
const TO = 128
/** The tags of increments. Level 6 has no kind left for them, and refuses these flags on a deletion. */
const INCREMENT = DEL | KEEP_TTL
const DECREMENT = INCREMENT | TO

/** By kind, the flags that a step may have, and those that it must have. */
const ALLOWED_FLAGS = [SESSION | IF_VERSION | TTL | KEEP_TTL, SESSION | IF_VERSION, IF_VERSION | SINCE, SINCE | TO]
const REQUIRED_FLAGS = [0, 0, IF_VERSION, SINCE]

const HIGH = 2 ** 32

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
  by?: number
}

/** Returns `flag` if an optional field is present, and 0 otherwise. */
export const bit = (flag: number, field: unknown): number => (field == null ? 0 : flag)

/** The bytes that `StepWriter.step` writes. */
export function packedStepLength(step: Readonly<StepFields>): number {
  const { kind, key, ifVersion, since, ttlMs, session, value, to } = step
  let length = kind === 'increment' ? 11 + key.length : 3 + key.length
  if (ifVersion !== undefined) length += 8
  if (since !== undefined) length += 8
  if (ttlMs !== undefined) length += 8
  if (session !== undefined) length += 8
  if (value !== undefined) length += 4 + value.length
  if (to != null) length += 2 + to.length
  return length
}

export function packedStepsLength(steps: readonly TransactionStep[]): number {
  let length = 2
  for (const step of steps) length += packedStepLength(step)
  return length
}

/** Writes `packedStepsLength` bytes at `start`. */
export function packSteps(bytes: Uint8Array, start: number, steps: readonly TransactionStep[]): void {
  const writer = new StepWriter(bytes, start)
  writer.integer(2, steps.length)
  for (const step of steps) writer.step(step)
}

/** Writes steps, and the fields around them, into bytes that have room for them. */
export class StepWriter {
  position: number
  readonly #bytes: Uint8Array
  readonly #view: DataView

  constructor(bytes: Uint8Array, start = 0) {
    this.position = start
    this.#bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  }

  step(step: Readonly<StepFields>): void {
    const { kind, key, ifVersion, since, ttlMs, keepTtl, session, value, to } = step
    if (kind === 'increment') return this.#increment(key, step.by!)
    const tagAt = this.position++
    let tag = kind === 'put' ? PUT : KINDS.indexOf(kind)
    this.bytes(2, key)
    if (ifVersion !== undefined) tag |= this.#optional(IF_VERSION, ifVersion)
    if (since !== undefined) tag |= this.#optional(SINCE, since)
    if (ttlMs !== undefined) tag |= this.#optional(TTL, ttlMs)
    if (session !== undefined) tag |= this.#optional(SESSION, session)
    if (keepTtl !== undefined) tag |= KEEP_TTL
    if (value !== undefined) this.bytes(4, value)
    if (to != null) {
      tag |= TO
      this.bytes(2, to)
    }
    this.#bytes[tagAt] = tag
  }

  #increment(key: Uint8Array, by: number): void {
    this.integer(1, by < 0 ? DECREMENT : INCREMENT)
    this.bytes(2, key)
    this.integer(8, Math.abs(by))
  }

  /** Writes an optional number, and returns its flag. */
  #optional(flag: number, number: number): number {
    this.integer(8, number)
    return flag
  }

  integer(size: 1 | 2 | 4 | 8, number: number): void {
    const view = this.#view
    const at = this.position
    this.position = at + size
    if (size === 8) {
      view.setUint32(at, number / HIGH)
      view.setUint32(at + 4, number)
    } else if (size === 4) view.setUint32(at, number)
    else if (size === 2) view.setUint16(at, number)
    else view.setUint8(at, number)
  }

  bytes(lengthSize: 2 | 4, source: Uint8Array): void {
    this.integer(lengthSize, source.length)
    this.#bytes.set(source, this.position)
    this.position += source.length
  }
}

/** Reads steps, and the fields around them. It fails if they do not lie within the bytes, and returns views of them. */
export class StepReader {
  position = 0
  /** The number of steps so far that the schema `TransactionStep` would not accept as they are. */
  invalidSteps = 0
  readonly #view: DataView
  /** Cached, because reading these from a view is slow. */
  readonly #buffer: ArrayBufferLike
  readonly #offset: number
  readonly #length: number
  readonly #fail: (problem: string) => never
  #texts: Buffer | undefined

  constructor({ buffer, byteOffset, length }: Uint8Array, fail: (problem: string) => never) {
    this.#view = new DataView(buffer, byteOffset, length)
    this.#buffer = buffer
    this.#offset = byteOffset
    this.#length = length
    this.#fail = fail
  }

  /** The caller must validate the steps, or look at `invalidSteps`. */
  steps(): TransactionStep[] {
    const count = this.integer(2)
    if (count > WIRE_LIMITS.transactionStepsMax) this.#fail('it has too many steps')
    const steps: TransactionStep[] = []
    while (steps.length < count) steps.push(this.step())
    return steps
  }

  /** Like `steps`, for one step. */
  step(): TransactionStep {
    const tag = this.integer(1)
    const kind = tag & KIND_BITS
    const key = this.bytes(2)
    const keyBytesMax = kind === CHECK_RANGE ? WIRE_LIMITS.keyBytesMax + 1 : WIRE_LIMITS.keyBytesMax
    if (key.length > keyBytesMax) this.invalidSteps++
    // Literals for the most frequent steps, which V8 would otherwise have to extend.
    if (tag === PUT) return { kind: 'put', key, value: this.#value() }
    if (tag === DEL) return { kind: 'del', key }
    if (tag === (PUT | IF_VERSION)) return { kind: 'put', key, ifVersion: this.#bounded(0), value: this.#value() }
    if (tag === (CHECK | IF_VERSION)) return { kind: 'check', key, ifVersion: this.#bounded(0) }
    if (tag === INCREMENT) return { kind: 'increment', key, by: this.#bounded(0) }
    if (tag === DECREMENT) return { kind: 'increment', key, by: -this.#bounded(1) }

    const required = REQUIRED_FLAGS[kind]!
    if ((tag & ~(KIND_BITS | ALLOWED_FLAGS[kind]!)) !== 0 || (tag & required) !== required) this.invalidSteps++
    const step: StepFields = { kind: KINDS[kind]!, key }
    if (tag & IF_VERSION) step.ifVersion = this.#bounded(0)
    if (tag & SINCE) step.since = this.#bounded(0)
    if (tag & TTL) step.ttlMs = this.#bounded(1, WIRE_LIMITS.ttlMsMax)
    if (tag & SESSION) step.session = this.#bounded(1, SESSION_MAX)
    if (tag & KEEP_TTL) step.keepTtl = true
    if (kind === PUT) step.value = this.#value()
    if (kind === CHECK_RANGE) step.to = tag & TO ? this.bytes(2) : null
    if (step.to != null && step.to.length > keyBytesMax) this.invalidSteps++
    return step as TransactionStep
  }

  #bounded(minimum: number, maximum = Number.MAX_SAFE_INTEGER): number {
    const number = this.integer(8)
    if (number < minimum || number > maximum) this.invalidSteps++
    return number
  }

  #value(): Uint8Array {
    const value = this.bytes(4)
    if (value.length > WIRE_LIMITS.valueBytesMax) this.invalidSteps++
    return value
  }

  /** Eight bytes may yield more than `Number.MAX_SAFE_INTEGER`. */
  integer(size: 1 | 2 | 4 | 8): number {
    const view = this.#view
    const at = this.#skip(size)
    if (size === 8) {
      const high = view.getUint32(at)
      // Without the multiplication, V8 stores a small result in an object without allocating.
      return high === 0 ? view.getUint32(at + 4) : high * HIGH + view.getUint32(at + 4)
    }
    if (size === 4) return view.getUint32(at)
    return size === 2 ? view.getUint16(at) : view.getUint8(at)
  }

  bytes(lengthSize: 2 | 4): Uint8Array {
    const length = this.integer(lengthSize)
    return new Uint8Array(this.#buffer, this.#offset + this.#skip(length), length)
  }

  /** Moves past some bytes, and returns their offset. */
  #skip(length: number): number {
    const at = this.position
    if ((this.position = at + length) > this.#length) this.#fail('it is truncated')
    return at
  }

  text(): string {
    const start = this.#skip(this.integer(2))
    return (this.#texts ??= Buffer.from(this.#buffer, this.#offset, this.#length)).toString(
      'utf8',
      start,
      this.position
    )
  }
}
