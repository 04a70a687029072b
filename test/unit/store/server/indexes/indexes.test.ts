/** The pure parts of indexes, and the checks of what a user passes in. */
import { expect, test } from 'vitest'
import { checkIndexes } from '../../../../../store/server/indexes/definition.ts'
import { OpenedIndex } from '../../../../../store/server/indexes/opened-index.ts'
import { decodePosition, INVALID } from '../../../../../store/server/indexes/position.ts'
import { inheritedFlags } from '../../../../../store/server/indexes/runtime.ts'

const store = { apply() {}, drop() {}, query() {} }
const open = (): typeof store => store

test.each([
  [{ '../up': { prefix: '', open } }, 'the name of an index'],
  [{ search: { prefix: '', open }, Search: { prefix: '', open } }, 'only in case'],
  [{ prefix: '', open }, 'give each index a name'],
  [{ search: './search.mjs' }, 'a URL or an absolute path'],
  [{ search: undefined }, "the index 'search'"],
  [{ search: { open } }, 'the prefix'],
  [{ search: { prefix: '', open, version: '2' } }, 'the version'],
  [{ search: { prefix: '', open, verison: 2 } }, 'misspelled'],
  [{ search: { prefix: 'a{b}/{*}', open } }, 'first braces'],
  [{ search: { prefix: '{*}/{*}', open } }, 'first braces'],
  [{ search: { prefix: '', open, batchSize: 0 } }, 'batchSize'],
  [{ search: { prefix: '', open, concurrent: 'yes' } }, 'concurrent'],
  [{ search: { prefix: '', open, fingerprint: 2 } }, 'the fingerprint'],
  [{ search: { prefix: '' } }, 'open of']
])('refuses the plugin %j', (indexes, message) => {
  expect(() => checkIndexes(indexes as never)).toThrow(message)
})

test('positions may come from any driver, but not as rows, and an unreadable one is invalid', async () => {
  const read = async (positions: unknown) =>
    (
      await new OpenedIndex(
        { prefix: '', open: () => ({ ...store, positions: () => positions as never }) },
        undefined
      ).open()
    ).positions
  expect(
    await read([
      [1n, 'a'],
      ['2', 'b']
    ])
  ).toEqual([
    [1, 'a'],
    [2, 'b']
  ])
  for (const wrong of [[{ part: 1, position: 'a' }], { 1: 'a' }, undefined, [['a', 1]]])
    await expect(read(wrong)).rejects.toThrow('positions must return pairs')
  for (const text of ['', '{', 'null', '{"seq":1}']) expect(decodePosition(text)).toBe(INVALID)
})

test('an asynchronous parse fails the update, instead of leaving keys out', async () => {
  const index = new OpenedIndex({ prefix: '', open, parse: () => Promise.reject(new Error('later')) }, undefined)
  await index.open()
  await expect(
    index.apply([{ partition: 0, position: '', changes: [[Buffer.from('k'), Buffer.from('v')]] }])
  ).rejects.toThrow('parse returned a promise')
})

test("an index's process inherits loaders, but neither the debugger nor the main program", () => {
  const flags = [
    '--import',
    'tsx',
    '--inspect-port',
    '9230',
    '-e',
    'start()',
    '--input-type=module',
    '--max-old-space-size=99',
    '--watch'
  ]
  expect(inheritedFlags(flags)).toEqual(['--import', 'tsx', '--max-old-space-size=99'])
})
