/**
 * Reads rows that are written as JSON arrays, such as `["apple",1]`, and names their elements.
 *
 * Pure.
 */
import { count } from '../../membership/base/index.ts'
import { InputError, quotedList } from './input-error.ts'
import { elementTexts, jsonRows, probeJson, type RecordKind } from './json-rows.ts'
import type { Row } from './row.ts'

/** The start of records that are objects. An array of them must not pass for one row. */
const OBJECTS = /^\s*(\[\s*)?\{/

export interface ArrayOptions {
  /** The start of the text, used to detect an array around the rows. */
  readonly sample: string
  readonly columns: readonly string[]
  readonly note: (text: string) => void
}

/**
 * True if the rows are JSON arrays rather than CSV with brackets: each line is an array with an element for each column,
 * or the first line is JSON that continues on the next line, or the only line is an array of arrays. A single column is
 * left to the CSV reader, which keeps such lines whole.
 * @param isWhole false if the sample may end in the middle of a line
 */
export function hasArrayRows(sample: string, isWhole: boolean, columns: readonly string[]): boolean {
  if (columns.length < 2 || OBJECTS.test(sample)) return false
  const lines = linesOf(isWhole ? sample : sample.slice(0, sample.lastIndexOf('\n') + 1))
  if (lines.length > 0 && lines.every(line => (lengthOf(line) ?? 0) >= columns.length)) return true
  const [first = ''] = linesOf(sample)
  const kind = kindOf(sample)
  const { end } = probeJson(first, kind)
  const isTable = end === 'complete' && kind === 'wrapped arrays' && lengthOf(first) !== undefined
  return (isTable || end === 'open') && probeJson(sample, kind).records > 0
}

/** Detects an array around the rows. In JSON Lines, an inner bracket starts the first element of a row instead. */
function kindOf(sample: string): RecordKind {
  const [first = '', second] = linesOf(sample)
  const isWrapped = /^\s*\[\s*(\[|\]\s*$)/.test(sample) && (second === undefined || lengthOf(first) === undefined)
  return isWrapped ? 'wrapped arrays' : 'arrays'
}

/** Yields each array as an object, up to the first malformed one. @throws {InputError} at that array */
export async function* arrayRows(texts: AsyncIterable<string>, options: ArrayOptions): AsyncGenerator<Row> {
  const { sample, columns, note } = options
  if (OBJECTS.test(sample)) {
    throw new InputError(
      1,
      'the input looks like JSON objects, which name their own fields: omit --columns, or use --format if it is CSV or TSV'
    )
  }
  let hasHeader = false
  for await (const record of jsonRows(texts, kindOf(sample))) {
    const row = rowOf(record, columns)
    if (columns.length === 1 || columns.some(name => row.fields[name] !== name)) yield row
    else if (!hasHeader) {
      hasHeader = true
      note(`skipped line ${row.line}, and any later row that has exactly the names of the columns`)
    }
  }
}

function rowOf({ line, json, fields: array }: Row, columns: readonly string[]): Row {
  const elements = Object.values(array)
  if (elements.length !== columns.length) {
    throw new InputError(
      line,
      `the array has ${count(elements.length, 'element')}, but --columns names ${columns.length} (${quotedList(columns)})`
    )
  }
  const members = elementTexts(json).map((text, index) => `${JSON.stringify(columns[index])}:${text}`)
  const fields = Object.fromEntries(columns.map((name, index) => [name, elements[index]]))
  return { line, json: `{${members.join(',')}}`, fields }
}

const linesOf = (text: string): string[] =>
  text
    .split('\n')
    .map(line => line.trim())
    .filter(line => line !== '' && line !== '\x1a')

/** Returns undefined if the line is not a JSON array. */
function lengthOf(line: string): number | undefined {
  if (!line.startsWith('[')) return undefined
  try {
    return (JSON.parse(line) as unknown[]).length
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}
