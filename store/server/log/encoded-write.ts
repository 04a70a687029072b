/**
 * Encodes ordinary writes: entries that put or delete keys, and neither sweep nor record a failed condition. They
 * have the same bytes on the wire, on disk and in memory:
 *
 *     1 <client length:2> <client> <number:8> <base:8> <change count:4>
 *       { <kind:1> <key length:2> <key> [<value length:4> <value>] }
 *
 * The leading 1 is `ORDINARY`. Client, number and base are the `OperationId`. Kind 1 is a put. Kind 2 is a deletion and
 * has no value. Sizes are in bytes, and integers are big-endian.
 *
 * The write of a command is ordinary too. Its first byte has the flag `HAS_OUTCOME`, and its changes are followed
 * by `<outcome length:4> <outcome>`.
 *
 * A write may have times. `TIMED` in its first byte says that `<partition time:8>` follows the base, and
 * in the kind of a put that `<expires:8>` follows the value.
 *
 * Nearly all entries are ordinary writes, and the log keeps only their bytes (entry-list.ts). `EncodedWrite` is a
 * short-lived view of them, whose getters decode on every access. Spread syntax and MessagePack do not see getters, so
 * call `decoded` first.
 *
 * Pure.
 */
import { checks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { type OperationId, WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { read16, read32, read64, write16, write32, write64 } from './big-endian.ts'
import type { Block, BytePool } from './byte-pool.ts'
import { encodedClientHash } from './fingerprint.ts'

export type OrdinaryChange =
  | { readonly kind: 'put'; readonly key: Uint8Array; readonly value: Uint8Array; readonly expires?: number }
  | { readonly kind: 'del'; readonly key: Uint8Array }

export interface OrdinaryWrite {
  readonly kind: 'write'
  readonly id: OperationId
  readonly operations: readonly OrdinaryChange[]
  readonly outcome?: Uint8Array | undefined
  readonly time?: number | undefined
}

/** The first byte of an ordinary write. 2 and 4 are the first bytes of their summaries (entry-summary.ts). */
const ORDINARY = 1
const HAS_OUTCOME = 2
/** The flag equals the size of a time, so `kind & TIMED` is the number of bytes that it adds. */
export const TIMED = 8

/** True if a body with this first byte is an ordinary write. */
export const isOrdinaryKind = (kind: number | undefined): boolean => (kind! & ~(HAS_OUTCOME | TIMED)) === ORDINARY

const PUT = 1
const DELETION = 2
const EXPIRING_PUT = PUT | TIMED

/**
 * Header sizes: before the client id, between the client id and the changes, before a key, and before a value or
 * an outcome.
 */
const HEAD_BYTES = 3
const ID_AND_COUNT_BYTES = 20
const CHANGE_BYTES = 3
const VALUE_BYTES = 4

/**
 * The highest log index, epoch, attempt or time. They are stored in 6 bytes, two bits of which are flags
 * (../storage/base/layout.ts).
 */
export const NUMBER_MAX = 2 ** 46 - 1

export const entryChecks = checks(
  (problem, cause) => new StoreError('STORE_INVALID_MESSAGE', `not a valid entry: ${problem}`, { cause })
)
const { fail, natural } = entryChecks

/** Returns `offset`, or throws if it is past `end`. */
const within = (offset: number, end: number): number => (offset <= end ? offset : fail('cut off'))

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export function checkTime(bytes: Uint8Array, at: number): void {
  if (read64(bytes, at) > NUMBER_MAX) fail('a time')
}

/**
 * Validates the ordinary write in `bytes[start..end)`. All other functions assume a valid write.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function checkWrite(bytes: Buffer, start: number, end: number): void {
  const clientStart = within(start + HEAD_BYTES, end)
  if (!isOrdinaryKind(bytes[start])) fail('its kind')
  const clientEnd = clientStart + read16(bytes, start + 1)
  let position = within(clientEnd + ID_AND_COUNT_BYTES + (bytes[start]! & TIMED), end)
  const { textMax } = WIRE_LIMITS
  if (clientEnd - clientStart > textMax && bytes.toString('utf8', clientStart, clientEnd).length > textMax)
    fail('a client id')
  natural(read64(bytes, clientEnd), 'an operation number')
  natural(read64(bytes, clientEnd + 8), 'a base')
  if ((bytes[start]! & TIMED) !== 0) checkTime(bytes, clientEnd + 16)
  const count = read32(bytes, position - 4)
  if (count < 1 || count > WIRE_LIMITS.operationsPerWriteMax) fail('the number of its changes')
  for (let left = count; left > 0; left--) {
    const keyStart = within(position + CHANGE_BYTES, end)
    const kind = bytes[position]!
    const keyBytes = read16(bytes, position + 1)
    if (keyBytes > WIRE_LIMITS.keyBytesMax) fail('a key')
    position = within(keyStart + keyBytes, end)
    if (kind === DELETION) continue
    if ((kind & ~TIMED) !== PUT) fail('the kind of a change')
    const valueStart = within(position + VALUE_BYTES, end)
    const valueBytes = read32(bytes, position)
    if (valueBytes > WIRE_LIMITS.valueBytesMax) fail('a value')
    position = within(valueStart + valueBytes + (kind & TIMED), end)
    if (kind === EXPIRING_PUT) checkTime(bytes, position - TIMED)
  }
  if ((bytes[start]! & HAS_OUTCOME) !== 0) {
    const lengthEnd = within(position + VALUE_BYTES, end)
    const outcomeBytes = read32(bytes, position)
    if (outcomeBytes > WIRE_LIMITS.commandOutcomeBytesMax) fail('an outcome')
    position = within(lengthEnd + outcomeBytes, end)
  }
  if (position !== end) fail('trailing bytes')
}

/** The offset of a write's first change. */
const changesStart = (bytes: Uint8Array, start: number): number =>
  start + HEAD_BYTES + read16(bytes, start + 1) + ID_AND_COUNT_BYTES + (bytes[start]! & TIMED)

/** The number of a write's changes. */
export const changeCount = (bytes: Uint8Array, start: number): number => read32(bytes, changesStart(bytes, start) - 4)

/** The total size of a write's keys, values and outcome. */
export function payloadBytes(bytes: Uint8Array, start: number): number {
  let position = changesStart(bytes, start)
  let payload = 0
  for (let left = read32(bytes, position - 4); left > 0; left--) {
    const keyBytes = read16(bytes, position + 1)
    const kind = bytes[position]!
    const isPut = kind !== DELETION
    position += CHANGE_BYTES + keyBytes
    const valueBytes = isPut ? read32(bytes, position) : 0
    if (isPut) position += VALUE_BYTES + valueBytes + (kind & TIMED)
    payload += keyBytes + valueBytes
  }
  return (bytes[start]! & HAS_OUTCOME) !== 0 ? payload + read32(bytes, position) : payload
}

/** The number in a write's operation id. */
export const writeNumber = (bytes: Uint8Array, start: number): number =>
  read64(bytes, start + HEAD_BYTES + read16(bytes, start + 1))

/** The partition time in a write or in its summary, if it has one. */
export const writeTime = (bytes: Uint8Array, start: number): number | undefined =>
  (bytes[start]! & TIMED) === 0 ? undefined : read64(bytes, start + HEAD_BYTES + read16(bytes, start + 1) + 16)

/** The offset of a write's outcome, which extends to the end of the write. Undefined if it has none. */
export const outcomeStart = (bytes: Uint8Array, start: number): number | undefined =>
  (bytes[start]! & HAS_OUTCOME) !== 0 ? forEachChange(bytes, start, () => {}) + VALUE_BYTES : undefined

/** The hash of a write's client id. */
export const writeClientHash = (bytes: Uint8Array, start: number): number =>
  encodedClientHash(bytes, start + HEAD_BYTES, start + HEAD_BYTES + read16(bytes, start + 1))

export class EncodedWrite implements OrdinaryWrite {
  readonly kind = 'write'
  readonly #block: Block
  readonly #start: number
  readonly #end: number

  /** Wraps the valid write in `block[start..end)`. The bytes must not change afterwards. */
  constructor(block: Block, start: number, end: number) {
    this.#block = block
    this.#start = start
    this.#end = end
  }

  /**
   * Validates and wraps a write from another node or from the disk.
   * @throws {StoreError} STORE_INVALID_MESSAGE
   */
  static checked(block: Block, start: number, end: number): EncodedWrite {
    checkWrite(block.bytes, start, end)
    return new EncodedWrite(block, start, end)
  }

  /** Encodes a write into memory from `pool`. */
  static of(write: OrdinaryWrite, pool: BytePool): EncodedWrite {
    const { block, start } = pool.take(encodedLength(write))
    return EncodedWrite.checked(block, start, encodeInto(block.bytes, start, write))
  }

  get block(): Block {
    return this.#block
  }
  /** The offset in `block`. */
  get start(): number {
    return this.#start
  }

  /** Encoded size in bytes. */
  get length(): number {
    return this.#end - this.#start
  }

  get bytes(): Uint8Array {
    return this.#block.view(this.#start, this.#end)
  }

  get id(): OperationId {
    const { bytes } = this.#block
    const clientStart = this.#start + HEAD_BYTES
    const clientEnd = clientStart + read16(bytes, this.#start + 1)
    return {
      client: bytes.toString('utf8', clientStart, clientEnd),
      number: read64(bytes, clientEnd),
      base: read64(bytes, clientEnd + 8)
    }
  }

  /** The keys and values are views of the encoded bytes. */
  get operations(): readonly OrdinaryChange[] {
    const block = this.#block
    const { bytes } = block
    const operations = new Array<OrdinaryChange>(changeCount(bytes, this.#start))
    let position = changesStart(bytes, this.#start)
    for (let index = 0; index < operations.length; index++) {
      const keyEnd = position + CHANGE_BYTES + read16(bytes, position + 1)
      const key = block.view(position + CHANGE_BYTES, keyEnd)
      const kind = bytes[position]!
      if (kind === DELETION) {
        operations[index] = { kind: 'del', key }
        position = keyEnd
        continue
      }
      const valueEnd = keyEnd + VALUE_BYTES + read32(bytes, keyEnd)
      const value = block.view(keyEnd + VALUE_BYTES, valueEnd)
      operations[index] =
        kind === PUT ? { kind: 'put', key, value } : { kind: 'put', key, value, expires: read64(bytes, valueEnd) }
      position = valueEnd + (kind & TIMED)
    }
    return operations
  }

  get time(): number | undefined {
    return writeTime(this.#block.bytes, this.#start)
  }

  /** A view of the encoded bytes. */
  get outcome(): Uint8Array | undefined {
    const start = outcomeStart(this.#block.bytes, this.#start)
    return start === undefined ? undefined : this.#block.view(start, this.#end)
  }

  /** Returns the write as a plain object. */
  decoded(): OrdinaryWrite {
    const { kind, id, operations, outcome, time } = this
    if (time === undefined) return outcome === undefined ? { kind, id, operations } : { kind, id, operations, outcome }
    return outcome === undefined ? { kind, id, operations, time } : { kind, id, operations, outcome, time }
  }
}

/** Walks over the changes of a valid encoded write. One cursor can serve many writes, so that they need no objects. */
export class ChangeCursor {
  keyStart = 0
  keyEnd = 0
  /** The value of a deletion is empty, and starts where the key ends. */
  valueStart = 0
  valueEnd = 0
  expires: number | undefined
  /** The offset after the current change. */
  end = 0
  #left = 0

  /** Moves to just before the first change of the write at `bytes[start]`. */
  open(bytes: Uint8Array, start: number): this {
    this.end = changesStart(bytes, start)
    this.#left = read32(bytes, this.end - 4)
    return this
  }

  /** @param bytes as for `open` */
  next(bytes: Uint8Array): boolean {
    if (this.#left === 0) return false
    this.#left--
    const at = this.end
    const kind = bytes[at]!
    this.keyStart = at + CHANGE_BYTES
    const keyEnd = (this.keyEnd = this.keyStart + read16(bytes, at + 1))
    this.valueStart = kind === DELETION ? keyEnd : keyEnd + VALUE_BYTES
    this.valueEnd = kind === DELETION ? keyEnd : this.valueStart + read32(bytes, keyEnd)
    this.expires = kind === EXPIRING_PUT ? read64(bytes, this.valueEnd) : undefined
    this.end = this.valueEnd + (kind & TIMED)
    return true
  }
}

/**
 * Calls `visit` with the fields of a `ChangeCursor` at each change.
 * @returns the offset after the last change
 */
export function forEachChange(
  bytes: Uint8Array,
  start: number,
  visit: (keyStart: number, keyEnd: number, valueStart: number, valueEnd: number, expires: number | undefined) => void
): number {
  const change = new ChangeCursor().open(bytes, start)
  while (change.next(bytes)) visit(change.keyStart, change.keyEnd, change.valueStart, change.valueEnd, change.expires)
  return change.end
}

export function encodedLength({ id, operations, outcome, time }: OrdinaryWrite): number {
  let length = HEAD_BYTES + Buffer.byteLength(id.client) + ID_AND_COUNT_BYTES
  if (time !== undefined) length += TIMED
  for (const change of operations) {
    length += CHANGE_BYTES + change.key.length
    if (change.kind === 'del') continue
    length += VALUE_BYTES + change.value.length
    if (change.expires !== undefined) length += TIMED
  }
  return outcome === undefined ? length : length + VALUE_BYTES + outcome.length
}

/** Encodes a write at `start`, and returns the offset after it. `encodedLength` tells how much room it needs. */
export function encodeInto(
  bytes: Buffer,
  start: number,
  { id: { client, number, base }, operations, outcome, time }: OrdinaryWrite
): number {
  bytes[start] = outcome === undefined ? ORDINARY : ORDINARY | HAS_OUTCOME
  const clientBytes = bytes.write(client, start + HEAD_BYTES)
  let position = write16(bytes, start + 1, clientBytes) + clientBytes
  position = write64(bytes, position, number)
  position = write64(bytes, position, base)
  if (time !== undefined) {
    bytes[start] |= TIMED
    position = write64(bytes, position, time)
  }
  position = write32(bytes, position, operations.length)
  for (const change of operations) {
    const kindAt = position
    bytes[kindAt] = change.kind === 'put' ? PUT : DELETION
    position = write16(bytes, kindAt + 1, change.key.length)
    bytes.set(change.key, position)
    position += change.key.length
    if (change.kind === 'del') continue
    position = write32(bytes, position, change.value.length)
    bytes.set(change.value, position)
    position += change.value.length
    if (change.expires === undefined) continue
    bytes[kindAt] = EXPIRING_PUT
    position = write64(bytes, position, change.expires)
  }
  if (outcome === undefined) return position
  position = write32(bytes, position, outcome.length)
  bytes.set(outcome, position)
  return position + outcome.length
}
