/**
 * How well a record matches a search. A rank depends only on the record and the words, so every replica computes the same,
 * a cursor stays valid, and it says nothing about other records. Ranks are in cursors, so the formula must not change.
 *
 * Pure.
 */

/** Further occurrences of a word add nothing. */
const OCCURRENCES_MAX = 100
/** In the other fields, one occurrence in this many characters weighs a third of the maximum. */
const TYPICAL_LENGTH = 100
/** Makes each weight an integer, so that their sum does not depend on their order. */
const SCALE = 10_000

/**
 * Returns the column `words`: those of the first search field, a line break, and those of the others. Every word has a
 * space on each side.
 * @param fields the words of each search field, each followed by a space
 */
export const joinWords = ([first, ...others]: readonly string[]): string => ` ${first}\n ${others.join('')}`

/** Returns the function that ranks the column `words` of a matching record. */
export function rankerOf(words: readonly string[]): (column: string) => number {
  const needles = words.map(word => ` ${word} `)
  return column => {
    const end = column.indexOf('\n')
    const [first, others] = [column.slice(0, end), column.slice(end + 1)]
    let rank = 0
    for (const needle of needles) {
      const [inFirst, inOthers] = [occurrences(first, needle), occurrences(others, needle)]
      // From 2 to 6, by the word's share of the first field, and less than 1 for all other fields together.
      const share = (inFirst * (needle.length - 1)) / first.length
      const weight = (inFirst === 0 ? 0 : 2 + 4 * share) + inOthers / (inOthers + 1 + others.length / TYPICAL_LENGTH)
      rank += Math.round(SCALE * weight)
    }
    return rank
  }
}

function occurrences(text: string, needle: string): number {
  let count = 0
  for (let at = text.indexOf(needle); at >= 0 && count < OCCURRENCES_MAX; at = text.indexOf(needle, at + 1)) count++
  return count
}
