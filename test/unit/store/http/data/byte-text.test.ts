/** How the key browser shows keys and values. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { jsonKey } from '../../../../../store/http/data/key-browser.ts'
import { bytesOfKey, displayKey, formatOf, parseKey, valueText } from '../../../../../store/http/data/byte-text.ts'

const anyKey = fc.oneof(
  fc.uint8Array(),
  fc.string({ unit: 'binary' }).map(text => Buffer.from(text)),
  fc.string({ unit: fc.constantFrom('\\', 'x', '4', '1', '\ufeff') }).map(text => Buffer.from(text))
)

test('shows every key as visible text that parses back to the same bytes', async () => {
  await fc.assert(
    fc.property(anyKey, bytes => {
      const key = jsonKey(Buffer.from(bytes))
      expect([...parseKey(displayKey(key))]).toEqual([...bytes])
      expect([...bytesOfKey(key)]).toEqual([...bytes])
      expect(displayKey(key)).not.toMatch(/\p{C}/u)
    })
  )
  expect(displayKey({ key: 'größe \u202e\n ' })).toBe('größe \\xe2\\x80\\xae\\x0a\\x20')
})

test('indents JSON as JSON.stringify does, and bounds the indentation', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 4 }), value => {
      expect(valueText(Buffer.from(JSON.stringify(value, null, 1)), true, 'json')).toBe(JSON.stringify(value, null, 2))
    })
  )
  expect(valueText(Buffer.alloc(65_536, '['), false, 'json').length).toBeLessThan(40 * 65_536)
})

test('chooses a format, also for a value that is cut off within a character', () => {
  const cut = Buffer.from('{"name":"é').subarray(0, -1)
  const whole = ['plain', '{"a":1}', '{broken', '\0'].map(text => formatOf(Buffer.from(text), true))
  expect(whole).toEqual(['text', 'json', 'text', 'hex'])
  expect([formatOf(cut, false), formatOf(cut, true)]).toEqual(['json', 'hex'])
})
