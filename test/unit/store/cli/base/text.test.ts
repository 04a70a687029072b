/** Tests the CLI's text helpers: escaping, tables, suggestions for typos, and nohup detection. */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { outlivesTerminal } from '../../../../../store/cli/base/hangup.ts'
import { definitionList, table } from '../../../../../store/cli/base/table.ts'
import { jsonLine, suggestWord, printableFields, printableLine } from '../../../../../store/cli/base/text.ts'
import { count, duration, list } from '../../../../../membership/base/words.ts'

const CONTROL_CHARACTERS = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/u

describe('escaping', () => {
  test.each([
    ['plain text, and what is beyond ASCII', 'Zoë 東京 🙂 C:\\temp', 'Zoë 東京 🙂 C:\\temp'],
    ['a colour', '\u001b[31mred', '\\x1b[31mred'],
    ['lines and tabs', 'a\r\n\tb', 'a\\r\\n\\tb'],
    ['control characters of eight bits', '\u009b2J', '\\u009b2J'],
    ['a change of direction', 'abc\u202edcb', 'abc\\u202edcb']
  ])('%s', (_name, text, shown) => {
    expect(printableLine(text)).toBe(shown)
    expect(printableLine(Buffer.from(text))).toBe(shown)
  })

  test('escapes invalid UTF-8 between valid characters', () => {
    expect(printableLine(Buffer.from([0x61, 0xff, 0xc3, 0xa4, 0xc3]))).toBe('a\\xffä\\xc3')
    expect(printableLine(new Uint8Array([0xf0, 0x9f]))).toBe('\\xf0\\x9f')
  })

  test('leaves no control characters in any input', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 50 }), bytes => {
        expect(printableLine(bytes)).not.toMatch(CONTROL_CHARACTERS)
      })
    )
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), text => {
        expect(printableFields(text).replaceAll('\t', '')).not.toMatch(CONTROL_CHARACTERS)
        const line = jsonLine({ text })
        expect(line).not.toMatch(CONTROL_CHARACTERS)
        expect(JSON.parse(line)).toEqual({ text })
      })
    )
  })
})

test('sizes table columns to their widest cell, and falls back to blocks on a narrow terminal', () => {
  const rows = [
    ['a', 'one'],
    ['東京', ''],
    ['c\n', 'three']
  ]
  expect(table(['name', 'value'], rows)).toEqual(['name  value', 'a     one', '東京', 'c\\n   three'])
  expect(table(['name', 'value'], rows, 11)).toHaveLength(4)
  expect(table(['name', 'value'], rows, 10)).toEqual(['a', '  value  one', '東京', 'c\\n', '  value  three'])
})

test('wraps help between words', () => {
  const help: [string, string][] = [['--a', 'one two three four five six seven']]
  expect(definitionList(help)).toEqual(['  --a  one two three four five six seven'])
  expect(definitionList(help, 31)).toEqual(['  --a  one two three four five', '       six seven'])
})

test('formats numbers, durations and lists', () => {
  expect([0, 12_300, 200_000, 8_000_000, 300_000_000].map(duration)).toEqual([
    '0.0 s',
    '12 s',
    '3 min',
    '2 h',
    '3 days'
  ])
  expect([count(1, 'copy', 'copies'), count(1024, 'partition')]).toEqual(['1 copy', '1,024 partitions'])
  expect([list([]), list(['a']), list(['a', 'b', 'c']), list(['a', 'b', 'c', 'd'], 3)]).toEqual([
    '',
    'a',
    'a, b and c',
    'a, b and 2 more'
  ])
})

test('suggests the intended word for a typo', () => {
  const known = ['json', 'node', 'deadline', 'token-file', 'if-version']
  const meant = {
    jsn: 'json',
    ndoe: 'node',
    JSON: 'json',
    'token-fil': 'token-file',
    ifversion: 'if-version',
    'if-v': 'if-version',
    x: undefined,
    table: undefined
  }
  for (const [word, name] of Object.entries(meant)) expect(suggestWord(word, known), word).toBe(name)
})

test('detects nohup from its traces', () => {
  const terminal = { path: '/dev/pts/3', flags: '0100002' }
  expect(outlivesTerminal({ program: '/usr/bin/node', input: terminal, parentIgnores: '0000000000001000' })).toBe(false)
  expect(outlivesTerminal({ input: { path: '/dev/null', flags: '0100000' } }), 'a service reads from there').toBe(false)
  expect(outlivesTerminal({}), 'a system that does not tell').toBe(false)
  expect(outlivesTerminal({ program: '/usr/bin/nohup' })).toBe(true)
  expect(outlivesTerminal({ input: { path: '/dev/null', flags: '02100001' } })).toBe(true)
  expect(outlivesTerminal({ parentCommand: 'sh\0-c\0nohup coterie start --directory data &\0' })).toBe(true)
  expect(outlivesTerminal({ parentCommand: 'sh\0-c\0coterie start > nohup.out\0' })).toBe(false)
  expect(outlivesTerminal({ parentIgnores: '0000000000001001' }), 'a script that runs under nohup').toBe(true)
})
