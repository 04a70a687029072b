/**
 * Encodes the messages that make up nearly all traffic: small ones, of plain objects, arrays, byte arrays, ASCII strings
 * and other primitives. The bytes are the same as those of `msgpackr`, which encodes all other messages
 * (message-codec.ts). But they need no validation afterwards, and a byte array is not first compared with every class
 * that has an extension type.
 *
 * Owns the slab that the next messages share.
 */

/** A message keeps its slab in memory until it is sent. A slab has far fewer bytes than a message may have values. */
const SLAB_BYTES = 16 * 1024
/** A slab with less room is replaced, so a message of nearly this size always fits. */
export const ROOM_BYTES_MIN = 4 * 1024
/** The size of the largest number or header. */
const TOKEN_BYTES_MAX = 9
/** Node.js converts a longer string faster than a loop does. */
const TEXT_LENGTH_MAX = 64
/** Returned instead of an offset for a value that is not small and plain. */
const DECLINED = -1

const free = { slab: Buffer.alloc(0), start: 0 }

/**
 * Returns undefined for a message that is not small and plain.
 * @param depthMax maximum nesting depth of arrays and objects
 */
export function encodeSmall(message: unknown, depthMax: number): Uint8Array | undefined {
  const hasRoom = free.slab.length - free.start >= ROOM_BYTES_MIN
  const slab = hasRoom ? free.slab : Buffer.allocUnsafeSlow(SLAB_BYTES)
  const start = hasRoom ? free.start : 0
  // A getter in the message may encode another message, which must not use this slab.
  free.start = SLAB_BYTES
  const end = writeValue(slab, start, message, depthMax)
  free.slab = slab
  free.start = end === DECLINED ? start : end
  return end === DECLINED ? undefined : slab.subarray(start, end)
}

/** Like the functions below, returns the offset after the value, or DECLINED. */
function writeValue(slab: Buffer, at: number, value: unknown, depthLeft: number): number {
  if (at + TOKEN_BYTES_MAX > SLAB_BYTES) return DECLINED
  if (typeof value === 'number') return writeNumber(slab, at, value)
  if (typeof value === 'string') return writeText(slab, at, value)
  if (value === null || value === undefined) return writeByte(slab, at, 0xc0)
  if (typeof value === 'boolean') return writeByte(slab, at, value ? 0xc3 : 0xc2)
  if (depthLeft === 0 || typeof value !== 'object') return DECLINED
  if (Array.isArray(value)) return writeList(slab, at, value, depthLeft - 1)
  if (value instanceof Uint8Array) return writeBytes(slab, at, value)
  return value.constructor === Object ? writeObject(slab, at, value, depthLeft - 1) : DECLINED
}

function writeByte(slab: Buffer, at: number, byte: number): number {
  slab[at] = byte
  return at + 1
}

function write8(slab: Buffer, at: number, token: number, value: number): number {
  slab[at] = token
  slab[at + 1] = value
  return at + 2
}

function write16(slab: Buffer, at: number, token: number, value: number): number {
  slab[at] = token
  slab[at + 1] = value >> 8
  slab[at + 2] = value
  return at + 3
}

function write32(slab: Buffer, at: number, token: number, value: number): number {
  slab[at] = token
  slab[at + 1] = value >> 24
  slab[at + 2] = value >> 16
  slab[at + 3] = value >> 8
  slab[at + 4] = value
  return at + 5
}

function writeNumber(slab: Buffer, at: number, value: number): number {
  if (value >>> 0 === value) {
    if (value < 0x80) return writeByte(slab, at, value)
    if (value < 0x100) return write8(slab, at, 0xcc, value)
    return value < 0x1_0000 ? write16(slab, at, 0xcd, value) : write32(slab, at, 0xce, value)
  }
  if (value >> 0 !== value) return slab.writeDoubleBE(value, writeByte(slab, at, 0xcb))
  if (value >= -0x20) return writeByte(slab, at, value)
  if (value >= -0x80) return write8(slab, at, 0xd0, value)
  return value >= -0x8000 ? write16(slab, at, 0xd1, value) : write32(slab, at, 0xd2, value)
}

function writeText(slab: Buffer, at: number, text: string): number {
  const { length } = text
  const start = length < 0x20 ? writeByte(slab, at, 0xa0 | length) : write8(slab, at, 0xd9, length)
  if (length > TEXT_LENGTH_MAX || start + length > SLAB_BYTES) return DECLINED
  let bits = 0
  for (let index = 0; index < length; index++) {
    const code = text.charCodeAt(index)
    slab[start + index] = code
    bits |= code
  }
  return bits < 0x80 ? start + length : DECLINED
}

function writeBytes(slab: Buffer, at: number, bytes: Uint8Array): number {
  const { length } = bytes
  const start = length < 0x100 ? write8(slab, at, 0xc4, length) : write16(slab, at, 0xc5, length)
  if (start + length > SLAB_BYTES) return DECLINED
  slab.set(bytes, start)
  return start + length
}

function writeList(slab: Buffer, at: number, list: readonly unknown[], depthLeft: number): number {
  const { length } = list
  let end = length < 0x10 ? writeByte(slab, at, 0x90 | length) : write16(slab, at, 0xdc, length)
  for (let index = 0; index < length && end !== DECLINED; index++) end = writeValue(slab, end, list[index], depthLeft)
  return end
}

function writeObject(slab: Buffer, at: number, object: object, depthLeft: number): number {
  let end = at + 3
  let count = 0
  for (const name in object) {
    // V8 skips this form of the check within `for...in`.
    if (!Object.prototype.hasOwnProperty.call(object, name)) continue
    end = writeText(slab, end, name)
    if (end !== DECLINED) end = writeValue(slab, end, (object as Record<string, unknown>)[name], depthLeft)
    if (end === DECLINED) return DECLINED
    count++
  }
  write16(slab, at, 0xde, count)
  return end
}
