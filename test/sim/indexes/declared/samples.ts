/** Random declarations, records and queries with awkward values. The pools are small, so that values often meet. */
import type { SeededRandom } from '../../../../membership/environment/index.ts'
import type { IndexDeclaration } from '../../../../store/index.ts'
import type { ModelAggregation, ModelFilter, ModelListing } from './model.ts'

/** Some are prefixes of others, and one is the syntax of FTS5. */
export const TAGS: readonly string[] = ['a', 'a\0', 'ab', '{a', 'A', '*', '" OR "b', 'é😀']

const STRINGS = [
  '',
  'a',
  'a\0',
  'a\0b',
  'a\x01',
  'a\x02',
  'ab',
  'Z',
  'ÿ',
  'Ā',
  '\ufeffa',
  '～',
  '\uffff',
  '😀',
  '\ud83d',
  '\ufffd',
  "' OR 1=1 --",
  'é'.repeat(512)
]
const NUMBERS = [0, -0, 1, -1, 2, 0.5, -0.5, 255, 256, 2 ** 53, -(2 ** 53), 5e-324, Number.MAX_VALUE, -Number.MAX_VALUE]
/** Their sums are exact in any order. */
const AMOUNTS = [0, 1, 2, 3, -4, 0.5, 1000]
const WORDS = [
  'red',
  'RED',
  'réd',
  're\u0301d',
  'green',
  'x1',
  '1',
  'Straße',
  'STRASSE',
  'ΟΔΟΣ',
  'οδός',
  '東京都',
  '京都',
  '都',
  'がき',
  '𠮷野',
  'AND',
  'NEAR(red',
  'text:red',
  '"red',
  'red*',
  '^',
  '§61',
  '\0',
  '😀',
  '\ud83d',
  'w'.repeat(64),
  'w'.repeat(65),
  'w'.repeat(300)
]

/** The JSON of values that fit no field, or only some. */
const MISFITS = [
  '1e999',
  '-1e999',
  '"1"',
  '1',
  'true',
  '{}',
  '[[]]',
  '[null]',
  '["a",1]',
  '["a"]',
  JSON.stringify('é'.repeat(513)),
  JSON.stringify(new Array(1001).fill(1))
]
const NOT_OBJECTS = ['', 'null', '1', '"text"', '[]', '{', '{}{}', '\ufeff{}', '{"s":"\n"}']

const TYPES: Readonly<Record<string, string>> = Object.fromEntries([
  ['s', 'string'],
  ['n', 'number'],
  ['b', 'boolean'],
  ['amount', 'number'],
  ['labels', 'string[]'],
  ['sizes', 'number[]'],
  ['deep.length', 'number'],
  ['__proto__', 'string']
])

/** Every declaration has the same fields, so that a query fits any of them with the same prefix. */
export function randomDeclaration(random: SeededRandom, prefix = 'r/{*}/'): IndexDeclaration {
  const by = times(random.below(6), () => directed(random, someFields(random, prefix, 1 + random.below(3), 1)))
  return { prefix, fields: TYPES, by, search: ['title', 'body'] } as IndexDeclaration
}

/** Returns one of about `count` keys for each tag. They begin with `r/`, and most have the prefix `r/{*}/`. */
export function randomKey(random: SeededRandom, count: number): string {
  const name = random.chance(0.1) ? random.pick(['', '\0', '\uffff', '😀', '}/', '{b}/']) : random.below(count)
  return random.chance(0.9) ? `r/{${random.pick(TAGS)}}/${name}` : `r/${random.pick(['', '{}/', '{a}'])}${name}`
}

/** Returns well-formed text, of which about a fifth is invalid for the declarations. */
export function randomValue(random: SeededRandom): string {
  if (random.chance(0.04)) return random.pick(NOT_OBJECTS)
  const members = Object.keys(TYPES).flatMap(path => {
    if (random.chance(0.15)) return []
    const isArray = TYPES[path]!.endsWith('[]')
    const one = (): string => jsonOf(operandOf(random, path))
    const fitting = isArray ? `[${times(random.below(4), one).join()}]` : one()
    const text = random.chance(0.02) ? random.pick(MISFITS) : random.chance(0.05) ? 'null' : fitting
    if (path !== 'deep.length') return `"${path}":${text}`
    return `"deep":${random.chance(0.9) ? `{"length":${text}}` : random.pick(['[1]', '"text"'])}`
  })
  const body = random.chance(0.03) ? 1 : random.chance(0.3) ? times(2, () => textOf(random, 2)) : textOf(random, 6)
  return `{${[...members, `"title":${jsonOf(textOf(random, 3))}`, `"body":${jsonOf(body)}`].join(',\n')}}`
}

/** Half of the filters fix the first fields of a `by`. */
export function randomFilter(random: SeededRandom, declaration: IndexDeclaration): ModelFilter {
  return randomQuery(random, declaration).filter
}

export function randomListing(random: SeededRandom, declaration: IndexDeclaration): ModelListing {
  const { filter, served } = randomQuery(random, declaration)
  const other = directed(random, someFields(random, declaration.prefix, random.below(3), 0))
  return { ...filter, orderBy: served !== undefined && random.chance(0.8) ? served : other }
}

export function randomAggregation(random: SeededRandom, declaration: IndexDeclaration): ModelAggregation {
  const groupBy = someFields(random, declaration.prefix, random.below(3), 1)
  return { ...randomFilter(random, declaration), groupBy, sum: random.chance(0.5) ? ['amount'] : [] }
}

/** Also returns an order that a `by` serves for the filter, if it has chosen one. */
function randomQuery(
  random: SeededRandom,
  { prefix, by = [] }: IndexDeclaration
): { filter: ModelFilter; served: string[] | undefined } {
  const where: [string, unknown][] = []
  let served: string[] | undefined
  if (by.length > 0 && random.chance(0.6)) {
    const texts = random.pick(by)
    const fields = texts.map(text => text.replace(/^-/, ''))
    const fixed = Math.max(random.below(fields.length + 1), fields.findIndex(isArray) + 1)
    for (const field of fields.slice(0, fixed)) where.push(conditionOn(random, field, ['', 'in', 'in', 'all']))
    if (fixed < fields.length && random.chance(0.5)) where.push(conditionOn(random, fields[fixed]!))
    // A fixed field may stand anywhere in the order.
    served = texts.slice(fixed)
    for (const field of fields.slice(0, fixed).filter(field => !isArray(field) && random.chance(0.3)))
      served.splice(random.below(served.length + 1), 0, ...directed(random, [field]))
    if (random.chance(0.5)) served = served.map(text => (text.startsWith('-') ? text.slice(1) : `-${text}`))
  }
  const others = someFields(random, prefix, random.below(served === undefined ? 3 : 2), 2)
  for (const field of others) where.push(conditionOn(random, field))
  const scope = !prefix.includes('{*}') ? {} : random.chance(0.6) ? { tag: random.pick(TAGS) } : { allTags: true }
  const search = random.chance(0.2) ? { search: textOf(random, 2) } : {}
  return { filter: { ...scope, ...search, where: Object.fromEntries(where) } as ModelFilter, served }
}

function conditionOn(
  random: SeededRandom,
  field: string,
  operators = ['', '!=', 'in', 'all', '<', '<=', '>', '>=', 'prefix']
): [string, unknown] {
  const applies = (operator: string): boolean => {
    if (operator === 'prefix') return (TYPES[field] ?? 'string') === 'string'
    return ['', '!=', 'in'].includes(operator) || isArray(field) === (operator === 'all')
  }
  const operator = random.pick(operators.filter(applies))
  const one = (): unknown =>
    ['', '!=', 'in'].includes(operator) && random.chance(0.15) ? null : operandOf(random, field)
  const operand =
    operator === 'in' ? times(random.below(9), one) : operator === 'all' ? times(random.below(3), one) : one()
  return [`${field} ${operator}`.trim(), operand]
}

function operandOf(random: SeededRandom, field: string): unknown {
  if (field === '$key') return randomKey(random, 20).slice(0, random.chance(0.3) ? random.below(7) : Infinity)
  if (field === '$tag') return random.pick(TAGS)
  if (field === 'b') return random.chance(0.5)
  const pool: readonly unknown[] = field === 'amount' ? AMOUNTS : TYPES[field]!.startsWith('number') ? NUMBERS : STRINGS
  return random.pick(random.chance(0.5) ? pool.slice(0, 4) : pool)
}

function someFields(random: SeededRandom, prefix: string, count: number, arraysMax: number): string[] {
  const all = random.shuffle([...Object.keys(TYPES), '$key', ...(prefix.includes('{*}') ? ['$tag'] : [])])
  let arrays = 0
  return all.filter(field => !isArray(field) || ++arrays <= arraysMax).slice(0, count)
}

const isArray = (field: string): boolean => TYPES[field]?.endsWith('[]') === true

const directed = (random: SeededRandom, fields: readonly string[]): string[] =>
  fields.map(field => (random.chance(0.4) ? `-${field}` : field))

const textOf = (random: SeededRandom, wordsMax: number): string =>
  times(random.below(wordsMax + 1), () => random.pick(WORDS)).join(random.pick([' ', ' ', '-', '\n', '']))

const jsonOf = (value: unknown): string => (Object.is(value, -0) ? '-0' : JSON.stringify(value))

const times = <Value>(count: number, make: () => Value): Value[] => Array.from({ length: count }, make)
