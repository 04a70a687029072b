/** What the readers of JSON and CSV produce: one record of the file, before it has a key. */
export interface Row {
  /** The line on which the record begins, counted from 1. */
  readonly line: number
  /** The record as a JSON object, without whitespace between tokens. */
  readonly json: string
  /** The same, parsed. Numbers may have lost digits here; `json` has them all. */
  readonly fields: Readonly<Record<string, unknown>>
}
