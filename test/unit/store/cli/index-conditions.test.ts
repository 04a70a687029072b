/** Tests how `coterie find` reads its `--where` options. */
import { expect, test } from 'vitest'
import { parseWhere } from '../../../../store/cli/options/where.ts'
import { checkDeclaration } from '../../../../store/protocol/indexes/declaration.ts'

const DECLARATION = checkDeclaration({
  prefix: 'issue/{*}/',
  fields: { zip: 'string', size: 'number', open: 'boolean', labels: 'string[]', ids: 'number[]', 'zip=old': 'string' }
})

test.each([
  ['size>=5', { 'size >=': 5 }],
  [' size < -1.5e3 ', { 'size <': -1500 }],
  ['size=007', { size: 7 }],
  ['zip=007', { zip: '007' }],
  ['zip==null', { zip: 'null' }],
  ['zip = New York', { zip: 'New York' }],
  ['zip=a=b, c', { zip: 'a=b, c' }],
  ['zip=" a\\n"', { zip: ' a\n' }],
  ['zip=""', { zip: '' }],
  ['zip<>true', { 'zip !=': 'true' }],
  ['zip=old=1', { 'zip=old': '1' }],
  ['open!=false', { 'open !=': false }],
  ['zip is null', { zip: null }],
  ['size IS NOT NULL', { 'size !=': null }],
  ['zip prefix 01', { 'zip prefix': '01' }],
  ['labels all 1, ui', { 'labels all': ['1', 'ui'] }],
  ['ids in 1,2', { 'ids in': [1, 2] }],
  ['zip in ["a,b", null]', { 'zip in': ['a,b', null] }],
  ['$key>issue/{a}/5', { '$key >': 'issue/{a}/5' }]
])('%s', (condition, where) => {
  expect(parseWhere([condition], DECLARATION)).toEqual(where)
})

test.each([
  [['size'], 'is not a condition'],
  [['>5'], 'is not a condition'],
  [['zip is empty'], 'is not a condition'],
  [['sise=5'], "did you mean 'size'"],
  [['size='], 'not a decimal number'],
  [['size=0x10'], 'not a decimal number'],
  [['size=1,000'], 'not a decimal number'],
  [['size=1e999'], 'not a decimal number'],
  [['size=null'], 'not a decimal number'],
  [['size=9007199254740993'], 'would be rounded'],
  [['open=1'], 'not true or false'],
  [['zip='], 'is empty'],
  [["zip='a'"], "begins with '"],
  [['zip=>a'], 'begins with >'],
  [['zip="a'], 'not valid JSON'],
  [['zip in (a, b)'], 'parentheses'],
  [['labels=a', 'labels=b'], 'twice']
])('refuses %j', (conditions, message) => {
  expect(() => parseWhere(conditions, DECLARATION)).toThrow(message)
})
