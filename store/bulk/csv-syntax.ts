/**
 * Splits one row of CSV or TSV text into cells (RFC 4180). A row may end with LF, CR LF or CR, and a quotation mark
 * inside an unquoted cell is text, as in `5" nail`.
 *
 * Pure.
 */

/** Further cells are not kept. The names of this many columns alone would exceed the size limit of a value. */
export const CELLS_MAX = 2 ** 20

const [NEWLINE, RETURN] = [0x0a, 0x0d]

export interface Dialect {
  readonly delimiter: string
  /** True if a space follows every delimiter in the header, as in `a, b, c`. All cells are then trimmed. */
  readonly padded: boolean
}

/**
 * What the quotation marks around a cell may enclose. With `cell`, they must close before the next delimiter or line
 * break. Quotation marks that enclose anything else are text.
 */
export type Quotes = 'anything' | 'cell' | 'nothing'

export interface SplitRow {
  readonly cells: readonly string[]
  /** The position after the row and its line ending. */
  readonly end: number
  /** The line ending; empty if the text ends without one. */
  readonly ending: string
  /** Whether a quoted cell contains a line break, or otherwise a delimiter. */
  readonly spans: 'lines' | 'cells' | undefined
  /** The first cell that starts with a quotation mark but is not properly quoted. It is kept as it is written. */
  readonly stray: { readonly cell: string; readonly isClosed: boolean } | undefined
}

/**
 * @param isLast whether the file ends with `text`. If not, `text` must not end between a CR and its LF.
 * @returns undefined if the row continues after the end of `text`
 */
export function splitRow(
  text: string,
  start: number,
  { delimiter, padded }: Dialect,
  quotes: Quotes,
  isLast: boolean
): SplitRow | undefined {
  const cells: string[] = []
  let spans: SplitRow['spans']
  let stray: SplitRow['stray']
  // A file that was appended to another starts with its own byte order mark.
  let from = text[start] === '\ufeff' ? start + 1 : start
  for (;;) {
    let to = cellEnd(text, from, delimiter)
    let cell = padded ? text.slice(from, to).trim() : text.slice(from, to)
    if (quotes !== 'nothing' && cell.startsWith('"')) {
      const open = text.indexOf('"', from)
      const close = closingQuote(text, open + 1)
      const after = close < 0 ? text.length : cellEnd(text, close + 1, delimiter)
      if (quotes === 'anything' && after === text.length && !isLast) return undefined
      const endsCell = close >= 0 && (after === close + 1 || (padded && text.slice(close + 1, after).trim() === ''))
      if (endsCell && (after === to || quotes === 'anything')) {
        cell = undoubled(text.slice(open + 1, close))
        if (after > to) spans = /[\r\n]/.test(cell) ? 'lines' : (spans ?? 'cells')
        to = after
      } else if (delimiter !== '\t' || close < 0 || after > to) {
        // Many programs write TSV without any quoting, so `"Big" Ben` is an ordinary cell there.
        stray ??= { cell, isClosed: close >= 0 }
      }
    }
    if (cells.length < CELLS_MAX) cells.push(cell)
    else if (cell.trim() !== '') cells[CELLS_MAX] = cell
    if (to === text.length) return isLast ? { cells, end: to, ending: '', spans, stray } : undefined
    if (text[to] !== delimiter) {
      const ending = text.startsWith('\r\n', to) ? '\r\n' : text[to]!
      return { cells, end: to + ending.length, ending, spans, stray }
    }
    from = to + 1
  }
}

/** The number of cells, ignoring trailing blank cells. */
export const widthOf = (cells: readonly string[]): number => cells.findLastIndex(cell => cell.trim() !== '') + 1

export const isNumber = (cell: string): boolean => /^[-+]?\d[\d.,]*$/.test(cell)

/** The position of the next delimiter or line break, or the end of the text. */
function cellEnd(text: string, from: number, delimiter: string): number {
  const separator = delimiter.charCodeAt(0)
  for (let at = from; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === separator || code === NEWLINE || code === RETURN) return at
  }
  return text.length
}

/** The position of the next quotation mark that is not doubled, or -1. */
function closingQuote(text: string, from: number): number {
  let at = text.indexOf('"', from)
  while (at >= 0 && text[at + 1] === '"') at = text.indexOf('"', at + 2)
  return at
}

/** Replaces `""` with `"`. It works in pieces, because `replaceAll` takes 32 bytes or more for each match. */
const undoubled = (text: string): string =>
  text.includes('"') ? text.replace(/(?:[^"]|""){1,4096}/g, piece => piece.split('""').join('"')) : text
