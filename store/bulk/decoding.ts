/**
 * Decodes the bytes of an input file to text. Invalid bytes are an error; they are never replaced.
 *
 * Pure.
 */
import { isAscii, isUtf8 } from 'node:buffer'
import { TextDecoder } from 'node:util'
import { StoreError } from '../base/errors.ts'
import { InputError } from './input-error.ts'

/** Magic numbers, in hexadecimal, of files that are not text or use an unsupported encoding. */
const UNREADABLE: readonly (readonly [signature: RegExp, reason: string])[] = [
  [
    /^(1f8b|28b52ffd|fd377a585a|425a683\d314159)/,
    'the file is compressed; decompress it into a pipe, as in `zcat FILE | coterie import`'
  ],
  [/^(504b0304|d0cf11e0)/, 'the file is a spreadsheet or a ZIP archive; save or extract it as CSV'],
  [/^(fffe0000|0000feff)/, 'the file is UTF-32; save it as UTF-8']
]

/** Approximately matches a multi-byte UTF-8 sequence in bytes that were decoded as Latin-1. */
const UTF8_SEQUENCE = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}/
/**
 * Bytes that Windows-1252 does not define, or a run of non-ASCII bytes that suggests another script, such as Cyrillic
 * or Japanese.
 */
const NOT_WESTERN = /[\x81\x8d\x8f\x90\x9d]|[\x80-\xff]{4}/

/** Returns the canonical name for an encoding label. @throws {StoreError} STORE_INVALID_OPTIONS */
export function encodingNamed(label: string): string {
  try {
    return new TextDecoder(label).encoding
  } catch (cause) {
    throw new StoreError(
      'STORE_INVALID_OPTIONS',
      `unknown encoding '${label}'; examples are utf-8, utf-16le, windows-1252 and shift_jis`,
      { cause }
    )
  }
}

/**
 * Detects the encoding from a file's first bytes, if they are conclusive. @throws {InputError} if the file is not text
 */
export function encodingOf(head: Buffer): string | undefined {
  const start = head.toString('hex', 0, 8)
  const unreadable = UNREADABLE.find(([signature]) => signature.test(start))
  if (unreadable !== undefined) throw new InputError(1, unreadable[1])
  if (start.startsWith('efbbbf')) return 'utf-8'
  if (start.startsWith('fffe')) return 'utf-16le'
  if (start.startsWith('feff')) return 'utf-16be'
  // In UTF-16 without a BOM, delimiters and line endings put NUL bytes on one side of each code unit.
  const sample = head.subarray(0, 1024)
  const [even, odd] = [0, 1].map(side => sample.filter((byte, at) => byte === 0 && at % 2 === side).length) as [
    number,
    number
  ]
  if (even + odd < Math.max(2, sample.length / 50)) return undefined
  if (odd > 4 * even) return 'utf-16le'
  if (even > 4 * odd) return 'utf-16be'
  throw new InputError(1, 'the file is binary; expected JSON Lines, a JSON array, CSV or TSV')
}

export const withUnixLines = (text: string): string => (text.includes('\r') ? text.replace(/\r\n?/g, '\n') : text)

/** Counts LF, CR LF and CR. */
export function lineBreaksIn(text: string): number {
  let count = 0
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) count++
  for (let at = text.indexOf('\r'); at >= 0; at = text.indexOf('\r', at + 1)) if (text[at + 1] !== '\n') count++
  return count
}

export interface DecodingOptions {
  /** Undefined means UTF-8, or Windows-1252 if `fallBack` is given and the first non-ASCII text is not UTF-8. */
  readonly encoding: string | undefined
  /** Enables the Windows-1252 fallback, and is called with the line that triggered it. */
  readonly fallBack: ((line: number) => void) | undefined
}

/**
 * Yields the decoded text, up to the first invalid line. A CR LF is never split between two texts.
 * @throws {InputError} at that line
 */
export async function* decode(
  chunks: AsyncIterable<Buffer>,
  { encoding, fallBack }: DecodingOptions
): AsyncGenerator<string> {
  let decoder = new TextDecoder(encoding, { fatal: true })
  let undecided = encoding === undefined && fallBack !== undefined
  let guessed = false
  let line = 1
  /** Decoded but not yet yielded. It starts on `line`. */
  let text = ''
  const invalid = (): InputError =>
    new InputError(
      line + lineBreaksIn(text),
      guessed
        ? 'the file is neither UTF-8 nor Windows-1252, or mixes the two; name its encoding with --encoding, such as windows-1251 or shift_jis'
        : `the text is not valid ${decoder.encoding.toUpperCase()}; if the file has another encoding, name it with --encoding, such as windows-1252`
    )

  for await (const chunk of wholeCharacters(chunks)) {
    if (undecided && !isAscii(chunk)) {
      undecided = false
      guessed = !isUtf8(chunk) && !linesOf(chunk, 'utf-8').some(isUtf8Text)
      if (guessed) {
        decoder = new TextDecoder('windows-1252')
        const bytes = chunk.toString('latin1')
        fallBack!(line + lineBreaksIn(text + bytes.slice(0, bytes.search(/[\x80-\xff]/))))
      }
    }
    // Decode a possibly invalid chunk line by line, so that the error can name the line.
    const parts = decoder.encoding === 'utf-8' && isUtf8(chunk) ? [chunk] : linesOf(chunk, decoder.encoding)
    for (const part of parts) {
      const decoded =
        guessed && (isUtf8Text(part) || NOT_WESTERN.test(part.toString('latin1')))
          ? undefined
          : tryDecode(decoder, part)
      if (decoded === undefined) {
        yield text
        throw invalid()
      }
      text += decoded
    }
    const ready = text.endsWith('\r') ? text.slice(0, -1) : text
    text = text.slice(ready.length)
    line += lineBreaksIn(ready)
    yield ready
  }
  yield text
  if (tryDecode(decoder, undefined) === undefined)
    throw new InputError(line + lineBreaksIn(text), 'the file ends in the middle of a character')
}

const isUtf8Text = (bytes: Buffer): boolean => isUtf8(bytes) && UTF8_SEQUENCE.test(bytes.toString('latin1'))

/** Decodes the next bytes, or flushes the decoder if `bytes` is undefined. Returns undefined for invalid input. */
function tryDecode(decoder: TextDecoder, bytes: Buffer | undefined): string | undefined {
  try {
    return decoder.decode(bytes, { stream: bytes !== undefined })
  } catch (error) {
    if ((error as { code?: unknown }).code === 'ERR_ENCODING_INVALID_ENCODED_DATA') return undefined
    throw error
  }
}

/** Splits after each line ending. Splitting at a byte that only looks like one is harmless: the decoder is stateful. */
function linesOf(chunk: Buffer, encoding: string): Buffer[] {
  const after = encoding === 'utf-16le' ? 2 : 1
  const lines: Buffer[] = []
  let from = 0
  for (let at = 0; at < chunk.length; at++) {
    if (chunk[at] === 0x0a || chunk[at] === 0x0d) lines.push(chunk.subarray(from, (from = at + after)))
  }
  return [...lines, chunk.subarray(from)]
}

/** Adjusts chunk boundaries so that no UTF-8 character is split. */
async function* wholeCharacters(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let rest: Buffer = Buffer.alloc(0)
  for await (const next of chunks) {
    const chunk = rest.length === 0 ? next : Buffer.concat([rest, next])
    const tail = Math.max(0, chunk.length - 3)
    const lead = chunk.subarray(tail).findLastIndex(byte => byte >= 0xc0)
    const end = lead < 0 ? chunk.length : tail + lead
    rest = chunk.subarray(end)
    yield chunk.subarray(0, end)
  }
  yield rest
}
