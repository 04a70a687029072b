/**
 * Decides whether the quotation marks around delimiters or line breaks enclose a cell, or are text.
 *
 * Spreadsheets quote TSV like CSV, but many programs write TSV without any quoting. There, a cell that happens to start
 * with `"` seems to run to the next quotation mark, over any number of rows. So the lines of such a row are also
 * compared with the header.
 *
 * Pure.
 */
import { CELLS_MAX, isNumber, type SplitRow, widthOf } from './csv-syntax.ts'

/**
 * - `plain`: no cell contains a delimiter or line break that could be misread.
 * - `quoted`: a cell does, and the lines cannot be rows.
 * - `doubtful`: the lines could be rows, but the quoted cell is more likely.
 * - `rows`: the lines are most likely rows.
 */
export type QuotingVerdict = 'plain' | 'quoted' | 'doubtful' | 'rows'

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
  if (fit && hasLines && hasDelimiters && areAlike && !spanning.some(cell => cell.includes('"'))) return 'rows'
  const mayBeRows = count > 0 && (hasDelimiters || width === 1) && (hasLines || !fitsHeader)
  return isTsv && mayBeRows ? 'doubtful' : 'quoted'
}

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
