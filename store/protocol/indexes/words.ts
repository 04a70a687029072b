/**
 * Splits text into the words of a search. A word is a run of letters and digits, without case and accents. A record in a
 * script without spaces has each character and each pair as a word, and a search uses the pairs.
 *
 * Invariant: a word has only the ASCII characters a to z and 0 to 9, besides others than ASCII, so it is never syntax.
 *
 * Pure. Every pattern here matches a bounded length, because the cost of normalizing a run of marks is quadratic, and a
 * long match can overflow the stack of the pattern matcher.
 */
import { createHash } from 'node:crypto'
import { INDEX_LIMITS } from './limits.ts'

/** A longer word is replaced by `DIGEST_SIGN` and its hash. */
const WORD_LENGTH_MAX = 64
const DIGEST_SIGN = '¤'

/** Unicode counts some apostrophes as letters, such as the Ukrainian one. They end a word, as the one on a keyboard does. */
const LETTER = String.raw`[[\p{L}\p{N}\p{M}]--[\u02b9-\u02bf]]`
/** The soft hyphen and the joiners are invisible, so they do not end a word. */
const INVISIBLE = String.raw`[\u00ad\u200d\u2060]`
/** The voicing marks of half-width kana are letters, although they decompose to marks. */
const MARK = String.raw`[\p{M}\uff9e\uff9f]`
const UNSPACED = String.raw`[[\p{sc=Han}\p{sc=Hiragana}\p{sc=Katakana}\u30fc\uff70\p{sc=Thai}\p{sc=Lao}\p{sc=Khmer}\p{sc=Myanmar}]&&${LETTER}]`
/** One character of a script without spaces, or a piece of a word. */
const PIECE = new RegExp(`(${UNSPACED}${MARK}{0,30})|[[${LETTER}${INVISIBLE}]--${UNSPACED}]{1,256}`, 'gv')

/** The general combining marks and variation selectors. The marks of particular scripts are often vowels, and stay. */
const ACCENTS = String.raw`[\u0300-\u036f\u1ab0-\u1aff\u1dc0-\u1dff\u20d0-\u20ff\ufe00-\ufe0f\ufe20-\ufe2f\u{e0100}-\u{e01ef}]`
/** Hebrew and Arabic are mostly written without their marks, and without the tatweel, which only stretches a word. */
const OPTIONAL_MARKS = String.raw`[[\p{M}&&[\u0590-\u06ff\u0870-\u08ff]]\u0640]`
/** A decomposition can also yield punctuation, as that of ½ does. */
const IGNORED = new RegExp(`[${ACCENTS}${OPTIONAL_MARKS}[^${LETTER}]]`, 'gv')

/** Unicode does not decompose æ, œ and letters with a stroke, and only the end of a word has the final sigma. */
const BASE_LETTERS: Readonly<Record<string, string>> = Object.freeze({
  æ: 'ae',
  œ: 'oe',
  ø: 'o',
  ł: 'l',
  đ: 'd',
  ħ: 'h',
  ς: 'σ'
})

const NOT_ASCII = /[^\0-\x7f]/
const LONG_WORD = new RegExp(`(?:^| )[^ ]{${WORD_LENGTH_MAX + 1}}`)
const WORD = new RegExp(`^${DIGEST_SIGN}?[[a-z0-9][${LETTER}--\\p{ASCII}]]{1,${WORD_LENGTH_MAX}}$`, 'v')

/** Text up to this length is split in one step. */
const SHORT_TEXT_MAX = 16_384

/** True for every word that this file returns. */
export const isWord = (word: unknown): word is string => typeof word === 'string' && WORD.test(word)

/** Returns the words that a record must have to match a search. */
export function searchWords(text: string): string[] {
  const words = new Set<string>()
  for (const word of wordsOf(text, 'search')) if (words.add(word).size === INDEX_LIMITS.searchWordsMax) break
  return [...words].sort()
}

/** Yields the words of a record's text in portions of bounded size. Each word is followed by a space. */
export function* recordWords(text: string): Generator<string, void> {
  // This path takes a fifth of the time of the general one.
  if (text.length <= SHORT_TEXT_MAX && !NOT_ASCII.test(text)) {
    const words = `${text.toLowerCase()} `.replace(/[^a-z0-9]+/g, ' ').trimStart()
    if (!LONG_WORD.test(words)) return yield words
  }
  let portion: string[] = []
  for (const word of wordsOf(text, 'record')) {
    if (portion.push(word) < SHORT_TEXT_MAX / 16) continue
    yield `${portion.join(' ')} `
    portion = []
  }
  if (portion.length > 0) yield `${portion.join(' ')} `
}

function* wordsOf(text: string, use: 'record' | 'search'): Generator<string, void> {
  /** What the current run has not yielded yet. */
  let pending = ''
  /** The previous character, if the current run is in a script without spaces. */
  let previous: string | undefined
  let end = 0
  for (const { 0: piece, 1: character, index } of text.matchAll(PIECE)) {
    if (index > end || (character === undefined) !== (previous === undefined)) {
      if (pending !== '') yield bounded(pending)
      pending = ''
      previous = undefined
    }
    end = index + piece.length
    const folded = fold(piece)
    if (character === undefined) {
      pending = (pending.length > SHORT_TEXT_MAX ? bounded(pending) : pending) + folded
      continue
    }
    if (use === 'record') yield bounded(folded)
    // A search needs a character by itself only if it is in no pair.
    else pending = previous === undefined ? folded : ''
    if (previous !== undefined) yield bounded(previous + folded)
    previous = folded
  }
  if (pending !== '') yield bounded(pending)
}

function fold(piece: string): string {
  if (!NOT_ASCII.test(piece)) return piece.toLowerCase()
  // The detour through upper case equates ß with ss. Accents go first, because one of them is a letter in upper case.
  const plain = piece.normalize('NFKD').replace(IGNORED, '').toLowerCase().toUpperCase().toLowerCase()
  return plain.replace(/[æœøłđħς]/g, letter => BASE_LETTERS[letter]!)
}

function bounded(word: string): string {
  if (word.length <= WORD_LENGTH_MAX) return word
  return DIGEST_SIGN + createHash('sha256').update(word).digest('hex').slice(0, 32)
}
