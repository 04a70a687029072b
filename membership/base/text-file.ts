/**
 * Decodes hand-edited text files: UTF-8 or UTF-16, with or without a byte order mark, and with any line endings.
 *
 * Pure.
 */
import { asBuffer } from './values.ts'

/** The text of a file, without its byte order mark. */
export function decodeText(bytes: Uint8Array): string {
  const buffer = asBuffer(bytes)
  if (buffer[0] === 0xff && buffer[1] === 0xfe) return buffer.subarray(2).toString('utf16le')
  if (buffer[0] === 0xfe && buffer[1] === 0xff)
    return Buffer.from(buffer.subarray(2, buffer.length & ~1))
      .swap16()
      .toString('utf16le')
  // Without a byte order mark, UTF-16 is recognized by the zero byte in its first character, if that is ASCII.
  if (buffer[0] !== 0 && buffer[1] === 0) return buffer.toString('utf16le')
  if (buffer[0] === 0 && buffer.length > 1)
    return Buffer.from(buffer.subarray(0, buffer.length & ~1))
      .swap16()
      .toString('utf16le')
  return buffer.toString('utf8').replace(/^\uFEFF/, '')
}

export const splitLines = (text: string): string[] => text.split(/\r\n|[\n\r\u2028\u2029]/)
