/** No value, search text, cursor or request can fail a declared index or become syntax (rule I9). */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../../membership/environment/index.ts'
import type { FindOptions, IndexDeclaration } from '../../../../../../store/index.ts'
import { INDEX_LIMITS } from '../../../../../../store/protocol/indexes/limits.ts'
import { WIRE_LIMITS } from '../../../../../../store/protocol/records/wire-limits.ts'
import { type Change, finish, Stores } from './stores.ts'

const DECLARATION: IndexDeclaration = {
  prefix: 'r/{*}/',
  fields: { s: 'string', n: 'number', list: 'number[]' },
  by: [['s', 'n'], ['list']],
  search: ['title', 'body']
}
const REFUSED = expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
const tag = 't'

function storing(values: readonly unknown[], declaration = DECLARATION): Stores {
  const stores = new Stores(declaration)
  stores.write(values.map((value, at) => [`r/{t}/${at}`, typeof value === 'string' ? value : JSON.stringify(value)]))
  return stores
}

async function numbersOf({ index }: Stores, options: Partial<FindOptions>): Promise<number[]> {
  const { entries } = await index.find({ tag, limit: 100, ...options })
  return entries.map(({ key }) => Number(key.slice('r/{t}/'.length)))
}

test('a page of the largest values is full, and each answer fits a message', async () => {
  const largest = `{"pad":"${'é'.repeat((WIRE_LIMITS.valueBytesMax - 10) / 2)}"}`
  const stores = storing([{}, largest, {}, largest])
  const page = await stores.index.findText({ tag, limit: 3 }, Infinity)
  expect(page.entries.map(({ text }) => text === largest)).toEqual([false, true, false])
  const answer = finish(stores.stores[0]!.query(JSON.stringify({ kind: 'find', orderBy: '-$key', limit: 9 }), [0], tag))
  expect(Buffer.byteLength(answer)).toBeLessThan(WIRE_LIMITS.valueBytesMax + 1000)
  const short = await stores.index.findText({ tag, limit: 4 }, 100)
  expect([short.entries.length, await numbersOf(stores, { after: short.cursor })]).toEqual([2, [2, 3]])
})

test('deep nesting, long runs of marks and enormous words are indexed', async () => {
  const [depth, word] = [200_000, 'w'.repeat(100_000)]
  const stores = storing([
    `{"n":1,"deep":${'['.repeat(depth)}${']'.repeat(depth)}}`,
    { title: `a${'\u0316\u0301'.repeat(200_000)} b` },
    { title: `${word}x` },
    { title: `${word}y` }
  ])
  expect(await numbersOf(stores, { where: { n: 1 } })).toEqual([0])
  expect(await numbersOf(stores, { search: 'a b' })).toEqual([1])
  expect(await numbersOf(stores, { search: `${word}X` })).toEqual([2])
  expect(await numbersOf(stores, { search: word })).toEqual([])
  expect(await stores.index.status()).toEqual({ keys: 4, invalid: 0, examples: [] })
})

test('long texts keep exactly their current words through many changes', async () => {
  const random = new SeededRandom(1)
  const stores = new Stores(DECLARATION)
  const words = ['a', 'b', 'c']
  const current = new Map<number, string[]>()
  // Each word occurs in several of the statements that post the text.
  const textOf = (own: string[]): string =>
    new Array(3).fill(own.join(' ')).join(` ${'x'.repeat(60)}`.repeat(1100) + ' ')
  for (let change = 0; change < 60; change++) {
    const [number, own] = [random.below(3), words.filter(() => random.chance(0.5))]
    current.set(number, own)
    stores.write([[`r/{t}/${number}`, own.length === 0 ? null : JSON.stringify({ body: textOf(own) })]])
    for (const word of words) {
      const expected = [0, 1, 2].filter(one => current.get(one)?.includes(word))
      expect(await numbersOf(stores, { search: word, orderBy: '$key' })).toEqual(expected)
    }
  }
})

test('the best match is first, and the first field weighs most', async () => {
  const stores = storing([
    { title: 'other', body: 'gcc and much more' },
    { title: 'gcc with a long title' },
    { title: 'other', body: 'gcc gcc gcc gcc' },
    { title: 'gcc' }
  ])
  expect(await numbersOf(stores, { search: 'GCC' })).toEqual([3, 1, 2, 0])
})

test('a cursor survives a new declaration and another filter, but fits no other order', async () => {
  const values = [3, 1, 2].map(n => ({ n, title: 'a b' }))
  const stores = storing(values)
  const { cursor } = await stores.index.find({ tag, orderBy: 'n', limit: 1 })
  expect(cursor).toMatchInlineSnapshot(`"c2f39b65Ar_wAAAAAAAAA3Ive3R9LzEA"`)
  const other = storing(values, { prefix: 'r/{*}/', fields: { n: 'number' }, by: [['-n']] })
  expect(await numbersOf(other, { orderBy: 'n', where: { 'n !=': 2 }, after: cursor })).toEqual([0])
  expect(await numbersOf(stores, { tag: 'other', orderBy: 'n', after: cursor })).toEqual([])

  const ranked = (await stores.index.find({ tag, search: 'a b', limit: 1 })).cursor
  expect(await numbersOf(stores, { search: 'B, A', after: ranked })).toEqual([1, 2])
  const misfits = [
    ...['', 'x', `${cursor}A`, `${cursor}=`, cursor!.slice(0, -2), 1, {}].map(after => ({ orderBy: 'n', after })),
    { orderBy: '-n', after: cursor },
    { after: cursor },
    { search: 'a', after: ranked }
  ]
  for (const options of misfits) await expect(numbersOf(stores, options as object)).rejects.toEqual(REFUSED)
  const retyped = storing(values, { prefix: 'r/{*}/', fields: { n: 'string' } })
  await expect(numbersOf(retyped, { orderBy: 'n', after: cursor })).rejects.toEqual(REFUSED)
})

test.each<object>([
  { tag: undefined },
  { tag: '' },
  { tag: 'a}' },
  { tag: '\ud83d' },
  { tag: ['t'] },
  { allTags: true },
  { tag: undefined, allTags: 'true' },
  { limit: undefined },
  { limit: 1001 },
  { limit: '1' },
  { order: 'n' },
  { consistency: 'session' },
  { orderBy: 'list' },
  { orderBy: '$rank' },
  { orderBy: null },
  { search: null },
  { where: null },
  { where: new Map([['s', 'a']]) },
  { where: { s: undefined } },
  { where: { s: { '!=': null } } },
  { where: { s: ['a'] } },
  { where: { n: '1' } },
  { where: { n: NaN } },
  { where: { 'n <': null } },
  { where: { 'n like': 1 } },
  { where: { 'n prefix': 1 } },
  { where: { 'n all': [1] } },
  { where: { 'list >': 1 } },
  { where: { 'list all': [null] } },
  { where: { 'n in': new Array(1) } },
  { where: { 'n in': new Array(1001).fill(1) } },
  { where: { toString: 'a' } }
])('the handle refuses %o without a request', async options => {
  const stores = storing([])
  await expect(numbersOf(stores, options)).rejects.toEqual(REFUSED)
  expect(stores.spent.requests).toBe(0)
})

test('a store refuses what no handle sends', async () => {
  const stores = storing([{ title: 'a' }])
  const query = (input: string, own = tag): string => finish(stores.stores[0]!.query(input, [0], own))
  const finds = [
    { tag: 'other' },
    { limit: 1002 },
    { after: '\x03r' },
    { after: '\x03\u0100\0' },
    { words: 'a' },
    ...['a" OR "b', 'a*', 'A', 'a b', '', '§74', 1].map(word => ({ words: [word] }))
  ].map(members => JSON.stringify({ kind: 'find', limit: 1, ...members }))
  for (const input of ['', 'null', '[]', '{}', '{"kind":"status"}', '\ufffd', '['.repeat(100_000), ...finds])
    expect(() => query(input), input.slice(0, 80)).toThrow(REFUSED)
  expect(() => query('{"kind":"aggregate"}', 't}/')).toThrow(REFUSED)
  expect(await stores.index.count({ tag })).toBe(1)
})

test('an aggregation fails beyond 10,000 groups, even if no node has as many', async () => {
  const stores = new Stores({ prefix: 'r/', fields: { list: 'number[]', n: 'number' } }, 2, 16)
  const listAt = (at: number): number[] => Array.from({ length: 1000 }, (_, element) => 1000 * at + element)
  stores.write(
    Array.from({ length: 10 }, (_, at): Change => [`r/${at}`, JSON.stringify({ list: listAt(at), n: 1e308 })])
  )
  expect(await stores.index.aggregate({ groupBy: 'list' })).toHaveLength(INDEX_LIMITS.groupsMax)
  expect(await stores.index.aggregate({ sum: 'n' })).toEqual([{ group: {}, count: 10, sum: { n: Infinity } }])
  stores.write([['r/more', '{}']])
  await expect(stores.index.aggregate({ groupBy: 'list' })).rejects.toMatchObject({ code: 'QUERY_FAILED' })
})
