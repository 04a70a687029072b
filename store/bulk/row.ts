/** What the JSON and CSV readers produce, and the size limit that they share. */
import { WIRE_LIMITS } from '../protocol/client-messages.ts'

/** Allows for the key, the field names and the punctuation of a record in the native format. */
export const RECORD_OVERHEAD_MAX = 64 * 1024

/** Maximum length of a record's text without its escapes: the largest value in base64, with its key. */
export const RECORD_TEXT_MAX = Math.ceil((4 / 3) * WIRE_LIMITS.valueBytesMax) + RECORD_OVERHEAD_MAX

/** One record of an input file, as produced by the JSON and CSV readers, before it is given a key. */
export interface Row {
  /** The 1-based line on which the record starts. */
  readonly line: number
  /** The record as a JSON object, without whitespace between tokens. */
  readonly json: string
  /** The parsed `json`. Large numbers may have lost precision here. */
  readonly fields: Readonly<Record<string, unknown>>
  /** True if a CSV row omits its last cells, which were read as empty. */
  readonly isShort?: boolean
  /** True for the first JSON object of a file, unless it is in an array. */
  readonly mayBeMap?: boolean
}

/** A map looks like a file with one record, so only the user can tell. */
export const MAP_HINT = '. If the file is one object from keys to values, use --format map'
