/**
 * Escapes text for printing on a terminal, and suggests corrections for mistyped words.
 *
 * Pure.
 */
import { nearest } from '../../../membership/base/index.ts'

/** Control characters, bidirectional controls, and line and paragraph separators. */
const CONTROLS = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu
/** `CONTROLS` except tab. */
const CONTROLS_IN_FIELDS = /[^\P{Cc}\t]|[\p{Bidi_Control}\p{Zl}\p{Zp}]/gu
/** The `CONTROLS` that `JSON.stringify` does not escape. */
const CONTROLS_IN_JSON = /[\u007f-\u009f\p{Bidi_Control}\p{Zl}\p{Zp}]/gu

const NAMED: Readonly<Record<string, string>> = Object.freeze({ '\n': '\\n', '\r': '\\r', '\t': '\\t' })

const hexadecimal = (value: number, digits: number): string => value.toString(16).padStart(digits, '0')

function escapeCharacter(character: string): string {
  const code = character.codePointAt(0)!
  return NAMED[character] ?? (code < 0x80 ? `\\x${hexadecimal(code, 2)}` : `\\u${hexadecimal(code, 4)}`)
}

/** The length of a UTF-8 sequence, given its first byte. */
const lengthOf = (first: number): number => (first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4)

const isText = (bytes: Buffer): boolean => Buffer.from(bytes.toString('utf8'), 'utf8').equals(bytes)

/** Decodes UTF-8, escaping control characters and writing each invalid byte in the form `\xff`. */
function decode(bytes: Buffer): string {
  const parts: string[] = []
  for (let at = 0; at < bytes.length;) {
    const character = bytes.subarray(at, at + lengthOf(bytes[at]!))
    if (isText(character)) {
      parts.push(character.toString('utf8').replace(CONTROLS, escapeCharacter))
      at += character.length
    } else {
      parts.push(`\\x${hexadecimal(bytes[at++]!, 2)}`)
    }
  }
  return parts.join('')
}

/**
 * Renders a key or value as one line that is safe to print on a terminal. Control characters are escaped as `\x1b`,
 * `\n` or `\u202e`, and invalid UTF-8 as `\xff`. Backslashes are not escaped.
 */
export function printableLine(data: Uint8Array | string): string {
  if (typeof data === 'string') return data.replace(CONTROLS, escapeCharacter)
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.byteLength)
  return isText(bytes) ? bytes.toString('utf8').replace(CONTROLS, escapeCharacter) : decode(bytes)
}

/** Like `printableLine`, but keeps the tabs that separate fields. */
export const printableFields = (text: string): string => text.replace(CONTROLS_IN_FIELDS, escapeCharacter)

/** Serializes a value as one line of JSON that is safe to print on a terminal. */
export const jsonLine = (value: unknown): string => escapeInJson(JSON.stringify(value))

/** Like `jsonLine` for valid JSON, whose numbers keep all their digits. It has line breaks only outside its strings. */
export const jsonTextLine = (json: string): string => escapeInJson(json.replace(/[\t\n\r][\t\n\r ]*/g, ''))

const escapeInJson = (json: string): string =>
  json.replace(CONTROLS_IN_JSON, character => `\\u${hexadecimal(character.codePointAt(0)!, 4)}`)

/** Returns the only known word that starts with `word`, or else the one of which it is a misspelling. */
export function suggestWord(word: string, known: readonly string[]): string | undefined {
  const lower = word.toLowerCase()
  const beginning = known.filter(name => lower.length >= 3 && name.startsWith(lower))
  return beginning.length === 1 ? beginning[0] : nearest(word, known, word.length)
}
