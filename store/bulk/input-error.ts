/**
 * The error for a malformed or ambiguous input file.
 *
 * Pure.
 */
import { StoreError } from '../base/errors.ts'
import { list } from '../../membership/base/index.ts'

/** Maximum number of input characters to quote in a message. */
const QUOTED_MAX = 60

export class InputError extends StoreError {
  /** 1-based. For a multi-line record, its first line. */
  readonly line: number

  constructor(line: number, reason: string) {
    super('STORE_INVALID_INPUT', `line ${line}: ${reason}`)
    this.line = line
  }
}

/** Quotes text from the file for a message, shortened and on one line. */
export const quoted = (text: string): string =>
  JSON.stringify(text.length > QUOTED_MAX ? `${text.slice(0, QUOTED_MAX)}...` : text)

export const quotedList = (names: readonly string[]): string => list(names.map(quoted), 20)
