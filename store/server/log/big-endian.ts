/**
 * Reads and writes big-endian integers without checks. `Buffer`'s methods spend more time validating arguments than on
 * the conversion, and every record holds several integers.
 *
 * The caller ensures that the bytes exist and that the number fits. The write functions return the offset after the
 * number.
 *
 * Pure.
 */
const HIGH = 2 ** 32

export const read16 = (bytes: Uint8Array, at: number): number => (bytes[at]! << 8) | bytes[at + 1]!
export const read32 = (bytes: Uint8Array, at: number): number =>
  ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
export const read48 = (bytes: Uint8Array, at: number): number => read16(bytes, at) * HIGH + read32(bytes, at + 2)
/** The result may exceed `Number.MAX_SAFE_INTEGER`. */
export const read64 = (bytes: Uint8Array, at: number): number => read32(bytes, at) * HIGH + read32(bytes, at + 4)

export function write16(bytes: Uint8Array, at: number, number: number): number {
  bytes[at] = number >>> 8
  bytes[at + 1] = number
  return at + 2
}

export function write32(bytes: Uint8Array, at: number, number: number): number {
  bytes[at] = number >>> 24
  bytes[at + 1] = number >>> 16
  bytes[at + 2] = number >>> 8
  bytes[at + 3] = number
  return at + 4
}

export const write48 = (bytes: Uint8Array, at: number, number: number): number =>
  write32(bytes, write16(bytes, at, Math.floor(number / HIGH)), number)
export const write64 = (bytes: Uint8Array, at: number, number: number): number =>
  write32(bytes, write32(bytes, at, Math.floor(number / HIGH)), number)
