/**
 * Decides whether the quotation marks around delimiters or line breaks enclose a cell, or are text.
 *
 * Spreadsheets quote TSV like CSV, but many programs write TSV without any quoting. There, a cell that happens to start
 * with `"` seems to run to the next quotation mark, over any number of rows. So the lines of such a row are also
 * compared with the header. If both readings fit, the rest of the file decides: it may show that its writer quotes.
 *
 * Pure.
 */
import { CELLS_MAX, isNumber, type SplitRow, splitRows, widthOf } from './csv-syntax.ts'

/**
 * - `plain`: no cell contains a delimiter or line break that could be misread.
 * - `quoted`: a cell does, and the lines cannot be rows.
 * - `doubtful`: the lines could be rows, but the quoted cell is more likely.
 * - `either`: both readings fit the header. The lines are most likely rows, unless the file's writer quotes.
 * - `rows`: the lines are most likely rows.
 */
export type QuotingVerdict = 'plain' | 'quoted' | 'doubtful' | 'either' | 'rows'

/** The evidence from which a writer is taken to quote. One row can give that much, for or against. */
export const CONVINCING = 3
/** Only the start of a cell, and only the first cells with quotation marks, are searched for in their row. */
const EXAMINED = Object.freeze({ length: 1024, cells: 16 })

/** @param width the number of columns */
export function verdictOn({ cells, text }: SplitRow, delimiter: string, width: number): QuotingVerdict {
  if (!text.includes('"')) return 'plain'
  const isTsv = delimiter === '\t'
  const spanning = cells.filter(cell => (isTsv ? /[\t\r\n]/ : /[\r\n]/).test(cell))
  if (spanning.length === 0) return 'plain'
  const hasLines = spanning.some(cell => /[\r\n]/.test(cell))
  const hasDelimiters = spanning.some(cell => cell.includes(delimiter))

  const fitsHeader = cells.length >= width && widthOf(cells) <= width
  // In a file with short rows, the joined lines are short too.
  const cellsMin = hasLines && cells.length > 1 ? Math.min(width, cells.length) : width
  const { count, fit, kinds } = linesOf(text, delimiter, cellsMin, width)
  if (fit && !fitsHeader) return 'rows'
  // Both readings fit, so ask for more: lines that start alike, and no escaped quotation mark. Two lines of two cells
  // are too little evidence, unless they are numbered.
  const areAlike = kinds.size === 1 && (count > 2 || width > 2 || kinds.has('number'))
  if (fit && hasLines && hasDelimiters && areAlike && !spanning.some(cell => cell.includes('"')))
    return hasMixedLineBreaks(text) ? 'doubtful' : 'either'
  const mayBeRows = count > 0 && (hasDelimiters || width === 1) && (hasLines || !fitsHeader)
  return isTsv && mayBeRows ? 'doubtful' : 'quoted'
}

/**
 * Weighs what a row of TSV says about its writer. One that quotes doubles every quotation mark in a cell, and one that
 * does not leaves them as they are. A cell in quotation marks that needs none says little, as it may be a quotation.
 */
export function evidenceOf({ cells, text, stray }: SplitRow, verdict: QuotingVerdict): number {
  if (!text.includes('"')) return 0
  const marked = cells.filter(cell => cell.includes('"')).slice(0, EXAMINED.cells)
  const isEscaped = (cell: string): boolean =>
    text.includes(`"${cell.slice(0, EXAMINED.length).replaceAll('"', '""')}${cell.length > EXAMINED.length ? '' : '"'}`)
  if (stray !== undefined || verdict === 'rows' || !marked.every(isEscaped)) return -CONVINCING
  if (marked.length > 0 || verdict === 'quoted' || verdict === 'doubtful') return CONVINCING
  return verdict === 'either' ? 0 : 1
}

/** Sums up the evidence in the first lines of a TSV file. */
export function evidenceIn(sample: string, width: number): number {
  let evidence = 0
  for (const row of splitRows(Buffer.from(sample), 0, { delimiter: '\t', padded: false }, true)) {
    // The sample may end inside a quoted cell.
    if (row.stray === 'unclosed') break
    evidence += evidenceOf(row, verdictOn(row, '\t', width))
  }
  return evidence
}

/**
 * - `needed`: a quoted cell contains a quotation mark, a delimiter or a line break.
 * - `all`: there are several cells, and each is quoted.
 * - `needless`: a cell is quoted without need, so its quotation marks may have been text.
 * - `text`: an unquoted cell contains a quotation mark, which a writer that quotes would have doubled.
 */
export type QuoteUse = 'needed' | 'all' | 'needless' | 'text'

/** Returns how a row that was read with quoting uses quotation marks. */
export function quoteUsesIn({ cells, text }: Pick<SplitRow, 'cells' | 'text'>, delimiter: string): QuoteUse[] {
  if (!text.includes('"')) return []
  if (cells.some(cell => cell.includes(delimiter) || /[\r\n]/.test(cell))) return ['needed']
  const written = text.split(delimiter, cells.length)
  const uses = cells.map((cell, index): QuoteUse | undefined => {
    const isQuoted = written[index]!.trim() !== cell.trim()
    if (cell.includes('"')) return isQuoted ? 'needed' : 'text'
    return isQuoted ? 'needless' : undefined
  })
  if (uses.length > 1 && uses.every(use => use === 'needless')) return ['all']
  return [...new Set(uses)].filter(use => use !== undefined)
}

/** The rows of a file end alike, so another kind of line break, such as Excel's LF before CR LF, is inside a cell. */
const hasMixedLineBreaks = (text: string): boolean =>
  [/\r\n/, /\r(?!\n)/, /(?<!\r)\n/].filter(kind => kind.test(text)).length > 1

interface Lines {
  /** The number of non-blank lines before the first one that is wider than the header. */
  count: number
  /** Whether each line has the cells of a row. */
  fit: boolean
  /** The kinds of the lines' first cells. */
  readonly kinds: Set<'blank' | 'number' | 'text'>
}

function linesOf(text: string, delimiter: string, cellsMin: number, width: number): Lines {
  const lines: Lines = { count: 0, fit: true, kinds: new Set() }
  for (const [line] of text.matchAll(/[^\r\n]+/g)) {
    if (line.trim() === '') continue
    const cells = line.split(delimiter, CELLS_MAX)
    if (widthOf(cells) > width) return { ...lines, fit: false }
    const first = cells[0]!.replace(/^"|"$/g, '')
    lines.count++
    lines.fit &&= cells.length >= cellsMin
    lines.kinds.add(first === '' ? 'blank' : isNumber(first) ? 'number' : 'text')
  }
  return lines
}
