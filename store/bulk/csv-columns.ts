/**
 * Gives each column of a CSV or TSV file its own name, so that a record keeps all its cells.
 *
 * Pure.
 */
import { quoted } from './input-error.ts'

/** The number of renamed columns that a note lists. */
const LISTED_MAX = 20

const nameOrNumber = (given: string, index: number): string => given || `column${index + 1}`

/**
 * The first column with a name keeps it, and later ones become `name_2`, `name_3` and so on. A column without a name is
 * named by its number. A suffix is skipped if the result is in the header in any case, because templates ignore case.
 */
export function columnNames(header: readonly string[]): string[] {
  const given = new Set(header)
  const taken = new Set(header.map(name => name.toLowerCase()))
  const lastSuffixes = new Map<string, number>()
  return header.map((cell, index) => {
    const name = nameOrNumber(cell, index)
    let suffix = lastSuffixes.get(name) ?? 1
    if (cell === '' ? !given.has(name) : !lastSuffixes.has(name)) {
      lastSuffixes.set(name, suffix)
      return name
    }
    do suffix++
    while (taken.has(`${name}_${suffix}`.toLowerCase()))
    if (cell !== '') lastSuffixes.set(name, suffix)
    taken.add(`${name}_${suffix}`.toLowerCase())
    return `${name}_${suffix}`
  })
}

/**
 * Says which columns have got a suffix, if any.
 * @param keyNames the fields of the key template
 */
export function renamingNote(
  header: readonly string[],
  names: readonly string[],
  keyNames: readonly string[]
): string | undefined {
  const renamed = [...header.keys()].filter(index => names[index] !== nameOrNumber(header[index]!, index))
  if (renamed.length === 0) return undefined
  const listed = renamed.slice(0, LISTED_MAX).map(index => `column ${index + 1} as ${quoted(names[index]!)}`)
  const more = renamed.length > LISTED_MAX ? `, and ${renamed.length - LISTED_MAX} more in the same way` : ''
  const inKey = keyNames.find(name => renamed.some(index => header[index]!.toLowerCase() === name.toLowerCase()))
  const key = inKey === undefined ? '' : `; the key uses the first column named ${quoted(inKey)}`
  return `the header repeats names, so records have ${listed.join(', ')}${more}${key}`
}
