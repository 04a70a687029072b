/**
 * Encodes and decodes messages as MessagePack, restricted to the values that the `Transport` interface allows.
 *
 * Received bytes are validated before they are decoded. Validation rejects extension types (which could create cycles,
 * regular expressions or generated code), truncated data, deep nesting, and too many values: an empty object takes one
 * byte on the wire but a hundred in memory. Validation also estimates that memory, so that the messages of clients
 * and strangers can have a lower limit. `frame-codec.ts` packs messages into frames.
 *
 * Pure. An encoded message shares its buffer with others, so copy it to keep it for long.
 */
import { Packr } from 'msgpackr/pack'
import type { TransportErrorCode } from '../../base/errors.ts'
import { objectWith } from '../../base/sparse.ts'

/** Maximum nesting depth of arrays and objects. */
const DEPTH_MAX = 64
/**
 * Maximum number of values in one message, and in all small messages of a frame. Each takes at most about 200 bytes
 * once decoded, besides its characters or bytes.
 */
export const VALUES_MAX = 1_000_000

/** The approximate heap memory of decoded values in V8, in bytes. */
const HEAP = Object.freeze({
  value: 16,
  container: 64,
  byteArray: 200,
  /** For each byte of a string. One wide character doubles the size of all others. */
  character: 2,
  /** A property name such as `1000` gives each copy of its object an array with room for 1,500 elements. */
  index: 16 * 1024
})

/** The first bytes of byte arrays, whose lengths follow in 1, 2 or 4 bytes. */
const [BIN_8, BIN_16, BIN_32] = [0xc4, 0xc5, 0xc6]
const byteArrayHeaderBytes = (token: number): number => 1 + (1 << (token - BIN_8))

/** True if a value with this first byte is a byte array. */
export const isByteArrayToken = (token: number | undefined): boolean => token! >= BIN_8 && token! <= BIN_32

// Records are off because they would let the peer define structures that are compiled into functions. Byte arrays are
// copied, since each would otherwise keep its whole frame in memory.
const OPTIONS = { useRecords: false, int64AsType: 'number', encodeUndefinedAsNil: true, mapsAsObjects: true } as const
const packr = new Packr({ ...OPTIONS, copyBuffers: true })
const viewPackr = new Packr(OPTIONS)
/** For messages with property names that may be indexes. `toObjects` builds their objects compactly. */
const mapPackr = new Packr({ ...OPTIONS, copyBuffers: true, mapsAsObjects: false })

/**
 * Number of values left to read in each open array or object. Shared by all calls, because none of them is re-entered.
 */
const left = new Int32Array(DEPTH_MAX + 1)
/** 1 for each open object, and 0 for each open array. */
const isObject = new Uint8Array(DEPTH_MAX + 1)
/** What `validateValue` has found since `resetValueCount`, and the memory that is left. Shared for the same reason. */
const counted = { values: 0, hasIndex: false, heapBytesLeft: Infinity }

/**
 * Resets the count of values. All calls of `validateValue` until the next reset share a budget of VALUES_MAX values,
 * and of `heapBytesMax`.
 */
export function resetValueCount(heapBytesMax = Infinity): void {
  counted.values = 0
  counted.hasIndex = false
  counted.heapBytesLeft = heapBytesMax
}

/**
 * Validates the value that starts at `start`, and counts the values in it.
 * @returns the offset after it, or -1 if it is invalid or exceeds the budget
 */
export function validateValue(bytes: Uint8Array, start: number): number {
  const end = bytes.length
  let position = start
  let depth = 0
  let heapBytes = HEAP.value
  left[0] = 1
  if (++counted.values > VALUES_MAX) return -1
  for (;;) {
    while (left[depth] === 0) {
      if (depth === 0) return (counted.heapBytesLeft -= heapBytes) < 0 ? -1 : position
      depth--
    }
    left[depth]!--
    if (position >= end) return -1
    if ((isObject[depth]! & left[depth]!) === 1 && mayBeIndex(bytes, position)) {
      heapBytes += HEAP.index
      counted.hasIndex = true
    }
    const token = bytes[position++]!
    const contents = position
    let elements = -1
    if (token < 0x80 || token >= 0xe0) continue
    if (token < 0x90) elements = (token & 0x0f) * 2
    else if (token < 0xa0) elements = token & 0x0f
    else if (token < 0xc0) position += token & 0x1f
    else {
      switch (token) {
        case 0xc0:
        case 0xc2:
        case 0xc3:
          break // null, false, true
        case 0xcc:
        case 0xd0:
          position += 1
          break
        case 0xcd:
        case 0xd1:
          position += 2
          break
        case 0xca:
        case 0xce:
        case 0xd2:
          position += 4
          break
        case 0xcb:
        case 0xcf:
        case 0xd3:
          position += 8
          break
        case 0xc4:
        case 0xd9:
          position += 1 + (position < end ? bytes[position]! : end)
          break
        case 0xc5:
        case 0xda:
          position += 2 + readLength(bytes, position, 2)
          break
        case 0xc6:
        case 0xdb:
          position += 4 + readLength(bytes, position, 4)
          break
        case 0xdc:
          elements = readLength(bytes, position, 2)
          position += 2
          break
        case 0xdd:
          elements = readLength(bytes, position, 4)
          position += 4
          break
        case 0xde:
          elements = readLength(bytes, position, 2) * 2
          position += 2
          break
        case 0xdf:
          elements = readLength(bytes, position, 4) * 2
          position += 4
          break
        default:
          return -1 // the extension types, and the one byte that MessagePack never uses
      }
    }
    if (position > end) return -1
    if (elements >= 0) {
      // Every element takes at least one byte.
      counted.values += elements
      if (elements > end - position || depth === DEPTH_MAX || counted.values > VALUES_MAX) return -1
      left[++depth] = elements
      isObject[depth] = token < 0x90 || token >= 0xde ? 1 : 0
      heapBytes += HEAP.container + elements * HEAP.value
    } else if (token < 0xc0 || token >= 0xd9) heapBytes += (position - contents) * HEAP.character
    else if (isByteArrayToken(token)) heapBytes += HEAP.byteArray
  }
}

/** False if the property name at this position is a string that certainly does not start with a digit. */
function mayBeIndex(bytes: Uint8Array, position: number): boolean {
  const token = bytes[position]!
  const first = token > 0xa0 && token < 0xc0 ? bytes[position + 1] : token === 0xd9 ? bytes[position + 2] : undefined
  if (first === undefined) return true
  if (first < 0x80) return first >= 0x30 && first <= 0x39
  // The other bytes can start an overlong encoding of a digit, or a byte order mark.
  return first < 0xc2 || first === 0xe0 || first >= 0xef
}

/** Whether the bytes are exactly one valid value within `heapBytesMax`. Resets the count of values. */
export function isMessage(bytes: Uint8Array, heapBytesMax = Infinity): boolean {
  resetValueCount(heapBytesMax)
  return validateValue(bytes, 0) === bytes.length
}

/** The number of values in a message, including property names. 0 if it is invalid. Resets the count of values. */
export const valuesIn = (bytes: Uint8Array): number => (isMessage(bytes) ? counted.values : 0)

/** Adds the code TRANSPORT_MESSAGE_INVALID to an error. The error keeps its class, which callers test for. */
const withCode = <Kind extends Error>(error: Kind): Kind =>
  Object.assign(error, { code: 'TRANSPORT_MESSAGE_INVALID' satisfies TransportErrorCode })

/** Reads a big-endian length. If the bytes are truncated, returns a length larger than any frame. */
function readLength(bytes: Uint8Array, position: number, size: 2 | 4): number {
  if (position + size > bytes.length) return Number.MAX_SAFE_INTEGER / 4
  const high = (bytes[position]! << 8) | bytes[position + 1]!
  return size === 2 ? high : high * 0x10000 + ((bytes[position + 2]! << 8) | bytes[position + 3]!)
}

/**
 * Encodes a message as bytes, for use in a custom transport.
 * @throws {TypeError} TRANSPORT_MESSAGE_INVALID if the message contains a value that the receiver would reject
 */
export function encodeMessage(message: unknown): Uint8Array {
  if (message instanceof Uint8Array) return encodeByteArray(message)
  let bytes: Uint8Array | undefined
  let cause: unknown
  try {
    bytes = packr.pack(message)
  } catch (error) {
    cause = error
  }
  if (bytes !== undefined && isMessage(bytes)) return bytes
  const allowed =
    'plain objects, arrays, strings, finite numbers, booleans, null and Uint8Arrays, with at most 64 levels of nesting and a million values'
  throw withCode(new TypeError(`A message may contain only ${allowed}`, cause === undefined ? {} : { cause }))
}

/** Most messages under load are byte arrays. They need only the header that `packr` would give them. */
function encodeByteArray(message: Uint8Array): Uint8Array {
  const { length } = message
  const token = length < 0x100 ? BIN_8 : length < 0x1_0000 ? BIN_16 : BIN_32
  const start = byteArrayHeaderBytes(token)
  const bytes = Buffer.allocUnsafe(start + length)
  bytes[0] = token
  for (let at = 1; at < start; at++) bytes[at] = length >>> (8 * (start - 1 - at))
  bytes.set(message, start)
  return bytes
}

/** @throws {RangeError} if the message does not fit into a frame, so that the receiver would reject it */
export function checkLength(bytes: Uint8Array, frameBytesMax: number): void {
  if (bytes.length < frameBytesMax) return
  throw withCode(
    new RangeError(`A message of ${bytes.length} bytes does not fit into a frame of ${frameBytesMax} bytes`)
  )
}

/** `validateValue` does not check the keys of maps. The decoder rejects a key that is a map or an array. */
const undecodable = (cause: unknown): Error => withCode(new TypeError('The bytes are not a valid message', { cause }))

/**
 * Validates and decodes the bytes that {@link encodeMessage} returned.
 * @throws {TypeError} TRANSPORT_MESSAGE_INVALID if the bytes are not exactly one message
 */
export function decodeMessage(bytes: Uint8Array): unknown {
  if (!(bytes instanceof Uint8Array) || !isMessage(bytes))
    throw withCode(new TypeError('The bytes are not a valid message'))
  try {
    return counted.hasIndex ? toObjects(mapPackr.unpack(bytes)) : packr.unpack(bytes)
  } catch (cause) {
    throw undecodable(cause)
  }
}

/** Far more than any frame of a handshake needs. */
const HANDSHAKE_HEAP_BYTES_MAX = 256 * 1024

/** Decodes a frame of a peer that may be a stranger. @throws {TypeError} */
export function decodeHandshakeFrame(bytes: Uint8Array): unknown {
  if (!isMessage(bytes, HANDSHAKE_HEAP_BYTES_MAX))
    throw new TypeError('a frame of the handshake is invalid or too large')
  return unpackBetween(bytes, 0, bytes.length)
}

/** The memory that is left of the current budget. */
export const heapBytesLeft = (): number => counted.heapBytesLeft

/**
 * Decodes validated bytes that the caller owns exclusively. A byte array that takes up most of the buffer is not
 * copied. Smaller byte arrays are, so that they do not keep the whole buffer alive.
 */
export function unpackOwned(bytes: Uint8Array): unknown {
  if (counted.hasIndex) return unpackBetween(bytes, 0, bytes.length)
  return copySmallArrays(viewPackr.unpack(bytes), bytes.length / 2)
}

/** Like `unpackOwned`, for the validated byte array `bytes[start..end)`. No one may change `bytes` afterwards. */
export function unpackByteArray(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const from = start + byteArrayHeaderBytes(bytes[start]!)
  const fillsBuffer = end - from > bytes.buffer.byteLength / 2
  return fillsBuffer ? bytes.subarray(from, end) : Uint8Array.prototype.slice.call(bytes, from, end)
}

/** Replaces the byte arrays within a value with copies, except for arrays longer than `bytes`. */
function copySmallArrays(value: unknown, bytes: number): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return value.length > bytes ? value : Uint8Array.prototype.slice.call(value)
  if (Array.isArray(value)) {
    const list = value as unknown[]
    for (let index = 0; index < list.length; index++) list[index] = copySmallArrays(list[index], bytes)
    return list
  }
  const fields = value as Record<string, unknown>
  for (const name of Object.keys(fields)) fields[name] = copySmallArrays(fields[name], bytes)
  return fields
}

/** Replaces the Maps within a value with the objects that `packr` would have decoded. */
function toObjects(value: unknown): unknown {
  if (Array.isArray(value)) {
    const list = value as unknown[]
    for (let index = 0; index < list.length; index++) list[index] = toObjects(list[index])
  }
  if (!(value instanceof Map)) return value
  const items: unknown[] = [...value.values()]
  return objectWith(Array.from(value.keys(), propertyName), (_, index) => toObjects(items[index]))
}

function propertyName(key: unknown): string {
  if (typeof key === 'object' && key !== null) throw new TypeError('a property name is not a string')
  return key === '__proto__' ? '__proto_' : String(key)
}

/** Decodes the value between two offsets, which `validateValue` must have just accepted. */
export function unpackBetween(bytes: Uint8Array, start: number, end: number): unknown {
  try {
    const range = { start, end }
    return counted.hasIndex ? toObjects(mapPackr.unpack(bytes, range)) : packr.unpack(bytes, range)
  } catch (cause) {
    throw undecodable(cause)
  }
}

/** Decodes the values in `frame[start..end)`, all of which `validateValue` must have just accepted. */
export function unpackAll(frame: Uint8Array, start: number, end: number): unknown[] {
  if (start === end) return []
  const bytes = end - start === frame.length ? frame : frame.subarray(start, end)
  try {
    return (counted.hasIndex ? toObjects(mapPackr.unpackMultiple(bytes)) : packr.unpackMultiple(bytes)) as unknown[]
  } catch (cause) {
    throw undecodable(cause)
  }
}
