/**
 * Conditional requests and range requests (RFC 9110, §13 and §14). The entity tag of a value is its version in quotes.
 *
 * Values have no modification date, so `If-Modified-Since` and `If-Unmodified-Since` are ignored, as §13.1.3 and
 * §13.1.4 require.
 *
 * Pure.
 */
import type { IncomingHttpHeaders } from 'node:http'
import { plainCount } from '../../../membership/base/index.ts'
import { HttpError } from '../base/responses.ts'

export const entityTag = (version: number): string => `"${version}"`

/**
 * The versions listed in a header, or '*' for any. Tags that Coterie cannot have issued never match and are omitted.
 */
type Versions = '*' | readonly number[]

const TAG = /(W\/)?"([\x21\x23-\x7e\x80-\xff]*)"/g

/** @returns undefined if the header is malformed */
function parseTags(header: string, comparison: 'strong' | 'weak'): Versions | undefined {
  if (header === '*') return '*'
  if (/[^ \t,]/.test(header.replace(TAG, ''))) return undefined
  return [...header.matchAll(TAG)]
    .filter(([, weak, text]) => (weak === undefined || comparison === 'weak') && /^[1-9]\d*$/.test(text!))
    .map(([, , text]) => Number(text))
    .filter(Number.isSafeInteger)
}

const matches = (versions: Versions, version: number): boolean =>
  versions === '*' ? version > 0 : versions.includes(version)

/** The `If-Match` and `If-None-Match` headers of a request. Version 0 means that the key does not exist. */
export class Preconditions {
  readonly #match: Versions | undefined
  readonly #noneMatch: Versions | undefined

  /** @throws {HttpError} 400 if a write has a malformed header. In a read, such a header matches nothing. */
  constructor(headers: IncomingHttpHeaders, kind: 'read' | 'write') {
    const parse = (name: 'if-match' | 'if-none-match', comparison: 'strong' | 'weak'): Versions | undefined => {
      const header = headers[name]
      if (header === undefined) return undefined
      const versions = parseTags(header, comparison)
      if (versions !== undefined || kind === 'read') return versions ?? []
      throw new HttpError(
        400,
        'STORE_INVALID_OPTIONS',
        `${name} must be * or a list of quoted entity tags, such as "7".`
      )
    }
    this.#match = parse('if-match', 'strong')
    this.#noneMatch = parse('if-none-match', 'weak')
  }

  get isEmpty(): boolean {
    return this.#match === undefined && this.#noneMatch === undefined
  }

  /** The one version that satisfies the conditions, or undefined if there is not exactly one. */
  get onlyVersion(): number | undefined {
    const match = this.#match
    const version =
      match === undefined
        ? this.#noneMatch === '*'
          ? 0
          : undefined
        : match !== '*' && match.length === 1
          ? match[0]
          : undefined
    return version !== undefined && this.failure(version) === undefined ? version : undefined
  }

  /** Returns the first header, in the order of §13.2.2, whose condition fails for `version`. */
  failure(version: number): 'if-match' | 'if-none-match' | undefined {
    if (this.#match !== undefined && !matches(this.#match, version)) return 'if-match'
    return this.#noneMatch !== undefined && matches(this.#noneMatch, version) ? 'if-none-match' : undefined
  }
}

/** The bytes from `start` up to, but not including, `end`. */
export interface ByteRange {
  readonly start: number
  readonly end: number
}

/**
 * Returns the byte range that a GET requests. Other units, multiple ranges and malformed ranges are ignored, as §14.2
 * allows.
 * @returns undefined for the whole value
 * @throws {HttpError} 416
 */
export function requestedRange(headers: IncomingHttpHeaders, version: number, length: number): ByteRange | undefined {
  const [, first = '', last = ''] = /^bytes=[ \t,]*(\d*)-(\d*)[ \t,]*$/i.exec(headers.range ?? '') ?? []
  const isCurrent = (headers['if-range'] ?? entityTag(version)) === entityTag(version)
  if (!isCurrent || (first === '' && last === '') || (last !== '' && Number(last) < Number(first))) return undefined
  // A suffix of an empty value is satisfiable, but no Content-Range can describe it.
  if (first === '' && Number(last) > 0 && length === 0) return undefined
  const start = first === '' ? Math.max(0, length - Number(last)) : Number(first)
  if (start >= length)
    throw new HttpError(416, 'RANGE_NOT_SATISFIABLE', `The value has ${plainCount(length, 'byte')}.`, {
      'content-range': `bytes */${length}`
    })
  return { start, end: first === '' || last === '' ? length : Math.min(length, Number(last) + 1) }
}
