/**
 * Formats text in columns, for tables and help.
 *
 * Pure.
 */
import { printableLine } from './text.ts'

const WIDE =
  /[\p{Extended_Pictographic}\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}]/gu

/** The width of a string in terminal columns. East Asian characters and emoji take two, combining marks none. */
const widthOf = (text: string): number => [...text.replace(/\p{Mn}/gu, '')].length + (text.match(WIDE)?.length ?? 0)

/**
 * Formats a table. Missing cells are left empty. If the table is wider than the terminal, each row is printed as a
 * block instead, headed by its first cell.
 */
export function table(head: readonly string[], rows: readonly (readonly string[])[], columns = Infinity): string[] {
  const cells = rows.map(row => head.map((_, column) => printableLine(row[column] ?? '')))
  const widths = head.map((name, column) => Math.max(...[name, ...cells.map(row => row[column]!)].map(widthOf)))
  if (widths.reduce((sum, width) => sum + width + 2, -2) > columns) return blocks(head, cells)
  const pad = (text: string, column: number): string => text + ' '.repeat(widths[column]! - widthOf(text))
  return [head, ...cells].map(row => row.map(pad).join('  ').trimEnd())
}

function blocks([, ...names]: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const width = Math.max(...names.map(name => name.length))
  return rows.flatMap(([first, ...row]) => [
    first!,
    ...row.flatMap((cell, column) => (cell === '' ? [] : [`  ${names[column]!.padEnd(width)}  ${cell}`]))
  ])
}

/** With less room than this beside the names, descriptions go below them. */
const DESCRIPTION_COLUMNS_MIN = 24

/**
 * Formats names and descriptions in two columns, wrapping the descriptions to fit the terminal.
 * @param nameWidth the width of the first column, to align several lists
 */
export function definitionList(
  rows: readonly (readonly [string, string])[],
  columns = Infinity,
  nameWidth = Math.max(...rows.map(([name]) => name.length))
): string[] {
  const isBeside = columns - nameWidth - 4 >= DESCRIPTION_COLUMNS_MIN
  const indent = ' '.repeat(isBeside ? nameWidth + 4 : 6)
  return rows.flatMap(([name, description]) => {
    const [first, ...rest] = wrap(description.split(' '), columns - indent.length)
    const head = isBeside ? [`  ${name}`.padEnd(indent.length) + first!] : [`  ${name}`, indent + first!]
    return [...head, ...rest.map(line => indent + line)]
  })
}

/**
 * Fills lines of at most `width` columns with words. A word that is too long for any line is not broken.
 * @param indent starts every line but the first
 */
export function wrap(words: readonly string[], width: number, indent = ''): string[] {
  const lines = words.slice(0, 1)
  for (const word of words.slice(1)) {
    const longer = `${lines.at(-1)!} ${word}`
    if (longer.length > width) lines.push(indent + word)
    else lines[lines.length - 1] = longer
  }
  return lines
}
