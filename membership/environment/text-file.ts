/**
 * Turns the bytes of a user's file into text. Nothing is guessed, and invalid bytes are never replaced.
 *
 * Pure.
 */
import { TextDecoder } from 'node:util'
import { getBOMEncoding } from '#exodus-bytes'

/**
 * The decoder for a file. It drops a byte order mark, and throws a TypeError at invalid bytes.
 * @param start the file's first bytes: at least three, unless it is shorter
 * @param encoding applies if the file has no byte order mark
 */
export const decoderFor = (start: Uint8Array, encoding = 'utf-8'): TextDecoder =>
  new TextDecoder(getBOMEncoding(start) ?? encoding, { fatal: true })

/**
 * The text of a whole file.
 * @param name what the error's message calls the file
 * @throws {SyntaxError}
 */
export function decodeText(bytes: Uint8Array, name: string): string {
  const decoder = decoderFor(bytes)
  let text: string
  try {
    text = decoder.decode(bytes)
  } catch (cause) {
    throw new SyntaxError(`${name} is not valid ${decoder.encoding.toUpperCase()}`, { cause })
  }
  if (text.includes('\0')) throw new SyntaxError(`${name} is not UTF-8 text: it contains NUL characters`)
  return text
}

export const splitLines = (text: string): string[] => text.split(/\r\n|[\n\r\u2028\u2029]/)
