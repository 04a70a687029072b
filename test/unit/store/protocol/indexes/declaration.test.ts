/** The checks, the canonical form and the fingerprint of a declaration. */
import { expect, test } from 'vitest'
import { checkDeclaration, fingerprintOf } from '../../../../../store/protocol/indexes/declaration.ts'

const ISSUES = {
  prefix: 'issue/{*}/',
  fields: { status: 'string', size: 'number', labels: 'string[]', 'author.id': 'string', 10: 'boolean', 9: 'number[]' },
  by: [
    ['status', 'size'],
    ['labels', '-size']
  ],
  search: ['title', 'body']
}

const fingerprint = (given: unknown, name = 'issues'): string => fingerprintOf(name, checkDeclaration(given))

test('the canonical form and the fingerprint never change, because they are stored', () => {
  expect(JSON.stringify(checkDeclaration(ISSUES))).toMatchInlineSnapshot(
    `"{"prefix":"issue/{*}/","fields":{"9":"number[]","10":"boolean","author.id":"string","labels":"string[]","size":"number","status":"string"},"by":[["labels","-size"],["status","size"]],"search":["title","body"]}"`
  )
  expect(fingerprint(ISSUES)).toMatchInlineSnapshot(`"3e532b4785c6e0f4"`)
  expect(checkDeclaration({ prefix: 'a' })).toEqual({ prefix: 'a', fields: {}, by: [], search: [] })
})

test('the order of fields and of the elements of by is not part of a fingerprint, and all else is', () => {
  const fields = Object.fromEntries(Object.entries(ISSUES.fields).reverse())
  expect(fingerprint({ ...ISSUES, fields, by: [...ISSUES.by.toReversed(), ...ISSUES.by] })).toBe(fingerprint(ISSUES))
  expect(fingerprint(JSON.parse(JSON.stringify(checkDeclaration(ISSUES))))).toBe(fingerprint(ISSUES))
  const changes = [
    {},
    { prefix: 'issue/' },
    { fields: { ...fields, status: 'number' } },
    { by: [['size', 'status'], ISSUES.by[1]] },
    { search: ['body', 'title'] }
  ]
  const all = [fingerprint(ISSUES, 'other'), ...changes.map(change => fingerprint({ ...ISSUES, ...change }))]
  expect(new Set(all).size).toBe(all.length)
})

const many = (count: number): string[] => Array.from({ length: count }, (_, at) => `f${at}`)

test.each<[object, string]>([
  [{ prefix: undefined }, 'prefix'],
  [{ field: {} }, "did you mean 'fields'"],
  [{ fields: new Map() }, 'plain object'],
  [{ fields: { size: 'int' } }, "the type of 'size'"],
  [{ fields: { 'a b': 'string' } }, 'not the path'],
  [{ fields: { $key: 'string' } }, 'not the path'],
  [{ fields: { 'a..b': 'string' } }, 'not the path'],
  [{ fields: { ['x'.repeat(257)]: 'string' } }, 'not the path'],
  [{ fields: Object.fromEntries(many(33).map(path => [path, 'string'])) }, 'at most 32 fields'],
  [{ by: ['status'] }, 'must list 1 to 4 fields'],
  [{ by: [[]] }, 'must list 1 to 4 fields'],
  [{ by: [['statsu']] }, "did you mean 'status'"],
  [{ by: [['constructor']] }, 'not declared'],
  [{ by: [['size', '-size']] }, 'twice'],
  [{ by: [['labels', '9']] }, 'only one array'],
  [{ by: many(17).map(() => ['size']) }, 'at most 16'],
  [{ prefix: 'issue/', by: [['$tag']] }, 'needs {*}'],
  [{ search: 'title' }, 'must be a list'],
  [{ search: ['size'] }, 'needs text'],
  [{ search: many(9) }, 'at most 8']
])('refuses %j', (change, message) => {
  expect(() => checkDeclaration({ ...ISSUES, ...change })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS', message: expect.stringContaining(message) })
  )
})
