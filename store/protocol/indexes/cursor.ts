/**
 * The cursor of a page: a place in an order, with a checksum of both. It names no node, partition, version or filter, so
 * it survives moves, rebuilds and new declarations. The checksum only detects mistakes. A forged cursor is just another
 * place, and grants nothing.
 *
 * Pure.
 */
import { hash } from 'node:crypto'
import { optionChecks } from '../../base/validation.ts'
import { type Declaration, termText, typeOf } from './declaration.ts'
import { type Bytes, splitPlace } from './order.ts'
import { type FindQuery, RANK_FIELD } from './query.ts'

const CHECKSUM_LENGTH = 8

/** Above the longest cursor, which has 32 strings, a tag and a key. */
const CURSOR_LENGTH_MAX = 128 * 1024

export function encodeCursor(declaration: Declaration, { order, words }: FindQuery, place: Bytes): string {
  // A rank means nothing for other words.
  const terms = order.map(term => [termText(term), term.field === RANK_FIELD ? words : typeOf(declaration, term.field)])
  const text = Buffer.from(place, 'latin1').toString('base64url')
  // In hexadecimal, so that no cursor begins with a dash and looks like a flag.
  return hash('sha256', JSON.stringify([terms, text])).slice(0, CHECKSUM_LENGTH) + text
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function decodeCursor(declaration: Declaration, query: FindQuery, cursor: unknown): Bytes {
  if (typeof cursor === 'string' && cursor.length <= CURSOR_LENGTH_MAX) {
    const place = Buffer.from(cursor.slice(CHECKSUM_LENGTH), 'base64url').toString('latin1')
    if (encodeCursor(declaration, query, place) === cursor && splitPlace(place, query.order) !== undefined) return place
  }
  return optionChecks.fail('after must be the cursor of an earlier page with the same order')
}
