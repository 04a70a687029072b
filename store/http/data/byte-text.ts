/**
 * Converts keys and values, which are arbitrary bytes, to and from text that is safe to show in the dashboard.
 *
 * Pure. This module runs in the browser.
 */
import type { JsonKey } from './key-browser.ts'

export type ValueFormat = 'text' | 'json' | 'hex'

/** Deeper JSON is not indented further, so that the output stays proportional to the input. */
const INDENT_MAX = 16

const encode = (text: string): Uint8Array => new TextEncoder().encode(text)
const hex = (byte: number): string => byte.toString(16).padStart(2, '0')
const escaped = (bytes: Iterable<number>): string => [...bytes].map(byte => `\\x${hex(byte)}`).join('')
const isPrintable = (byte: number): boolean => byte >= 0x20 && byte < 0x7f

export const fromBase64 = (text: string): Uint8Array => Uint8Array.from(atob(text), byte => byte.charCodeAt(0))

export const bytesOfKey = ({ key, keyEncoding }: JsonKey): Uint8Array =>
  keyEncoding === 'base64' ? fromBase64(key) : encode(key)

export const percentEncoded = (bytes: Uint8Array): string => [...bytes].map(byte => `%${hex(byte)}`).join('')

/**
 * Shows a key so that different keys look different. A backslash is doubled. Bytes that are not text, and invisible
 * characters such as a trailing space or a change of writing direction, become `\xNN`. `parseKey` is the inverse.
 */
export function displayKey({ key, keyEncoding }: JsonKey): string {
  if (keyEncoding === undefined)
    return key.replace(/\\| $|(?! )[\p{C}\p{Z}]/gu, found => (found === '\\' ? '\\\\' : escaped(encode(found))))
  const text = (byte: number): string =>
    byte === 0x5c ? '\\\\' : isPrintable(byte) && byte !== 0x20 ? String.fromCharCode(byte) : escaped([byte])
  return [...fromBase64(key)].map(text).join('')
}

/** A backslash that starts neither `\\` nor `\xNN` stands for itself. */
export function parseKey(text: string): Uint8Array {
  const parts = text.split(/(\\\\|\\x[0-9a-fA-F]{2})/)
  return Uint8Array.from(
    parts.flatMap((part, index) =>
      index % 2 === 0 ? [...encode(part)] : part === '\\\\' ? [0x5c] : [Number.parseInt(part.slice(2), 16)]
    )
  )
}

/** @param isWhole false if the bytes are only the start of a value, which may end within a character */
const decode = (bytes: Uint8Array, isWhole: boolean, fatal = false): string =>
  new TextDecoder('utf-8', { fatal, ignoreBOM: true }).decode(bytes, { stream: !isWhole })

/** Returns false if `parse` rejects its input. */
function succeeds(parse: () => unknown): boolean {
  try {
    parse()
    return true
  } catch {
    return false
  }
}

/** The start of a value cannot be validated, so it counts as JSON if it starts like an object or an array. */
export function isJson(bytes: Uint8Array, isWhole: boolean): boolean {
  if (!succeeds(() => decode(bytes, isWhole, true))) return false
  const text = decode(bytes, isWhole)
  return isWhole ? succeeds(() => JSON.parse(text)) : /^\s*[[{]/.test(text)
}

/** The format that suits a value best. */
export function formatOf(bytes: Uint8Array, isWhole: boolean): ValueFormat {
  const hasControls = bytes.some(byte => byte < 0x20 && byte !== 0x09 && byte !== 0x0a && byte !== 0x0d)
  if (hasControls || !succeeds(() => decode(bytes, isWhole, true))) return 'hex'
  return /^\s*[[{]/.test(decode(bytes, isWhole)) && isJson(bytes, isWhole) ? 'json' : 'text'
}

/** Changes only the whitespace. Parsing would round large numbers, drop duplicate names and reject a partial value. */
function indented(json: string): string {
  let depth = 0
  const newline = (): string => `\n${'  '.repeat(Math.max(0, Math.min(INDENT_MAX, depth)))}`
  return json.replace(/"(?:[^"\\]|\\.?)*"?|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g, token => {
    if (token.startsWith('"')) return token
    if (token === '[' || token === '{') depth++
    else if (token === ']' || token === '}') depth--
    else if (token !== ',') return token === ':' ? ': ' : token.replace(/\s/g, '')
    return token === ']' || token === '}' ? newline() + token : token + newline()
  })
}

function hexDump(bytes: Uint8Array): string {
  const lines: string[] = []
  for (let offset = 0; offset < bytes.length; offset += 16) {
    const row = [...bytes.subarray(offset, offset + 16)]
    const text = row.map(byte => (isPrintable(byte) ? String.fromCharCode(byte) : '.')).join('')
    lines.push(`${offset.toString(16).padStart(6, '0')}  ${row.map(hex).join(' ').padEnd(47)}  ${text}`)
  }
  return lines.join('\n')
}

export function valueText(bytes: Uint8Array, isWhole: boolean, format: ValueFormat): string {
  if (format === 'hex') return hexDump(bytes)
  return format === 'json' ? indented(decode(bytes, isWhole)) : decode(bytes, isWhole)
}
