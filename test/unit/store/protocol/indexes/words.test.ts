/** The words of a search, and of a record. */
import { expect, test } from 'vitest'
import { isWord, recordWords, searchWords } from '../../../../../store/protocol/indexes/words.ts'

const wordsIn = (text: string): string[] => [...recordWords(text)].join('').split(' ').slice(0, -1)
const finds = (search: string, text: string): boolean =>
  searchWords(search).length > 0 && searchWords(search).every(word => wordsIn(text).includes(word))

test.each([
  ['c', 'C++'],
  ['cafe', 'CAFE\u0301'],
  ['lodz', 'Łódź'],
  ['istanbul', 'İSTANBUL'],
  ['strasse', 'Straße'],
  ['coeur', 'CŒUR'],
  ['tænder', 'taender'],
  ["м'яч", 'м\u02bcяч'],
  ['Hawai\u02bbi', 'Hawai’i'],
  ['cooperate', 'co\u00adoperate'],
  ['क्वीन', 'क्\u200dवीन'],
  ['bar', 'foo👩\u200d💻bar'],
  ['محمد', 'مُحَمَّد'],
  ['احمد', 'أحمد'],
  ['كتاب', 'كتـــاب'],
  ['שלום', 'שָׁלוֹם'],
  ['οδος', 'ΟΔΌΣ'],
  ['file', 'ﬁle'],
  ['abc', 'ＡＢＣ'],
  ['java', 'Java™'],
  ['bar', 'foo❤️bar'],
  ['한국', '한국'.normalize('NFD')],
  ['हिन्दी', 'हिन्दी भाषा'],
  ['京都', '東京都に行く'],
  ['都', '東京都'],
  ['ガイド', 'ｶﾞｲﾄﾞブック'],
  ['iphone', '新しいiPhoneです'],
  ['ภาษา', 'ภาษาไทย']
])('%s finds %s', (search, text) => expect(finds(search, text)).toBe(true))

test.each([
  ['', 'a'],
  ['*', '*'],
  ['\u200d', '👩\u200d💻'],
  ['data', 'database'],
  ['東都', '東京都'],
  ['京都', '東京、都'],
  ['カイト', 'ガイド'],
  ['ह', 'हिन्दी']
])('%j does not find %s', (search, text) => expect(finds(search, text)).toBe(false))

test('only the first 32 distinct words of a search count', () => {
  const words = Array.from({ length: 40 }, (_, at) => `w${at + 10}`)
  expect(searchWords(words.flatMap(word => [word, word]).join(' '))).toEqual(words.slice(0, 32))
})

test('a node accepts the words of every character', () => {
  const characters = Array.from({ length: 0x20000 }, (_, code) => String.fromCodePoint(code))
  const letters = characters.filter(character => /[\p{L}\p{N}\p{M}]/u.test(character))
  expect(wordsIn(letters.join(' ')).filter(word => !isWord(word))).toEqual([])
})
