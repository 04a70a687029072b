/**
 * Reads JSON objects from a text stream: JSON Lines, an array of objects, or concatenated objects in any layout. For
 * json-arrays.ts, it reads arrays in the same way. It reads each member of a map as a record in the native format.
 *
 * The splitter only finds where each object ends; `JSON.parse` validates it. Each object keeps its source text, minus
 * the whitespace between tokens, so that large integers and spellings such as `1.10` are preserved.
 *
 * Pure.
 */
import { parseJsonError } from '../../membership/base/index.ts'
import { WIRE_LIMITS } from '../protocol/client-messages.ts'
import { withUnixLines } from './decoding.ts'
import { InputError, quoted } from './input-error.ts'
import { MAP_HINT, RECORD_OVERHEAD_MAX, RECORD_TEXT_MAX, type Row } from './row.ts'

/** An export may need six characters for each byte of a value, as in `\u0000`. */
const ESCAPED_BYTES_MAX = 6 * WIRE_LIMITS.valueBytesMax + RECORD_OVERHEAD_MAX
/** More commas and opening brackets than a record in the native format has if its value is a string. */
const NATIVE_TOKENS_MAX = 16

const [TAB, NEWLINE, SPACE, QUOTE, COMMA, COLON, OPEN_ARRAY, BACKSLASH, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT] = [
  ...'\t\n ",:[\\]{}'
].map(character => character.charCodeAt(0))

/** True for the characters of numbers, `true`, `false` and `null`. */
const isBare = (code: number): boolean =>
  code !== QUOTE &&
  code !== COMMA &&
  code !== COLON &&
  code !== OPEN_ARRAY &&
  code !== CLOSE_ARRAY &&
  code !== OPEN_OBJECT &&
  code !== CLOSE_OBJECT

/** Whitespace includes the BOM of a concatenated file. Some Windows programs end a file with Ctrl-Z. */
const isFiller = (character: string): boolean => character.trim() === '' || character === '\x1a'

/** What the records are. Objects may or may not be inside an array, but for arrays that must be known. */
export type RecordKind = 'objects' | 'arrays' | 'wrapped arrays' | 'members'

/**
 * Yields the records, up to the first malformed one. The `fields` of an array are its elements.
 * @throws {InputError} at that record
 */
export async function* jsonRows(texts: AsyncIterable<string>, kind: RecordKind = 'objects'): AsyncGenerator<Row> {
  const splitter = new Splitter(kind)
  for await (const text of texts) yield* splitter.read(withUnixLines(text))
  splitter.end()
}

/**
 * Reads a text that may not be JSON.
 * @returns the number of valid records at its start, and whether it ends after them, ends too early, or is malformed
 */
export function probeJson(text: string, kind: RecordKind): { records: number; end: 'complete' | 'open' | 'malformed' } {
  const splitter = new Splitter(kind)
  let records = 0
  try {
    for (const _ of splitter.read(text)) records++
  } catch (error) {
    if (error instanceof InputError) return { records, end: 'malformed' }
    throw error
  }
  return { records, end: splitter.isOpen ? 'open' : 'complete' }
}

class Splitter {
  readonly #kind: RecordKind
  #line = 1
  /** The position between objects: outside any array, after `[`, after an element, or after a comma. */
  #position: 'outside' | 'opened' | 'element' | 'comma' = 'outside'
  /** Nesting depth in the current object; 0 between objects. */
  #depth = 0
  #firstLine = 0
  /** The number of records that have begun. */
  #records = 0
  /** The current object's text from earlier chunks. A string built from millions of pieces takes far more memory. */
  #earlier: Buffer[] = []
  /**
   * The size of the current object: the bytes in `#earlier`, how many of them its escapes add, and the number of its
   * commas and opening brackets.
   */
  #size = { bytes: 0, escapeBytes: 0, tokens: 0 }
  /** The text of the current object from the current chunk. */
  #object = ''
  #inString = false
  #escaped = false
  /** The last non-whitespace character outside a string. `#spaced` is true if whitespace followed it. */
  #previous = 0
  #spaced = false

  constructor(kind: RecordKind) {
    this.#kind = kind
  }

  get isOpen(): boolean {
    return this.#depth > 0 || this.#position !== 'outside'
  }

  get #mayBeMap(): boolean {
    return this.#kind === 'objects' && this.#position === 'outside' && this.#records === 1
  }

  *read(text: string): Generator<Row> {
    for (let at = 0; at < text.length;) {
      if (this.#depth === 0) {
        at = this.#kind === 'members' ? this.#readBetweenMembers(text, at) : this.#readBetweenObjects(text, at)
        continue
      }
      at = this.#readObject(text, at)
      if (this.#depth === 0) yield this.#row()
    }
    this.#keepAsEarlier()
  }

  /** Moves `#object` to `#earlier`. @throws {InputError} if the object cannot be within the limit of a value */
  #keepAsEarlier(): void {
    if (this.#object === '') return
    const piece = Buffer.from(this.#object)
    this.#object = ''
    this.#earlier.push(piece)
    this.#size.bytes += piece.length
    const { bytes, escapeBytes, tokens } = this.#size
    // Only a string value in the native format is decoded. Everything else is stored as it is written.
    const bytesMax =
      tokens > NATIVE_TOKENS_MAX
        ? WIRE_LIMITS.valueBytesMax + RECORD_OVERHEAD_MAX
        : Math.min(RECORD_TEXT_MAX + escapeBytes, ESCAPED_BYTES_MAX)
    if (bytes <= bytesMax) return
    const hint =
      tokens > NATIVE_TOKENS_MAX ? '. If it wraps a list of records, extract them first, such as with jq' : ''
    const ifMap = this.#mayBeMap ? MAP_HINT : ''
    throw new InputError(this.#firstLine, `the record is too large: values are limited to 8 MiB${hint}${ifMap}`)
  }

  end(): void {
    if (this.#depth > 0) throw new InputError(this.#firstLine, 'the file ends in the middle of this record')
    const closing = this.#kind === 'members' ? '} of the map' : '] of the array'
    if (this.#position !== 'outside') throw new InputError(this.#line, `the file ends before the closing ${closing}`)
  }

  #begin(bracket: string): void {
    this.#records++
    this.#depth = 1
    this.#firstLine = this.#line
    this.#object = bracket
    this.#size = { bytes: 0, escapeBytes: 0, tokens: 0 }
    this.#previous = bracket.charCodeAt(0)
    if (this.#position !== 'outside') this.#position = 'element'
  }

  /** Like `#readBetweenObjects`. Each member is then read as an object that has only this member. */
  #readBetweenMembers(text: string, at: number): number {
    const character = text[at]!
    const place = this.#position
    if (character === '"' && place !== 'outside') {
      this.#begin('{')
      return at
    }
    if (character === '\n') this.#line++
    else if (character === '{' && place === 'outside') this.#position = 'opened'
    else if (character === '}' && place !== 'outside') this.#position = 'outside'
    else if (character === ',' && place === 'element') this.#position = 'comma'
    else if (!isFiller(character))
      throw this.#unexpected(
        place === 'outside' ? 'a map, which is a JSON object' : 'a key in quotation marks',
        text,
        at
      )
    return at + 1
  }

  #unexpected(expected: string, text: string, at: number, hint = ''): InputError {
    const found = quoted(text.slice(at, at + 100).split('\n')[0]!)
    return new InputError(this.#line, `expected ${expected}, but found ${found}${hint}`)
  }

  /** Reads one character between objects. @returns the next position */
  #readBetweenObjects(text: string, at: number): number {
    const character = text[at]!
    const place = this.#position
    const kind = this.#kind
    if (character === '\n') this.#line++
    else if (character === '[' && place === 'outside' && kind !== 'arrays') this.#position = 'opened'
    else if (character === (kind === 'objects' ? '{' : '[') && place !== 'element') this.#begin(character)
    else if (character === ']' && place !== 'outside') this.#position = 'outside'
    else if (character === ',' && place === 'element') this.#position = 'comma'
    else if (!isFiller(character)) {
      const record = `a record, which is a JSON ${kind === 'objects' ? 'object' : 'array'}`
      const expected = place === 'element' ? 'a comma or ] after the record' : record
      const hint =
        kind === 'objects' && place === 'opened' ? '; if the rows are arrays, name their elements with --columns' : ''
      throw this.#unexpected(expected, text, at, hint)
    }
    return at + 1
  }

  /** Reads up to the end of the object or of the text. @returns the next position */
  #readObject(text: string, start: number): number {
    let from = start
    let at = start
    for (; at < text.length && this.#depth > 0; at++) {
      const code = text.charCodeAt(at)
      if (this.#inString) {
        if (code === NEWLINE) throw this.#invalid(`a string is still open at the end of line ${this.#line}`)
        if (this.#escaped) {
          this.#escaped = false
          this.#size.escapeBytes += text[at] === 'u' ? 5 : 1
        } else if (code === BACKSLASH) this.#escaped = true
        else if (code === QUOTE) this.#inString = false
      } else if (code === SPACE || code === NEWLINE || code === TAB) {
        if (code === NEWLINE) this.#line++
        if (at > from) this.#object += text.slice(from, at)
        from = at + 1
        this.#spaced = true
      } else if (this.#depth === 1 && this.#kind === 'members' && (code === COMMA || code === CLOSE_OBJECT)) {
        this.#depth = 0
        this.#object += `${text.slice(from, at)}}`
        return at
      } else {
        this.#token(code)
      }
    }
    this.#object += text.slice(from, at)
    return at
  }

  #token(code: number): void {
    const previous = this.#previous
    // Removing this whitespace would turn `1 2` into `12`.
    if (this.#spaced && isBare(code) && isBare(previous))
      throw this.#invalid(`a comma or quotation marks are missing on line ${this.#line}`)
    if (code === QUOTE) this.#inString = true
    else if (code === COMMA) this.#size.tokens++
    else if (code === CLOSE_OBJECT || code === CLOSE_ARRAY) this.#depth--
    else if (code === OPEN_OBJECT || code === OPEN_ARRAY) {
      // Without this check, a truncated line would swallow the lines after it.
      if (previous !== COLON && previous !== COMMA && previous !== OPEN_ARRAY) {
        throw this.#invalid(
          `a closing bracket or a comma is missing before the ${String.fromCharCode(code)} on line ${this.#line}`
        )
      }
      this.#depth++
      this.#size.tokens++
    }
    this.#previous = code
    this.#spaced = false
  }

  #row(): Row {
    if (this.#earlier.length > 0) this.#keepAsEarlier()
    const json = this.#earlier.length > 0 ? Buffer.concat(this.#earlier.splice(0)).toString() : this.#object
    this.#object = ''
    try {
      const row = { line: this.#firstLine, json, fields: JSON.parse(json) as Row['fields'], mayBeMap: this.#mayBeMap }
      return this.#kind === 'members' ? asNative(row) : row
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error
      // The position refers to the text without whitespace, so quote that text instead of the number.
      const { reason, position } = parseJsonError(error)
      throw this.#invalid(
        position === undefined ? reason : `${reason} near ${quoted(json.slice(Math.max(0, position - 25)))}`
      )
    }
  }

  #invalid(reason: string): InputError {
    return new InputError(this.#firstLine, `the record is not valid JSON: ${reason}`)
  }
}

/** Turns an object with one member into a record with `key` and `value`. */
function asNative({ line, json, fields }: Row): Row {
  const colon = closingQuote(json, 1) + 1
  const [key, value] = Object.entries(fields)[0]!
  return { line, json: `{"key":${json.slice(1, colon)},"value"${json.slice(colon)}`, fields: { key, value } }
}

/** Returns the source texts of the elements of `json`, a valid array without whitespace that is not empty. */
export function elementTexts(json: string): string[] {
  const texts: string[] = []
  for (let [at, from, depth] = [1, 1, 0]; at < json.length; at++) {
    const code = json.charCodeAt(at)
    if (code === QUOTE) at = closingQuote(json, at)
    else if (code === OPEN_OBJECT || code === OPEN_ARRAY) depth++
    else if (depth > 0) depth -= code === CLOSE_OBJECT || code === CLOSE_ARRAY ? 1 : 0
    else if (code === COMMA || code === CLOSE_ARRAY) {
      texts.push(json.slice(from, at))
      from = at + 1
    }
  }
  return texts
}

/** Returns the source text of a member of `json`, a valid object without whitespace. The last duplicate wins. */
export function memberText(json: string, name: string): string | undefined {
  let found: string | undefined
  let depth = 0
  let from = 1
  let colon = 0
  for (let at = 1; at < json.length; at++) {
    const code = json.charCodeAt(at)
    if (code === QUOTE) at = closingQuote(json, at)
    else if (code === OPEN_OBJECT || code === OPEN_ARRAY) depth++
    else if (depth > 0) depth -= code === CLOSE_OBJECT || code === CLOSE_ARRAY ? 1 : 0
    else if (code === COLON) colon = at
    else if ((code === COMMA || code === CLOSE_OBJECT) && colon > from) {
      if (JSON.parse(json.slice(from, colon)) === name) found = json.slice(colon + 1, at)
      from = at + 1
    }
  }
  return found
}

function closingQuote(json: string, opening: number): number {
  let at = opening + 1
  for (; json.charCodeAt(at) !== QUOTE; at++) if (json.charCodeAt(at) === BACKSLASH) at++
  return at
}
