/**
 * Finds unknown option names and suggests corrections. A misspelled option would otherwise be silently ignored.
 *
 * Pure.
 */

/** The edit distance between two words, counting insertions, deletions, substitutions and adjacent transpositions. */
function editDistance(a: string, b: string): number {
  const rows = [Array.from({ length: b.length + 1 }, (_, column) => column)]
  for (let line = 1; line <= a.length; line++) {
    const row = [line]
    const before = rows[line - 1]!
    for (let column = 1; column <= b.length; column++) {
      const same = a[line - 1] === b[column - 1]
      const swapped = line > 1 && column > 1 && a[line - 1] === b[column - 2] && a[line - 2] === b[column - 1]
      const swap = swapped ? rows[line - 2]![column - 2]! + 1 : Infinity
      row.push(Math.min(before[column - 1]! + (same ? 0 : 1), before[column]! + 1, row[column - 1]! + 1, swap))
    }
    rows.push(row)
  }
  return rows[a.length]![b.length]!
}

/**
 * The known name that was probably meant: at most a third of its letters differ, or one.
 * @param lengthMax longer names are allowed no more edits than a name of this length
 */
export function nearest(name: string, known: readonly string[], lengthMax = Infinity): string | undefined {
  // The distance takes memory for each letter, and the name may come from a request.
  if (known.every(candidate => name.length > 2 * candidate.length)) return undefined
  const given = name.toLowerCase()
  const [best] = known
    .map(candidate => ({ candidate, letters: editDistance(given, candidate.toLowerCase()) }))
    .sort((a, b) => a.letters - b.letters)
  return best !== undefined && best.letters <= Math.max(1, Math.floor(Math.min(best.candidate.length, lengthMax) / 3))
    ? best.candidate
    : undefined
}

/**
 * Returns an error message if an object has an unknown property name, or else undefined. Properties whose value is
 * undefined are ignored.
 * @param what the kind of name, such as 'option'
 * @param prefix precedes the names in the message
 */
export function unknownNameProblem(
  given: object,
  known: readonly string[],
  what = 'option',
  prefix = ''
): string | undefined {
  const name = Object.entries(given).find(([name, value]) => value !== undefined && !known.includes(name))?.[0]
  if (name === undefined) return undefined
  const meant = nearest(name, known)
  const question = meant === undefined ? '' : ` (did you mean '${prefix}${meant}'?)`
  return `unknown ${what} '${prefix}${name}'${question}; the ${what}s are ${known.join(', ')}`
}

/**
 * Like `unknownNameProblem`, but reports only near misses, for objects that may also have unrelated properties. A near
 * miss is accepted if the object has the known name too.
 */
export function misspelledNameProblem(given: object, known: readonly string[], prefix = ''): string | undefined {
  const has = (name: string | undefined): boolean =>
    name === undefined || (given as Record<string, unknown>)[name] !== undefined
  const name = Object.keys(given).find(name => !known.includes(name) && !has(nearest(name, known)))
  return name === undefined ? undefined : unknownNameProblem({ [name]: true }, known, 'option', prefix)
}
