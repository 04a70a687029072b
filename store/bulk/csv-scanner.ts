/**
 * Splits a stream of CSV or TSV text into rows, in bounded memory, and decides what its quotation marks mean.
 *
 * Spreadsheets quote TSV like CSV, but many programs write TSV without any quoting. There, a cell that happens to start
 * with `"` seems to run to the next quotation mark, over any number of rows. So if a quoted cell contains tabs or line
 * breaks, the scanner also reads its lines as separate rows, and takes the reading that fits the header. If both fit,
 * it reports the doubt.
 *
 * Pure.
 */
import { WIRE_LIMITS } from '../protocol/client-messages.ts'
import type { Layout } from './csv-layout.ts'
import { CELLS_MAX, isNumber, type Quotes, type SplitRow, splitRow, widthOf } from './csv-syntax.ts'
import { lineBreaksIn } from './decoding.ts'
import { InputError, quoted } from './input-error.ts'
import { RECORD_TEXT_MAX } from './row.ts'

/** Maximum number of characters in a row. Quoting can double the length of a value. */
const ROW_LENGTH_MAX = WIRE_LIMITS.valueBytesMax + RECORD_TEXT_MAX

const IF_TEXT = 'if quotation marks are ordinary text in this file, use --quoting off'

export interface ScannedRow {
  /** The 1-based line on which the row starts. */
  readonly line: number
  /** The row as it is written, with its line ending. */
  readonly text: string
  readonly cells: readonly string[]
  /** The line ending; empty if the file ends without one. */
  readonly ending: string
  /** `text`: an opening quotation mark was read as text. `joined`: a quoted cell contains what may be other cells. */
  readonly doubt: 'text' | 'joined' | undefined
}

type Reading = SplitRow & Partial<Pick<ScannedRow, 'doubt'>>

/** What the lines of a row look like if each is read as a row of its own. */
interface Lines {
  readonly count: number
  /** The total number of delimiters. */
  readonly delimiters: number
  /** Whether the lines have the same number of cells, and one for every column. */
  readonly areFull: boolean
  /** Whether each line has at least two cells. */
  readonly areSplit: boolean
  /** The kinds of the lines' first cells. */
  readonly starts: ReadonlySet<'blank' | 'number' | 'text'>
}

/**
 * Yields the rows from the header on, up to the first malformed row.
 * @param texts no text may end between a CR and its LF
 * @param quoting whether quotation marks enclose cells; undefined to detect that in TSV
 * @throws {InputError} at that row
 */
export async function* scanRows(
  texts: AsyncIterable<string>,
  layout: Layout,
  quoting: boolean | undefined
): AsyncGenerator<ScannedRow> {
  const scanner = new Scanner(layout, quoting)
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
  readonly #quoting: boolean | undefined
  /** The text that has not been returned yet. */
  #text = ''
  #line = 1
  #isLast = false
  /** An incomplete row is split again only when the text has doubled, so that a long row takes linear time. */
  #retryLength = 0
  /** The number of columns; 0 until the header has been read. */
  #width = 0
  /** Whether the file has shown that its writer quotes cells. */
  #isQuoted = false

  constructor(layout: Layout, quoting: boolean | undefined) {
    this.#layout = layout
    this.#quoting = quoting
  }

  /** The line on which the next row starts. */
  get line(): number {
    return this.#line
  }

  /** Returns whether it is time to call `take`. */
  append(text: string): boolean {
    this.#text += text
    return this.#text.length >= this.#retryLength
  }

  /** Yields each complete row. */
  *take(isLast: boolean): Generator<ScannedRow> {
    this.#isLast = isLast
    let start = 0
    while (start < this.#text.length) {
      const isAboveHeader = this.#line < this.#layout.line
      const row = isAboveHeader ? this.#split(start, 'nothing') : this.#read(start)
      if (row === undefined) break
      const text = this.#text.slice(start, row.end)
      if (!isAboveHeader) yield this.#accept(row, text)
      this.#line += row.spans === 'lines' ? lineBreaksIn(text) : 1
      start = row.end
    }
    this.#text = this.#text.slice(start)
    if (this.#text.length > ROW_LENGTH_MAX) throw this.#tooLarge()
    this.#retryLength = Math.min(2 * this.#text.length, ROW_LENGTH_MAX + 1)
  }

  #accept({ cells, ending, stray, doubt }: Reading, text: string): ScannedRow {
    if (stray !== undefined && doubt === undefined) {
      const problem = stray.isClosed
        ? `a quotation mark is unmatched in ${quoted(stray.cell)}; inside a quoted field, write it as ""`
        : 'a quotation mark opens a field that is never closed'
      throw new InputError(this.#line, `${problem}; ${IF_TEXT}`)
    }
    if (cells.length > CELLS_MAX || cells.reduce((sum, cell) => sum + cell.length, 0) > RECORD_TEXT_MAX)
      throw this.#tooLarge()
    if (text.includes('\0'))
      throw new InputError(this.#line, 'the row contains a NUL character; the file is damaged, or needs --encoding')
    if (this.#width === 0) {
      this.#width = widthOf(cells)
      this.#isQuoted = text.startsWith('"')
    }
    return { line: this.#line, text, cells, ending, doubt }
  }

  #split(start: number, quotes: Quotes): SplitRow | undefined {
    return splitRow(this.#text, start, this.#layout, quotes, this.#isLast)
  }

  /** Returns undefined if more text is needed. */
  #read(start: number): Reading | undefined {
    const row = this.#split(start, this.#quoting === false ? 'nothing' : 'anything')
    if (this.#quoting !== undefined || this.#width === 0) return row
    const isTsv = this.#layout.delimiter === '\t'
    const mayBeUnquoted = isTsv && !this.#isQuoted
    if (row === undefined)
      return mayBeUnquoted && this.#text.length - start > ROW_LENGTH_MAX ? this.#readUnclosed(start, row) : undefined
    if (row.stray !== undefined) return mayBeUnquoted ? this.#readUnclosed(start, row) : row
    if (row.spans === 'lines' || (row.spans === 'cells' && isTsv)) return this.#readSpanning(start, row, mayBeUnquoted)
    return row
  }

  /** Reads a line whose quotation mark does not close properly as a row, unless free text follows instead of a row. */
  #readUnclosed(start: number, asQuoted: SplitRow | undefined): Reading | undefined {
    const line = this.#split(start, 'cell')
    if (line === undefined) return undefined
    const nextLine = /[\r\n]*([^\t\r\n]*)(.?)/sy
    nextLine.lastIndex = line.end
    const [, cell, after] = nextLine.exec(this.#text)!
    if (after === '' && !this.#isLast) return undefined
    return after === '\t' || cell === '' || this.#width === 1 ? { ...line, doubt: 'text' } : asQuoted
  }

  /** Chooses between the readings of a row whose quoted cells contain delimiters or line breaks. */
  #readSpanning(start: number, row: SplitRow, mayBeUnquoted: boolean): Reading {
    const lines = this.#linesOf(start, row.end)
    const fits = widthOf(row.cells) <= this.#width
    if (lines === undefined || lines.delimiters < row.cells.length) {
      // A stray quotation mark in the last column and one in the first enclose no delimiter, but make the row too wide.
      if (!fits && mayBeUnquoted && lines?.areFull === true) return this.#readLine(start)
      this.#isQuoted ||= fits
      return row
    }
    const spanning = row.cells.filter(cell => /[\t\r\n]/.test(cell))
    const looksDeliberate = spanning.length > 1 || spanning[0]!.includes('"')
    // Two lines of two cells are too little evidence, unless they are numbered.
    const areRecords =
      lines.count > 1 &&
      lines.areFull &&
      !looksDeliberate &&
      (lines.starts.size === 1 || !lines.starts.has('blank')) &&
      (lines.count > 2 || this.#width > 2 || (lines.starts.size === 1 && lines.starts.has('number')))
    if (!mayBeUnquoted) return areRecords ? { ...row, doubt: 'joined' } : row
    const isFull = fits && row.cells.length >= this.#width
    const areRows = isFull ? areRecords : lines.areFull || (fits && lines.count > 1 && lines.areSplit)
    return areRows ? this.#readLine(start) : { ...row, doubt: 'joined' }
  }

  #readLine(start: number): Reading {
    return { ...this.#split(start, 'cell')!, doubt: 'text' }
  }

  /** Describes the non-blank lines. Returns undefined if one is wider than the header, and so cannot be a row. */
  #linesOf(start: number, end: number): Lines | undefined {
    const lines = {
      count: 0,
      delimiters: 0,
      areFull: true,
      areSplit: true,
      starts: new Set<'blank' | 'number' | 'text'>()
    }
    let firstLength: number | undefined
    for (let at = start; at < end; ) {
      const { cells, end: next } = this.#split(at, 'cell')!
      at = next
      const width = widthOf(cells)
      if (width > this.#width) return undefined
      lines.delimiters += cells.length - 1
      if (width === 0) continue
      lines.count++
      lines.areFull &&= cells.length >= this.#width && cells.length === (firstLength ??= cells.length)
      lines.areSplit &&= cells.length > 1
      lines.starts.add(cells[0] === '' ? 'blank' : isNumber(cells[0]!) ? 'number' : 'text')
    }
    return lines
  }

  #tooLarge(): InputError {
    return new InputError(
      this.#line,
      'the row is larger than 8 MiB, or a quotation mark opens a field that is never closed'
    )
  }
}
