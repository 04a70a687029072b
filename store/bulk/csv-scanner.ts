/**
 * Reads the rows of a stream of CSV or TSV text, in bounded memory, and numbers their lines. In TSV, a line with a stray
 * quotation mark is read again without quoting.
 *
 * Pure.
 */
import { WIRE_LIMITS } from '../protocol/client-messages.ts'
import type { Layout } from './csv-layout.ts'
import { CONVINCING, evidenceIn, evidenceOf, verdictOn } from './csv-quotes.ts'
import { CELLS_MAX, lineAt, type SplitRow, splitRows, widthOf } from './csv-syntax.ts'
import { lineBreaksIn } from './decoding.ts'
import { InputError, quoted } from './input-error.ts'
import { RECORD_TEXT_MAX } from './row.ts'

/** Quoting can double the length of a value. */
const ROW_BYTES_MAX = WIRE_LIMITS.valueBytesMax + RECORD_TEXT_MAX

export interface ScannedRow extends Pick<Reading, 'cells' | 'text' | 'doubt'> {
  /** The 1-based line on which the row starts. */
  readonly line: number
  /** The line ending; empty if the file ends without one. */
  readonly ending: string
}

interface Reading extends SplitRow {
  /** `text`: an opening quotation mark was read as text. `joined`: a quoted cell contains what may be other cells. */
  readonly doubt?: 'text' | 'joined' | undefined
}

/**
 * Yields the rows from the header on, up to the first malformed row.
 * @param texts no text may end between a CR and its LF
 * @param sample the start of the text
 * @param quoting whether quotation marks enclose cells; undefined to detect that in TSV
 * @throws {InputError} at that row
 */
export async function* scanRows(
  texts: AsyncIterable<string>,
  layout: Layout,
  sample: string,
  quoting: boolean | undefined
): AsyncGenerator<ScannedRow> {
  const scanner = new Scanner(layout, sample, quoting)
  try {
    for await (const text of texts) if (scanner.append(text)) yield* scanner.take(false)
  } catch (error) {
    // The rows before a decoding error are still imported.
    if (error instanceof InputError && error.line > scanner.line) yield* scanner.take(false)
    throw error
  }
  yield* scanner.take(true)
}

class Scanner {
  readonly #layout: Layout
  readonly #sample: string
  readonly #quoting: boolean | undefined
  /** The text that has not been returned yet. */
  #pending: Buffer[] = []
  #pendingBytes = 0
  /** An incomplete row is parsed again only when the text has doubled, so that a long row takes linear time. */
  #retryBytes = 0
  #line = 1
  /** The number of columns; 0 until the header has been read. */
  #width = 0
  /** True from the header of a TSV file on, until the file shows that its writer quotes cells. */
  #mayBeUnquoted = false
  /** The evidence that the writer quotes: in the rows so far, and in the sample once that is needed. */
  #evidence = 0
  #sampleEvidence: number | undefined

  constructor(layout: Layout, sample: string, quoting: boolean | undefined) {
    this.#layout = layout
    this.#sample = sample
    this.#quoting = quoting
    if (layout.columns === undefined) return
    this.#width = layout.columns.length
    this.#mayBeUnquoted = quoting === undefined && layout.delimiter === '\t'
  }

  /** The line on which the next row starts. */
  get line(): number {
    return this.#line
  }

  /** Returns whether it is time to call `take`. */
  append(text: string): boolean {
    const bytes = Buffer.from(text)
    this.#pending.push(bytes)
    this.#pendingBytes += bytes.length
    return this.#pendingBytes >= this.#retryBytes
  }

  /** Yields each complete row. */
  *take(isLast: boolean): Generator<ScannedRow> {
    const all = Buffer.concat(this.#pending)
    const lines = isLast ? all : all.subarray(0, Math.max(all.lastIndexOf('\n'), all.lastIndexOf('\r')) + 1)
    let start = 0
    for (; this.#line < this.#layout.line && start < lines.length; this.#line++)
      start = lineAt(lines, start, this.#layout).end
    let rows = splitRows(lines, start, this.#layout, this.#quoting !== false)
    for (let next = rows.next(); next.done !== true; next = rows.next()) {
      const row = next.value
      const mayClose = row.stray === 'unclosed' && !isLast
      if (mayClose && all.length - start <= ROW_BYTES_MAX) break
      const reading = row.stray === undefined ? this.#read(row, lines, start) : this.#readStray(row, lines, isLast)
      if (reading === undefined) break
      yield this.#accept(reading)
      start = reading.end
      if (start !== row.end) rows = splitRows(lines, start, this.#layout, true)
    }
    this.#pending = [all.subarray(start)]
    this.#pendingBytes = all.length - start
    if (this.#pendingBytes > ROW_BYTES_MAX) throw this.#tooLarge()
    this.#retryBytes = Math.min(2 * this.#pendingBytes, ROW_BYTES_MAX + 1)
  }

  #read(row: SplitRow, lines: Buffer, start: number): Reading {
    if (this.#quoting !== undefined || this.#width === 0) return row
    const verdict = verdictOn(row, this.#layout.delimiter, this.#width)
    if (verdict === 'quoted') this.#mayBeUnquoted = false
    if (this.#mayBeUnquoted) this.#evidence += evidenceOf(row, verdict)
    if (verdict === 'quoted' || verdict === 'plain') return row
    const areRows = this.#mayBeUnquoted && (verdict === 'rows' || (verdict === 'either' && !this.#writerQuotes()))
    return areRows ? { ...lineAt(lines, start, this.#layout), doubt: 'text' } : { ...row, doubt: 'joined' }
  }

  #writerQuotes(): boolean {
    return (
      this.#evidence >= CONVINCING || (this.#sampleEvidence ??= evidenceIn(this.#sample, this.#width)) >= CONVINCING
    )
  }

  /**
   * Accepts the line as a row of unquoted TSV, unless free text follows it instead of another row.
   * @returns undefined if more text is needed
   */
  #readStray(row: SplitRow, lines: Buffer, isLast: boolean): Reading | undefined {
    if (this.#mayBeUnquoted) {
      let next = lineAt(lines, row.end, this.#layout)
      while (next.text.trim() === '' && next.end < lines.length) next = lineAt(lines, next.end, this.#layout)
      const isEnd = next.text.trim() === ''
      if (isEnd && !isLast) return undefined
      this.#evidence -= CONVINCING
      if (isEnd || next.cells.length > 1 || this.#width === 1) return { ...row, doubt: 'text' }
    }
    if (row.stray === 'unclosed' && !isLast) throw this.#tooLarge()
    const problem =
      row.stray === 'unclosed'
        ? 'a quotation mark opens a field that is never closed'
        : `a quotation mark is unmatched in ${quoted(row.text.trim())}; inside a quoted field, write it as ""`
    const ifJson = /^\s*[[{]/.test(row.text) ? 'if the input is JSON, use --format json; ' : ''
    const ifText = 'if quotation marks are ordinary text in this file, use --quoting off'
    throw new InputError(this.#line, `${problem}; ${ifJson}${ifText}`)
  }

  #accept({ cells, text, doubt }: Reading): ScannedRow {
    const line = this.#line
    if (cells.length >= CELLS_MAX || cells.reduce((sum, cell) => sum + cell.length, 0) > RECORD_TEXT_MAX)
      throw this.#tooLarge()
    if (this.#width === 0) {
      this.#width = widthOf(cells)
      this.#mayBeUnquoted = this.#quoting === undefined && this.#layout.delimiter === '\t' && !text.startsWith('"')
    }
    this.#line += lineBreaksIn(text)
    return { line, cells, text, doubt, ending: /\r?\n?$/.exec(text.slice(-2))![0] }
  }

  #tooLarge(): InputError {
    return new InputError(
      this.#line,
      'the row is larger than 8 MiB, or a quotation mark opens a field that is never closed'
    )
  }
}
