/**
 * A query of a declared index: the form in which it travels, and its checks. The client checks it to give a clear error,
 * and the node checks it again, because any client can send anything. The tag is not part of it: a node takes that from
 * the request, which has been authorized.
 *
 * Pure.
 */
import { describeValue } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { WIRE_LIMITS } from '../records/wire-limits.ts'
import {
  type Declaration,
  type FieldType,
  isArrayType,
  type OrderTerm,
  orderOf,
  plainObject,
  typeOf
} from './declaration.ts'
import { INDEX_LIMITS } from './limits.ts'
import { type Bytes, type Cell, cellOf, type Scalar, splitPlace } from './order.ts'
import { isWord } from './words.ts'

/** How well a record matches the words of a search. Users cannot name this field. */
export const RANK_FIELD = '$rank'

/** A client requests one entry more than a page has, to learn whether the page is the last. */
export const PART_ENTRIES_MAX: number = INDEX_LIMITS.pageEntriesMax + 1

const OPERATORS = Object.freeze(['!=', '<', '<=', '>', '>=', 'in', 'all', 'prefix'] as const)
export type Operator = (typeof OPERATORS)[number]

/** An equality is an `in` with one operand. */
export interface Condition {
  readonly field: string
  readonly operator: Operator
  /** They are distinct. Only `in` and `all` can have another number than one. */
  readonly operands: readonly Cell[]
}

export interface Filter {
  readonly conditions: readonly Condition[]
  /** Undefined without a search. No record matches an empty list. */
  readonly words: readonly string[] | undefined
}

export interface FindQuery extends Filter {
  readonly kind: 'find'
  readonly order: readonly OrderTerm[]
  readonly limit: number
  /** A well-formed place in the order. */
  readonly after: Bytes | undefined
}

export interface AggregateQuery extends Filter {
  readonly kind: 'aggregate'
  readonly groupBy: readonly string[]
  readonly sum: readonly string[]
}

export type Query = FindQuery | AggregateQuery | { readonly kind: 'status' }

/** A query as it travels, in JSON. `where`, `orderBy`, `groupBy` and `sum` are as the user has written them. */
export interface QueryInput {
  readonly kind: Query['kind']
  readonly where?: unknown
  readonly words?: unknown
  readonly orderBy?: unknown
  readonly limit?: unknown
  readonly after?: unknown
  readonly groupBy?: unknown
  readonly sum?: unknown
}

/** A node refuses what a later release may add, because ignoring it would give a wrong result. */
const INPUT_NAMES = Object.freeze(['kind', 'where', 'words', 'orderBy', 'limit', 'after', 'groupBy', 'sum'])

const { fail, integer, list, names } = optionChecks

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkQuery(declaration: Declaration, input: QueryInput & { kind: 'find' }): FindQuery
export function checkQuery(declaration: Declaration, input: QueryInput & { kind: 'aggregate' }): AggregateQuery
export function checkQuery(declaration: Declaration, input: QueryInput): Query
export function checkQuery(declaration: Declaration, input: QueryInput): Query {
  switch (input.kind) {
    case 'find':
      return checkFind(declaration, input)
    case 'aggregate':
      return checkAggregate(declaration, input)
    case 'status':
      return { kind: 'status' }
    default:
      return fail(`there is no query of the kind ${describeValue(input.kind)}`)
  }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS if the query is too large */
export function encodeQuery(input: QueryInput): Uint8Array {
  const bytes = Buffer.from(JSON.stringify(input))
  if (bytes.length <= WIRE_LIMITS.queryInputBytesMax) return bytes
  return fail(`the query is ${bytes.length} bytes long, but the limit is ${WIRE_LIMITS.queryInputBytesMax}`)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function decodeQuery(declaration: Declaration, text: string): Query {
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (error) {
    fail('the query is not JSON', error)
  }
  const input = plainObject(parsed, 'a query')
  names(input, INPUT_NAMES)
  return checkQuery(declaration, input as unknown as QueryInput)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS unless a key can have this tag */
export function checkTag(tag: unknown): string {
  if (typeof tag !== 'string' || tag === '' || tag.includes('}') || !tag.isWellFormed())
    return fail(`tag must be the text between the braces of a key, not ${describeValue(tag)}`)
  if (Buffer.byteLength(tag) > WIRE_LIMITS.keyBytesMax - '{}'.length) fail('tag is longer than a key can be')
  return tag
}

/** True if a value has the type of a field, or of its elements. */
export function isOfType(value: unknown, type: FieldType): value is Scalar {
  if (type === 'string' || type === 'string[]') return typeof value === 'string'
  return type === 'boolean' ? typeof value === 'boolean' : Number.isFinite(value)
}

function checkFind(declaration: Declaration, input: QueryInput): FindQuery {
  const filter = checkFilter(declaration, input)
  const texts = fieldList(input.orderBy, 'orderBy')
  const order = orderOf(declaration, texts)
  for (const { field } of order)
    if (isArrayType(typeOf(declaration, field))) fail(`'${field}' is an array, which has no order`)
  if (filter.words !== undefined && texts.length === 0) order.unshift({ field: RANK_FIELD, isDescending: true })
  const { after } = input
  if (after !== undefined && (typeof after !== 'string' || splitPlace(after, order) === undefined))
    return fail('after is not a place in the order of the query')
  return { kind: 'find', ...filter, order, limit: integer(input.limit, 'limit', 1, PART_ENTRIES_MAX), after }
}

function checkAggregate(declaration: Declaration, input: QueryInput): AggregateQuery {
  const groupBy = distinctFields(declaration, input.groupBy, 'groupBy')
  if (groupBy.filter(field => isArrayType(typeOf(declaration, field))).length > 1)
    fail('groupBy may have only one array')
  const sum = distinctFields(declaration, input.sum, 'sum')
  for (const field of sum) {
    const type = typeOf(declaration, field)
    if (type !== 'number') fail(`sum needs a number, but the type of '${field}' is ${type}`)
  }
  return { kind: 'aggregate', ...checkFilter(declaration, input), groupBy, sum }
}

function fieldList(given: unknown, what: string): readonly unknown[] {
  if (given === undefined) return []
  // `$key` and `$tag` come on top of the declared fields.
  return Array.isArray(given) ? list(given, what, INDEX_LIMITS.fieldsMax + 2, field => field) : [given]
}

function distinctFields(declaration: Declaration, given: unknown, what: string): string[] {
  const fields = [...fieldList(given, what)] as string[]
  for (const [at, field] of fields.entries()) {
    typeOf(declaration, field)
    if (fields.indexOf(field) < at) fail(`the field '${field}' occurs twice in ${what}`)
  }
  return fields
}

function checkFilter(declaration: Declaration, { where = {}, words }: QueryInput): Filter {
  const conditions = Object.entries(plainObject(where, 'where')).map(([name, operand]) =>
    checkCondition(declaration, name, operand)
  )
  if (words === undefined) return { conditions, words }
  if (declaration.search.length === 0) fail('the index has no fields to search: declare them with search')
  const checkWord = (word: unknown): string => (isWord(word) ? word : fail(`${describeValue(word)} is not a word`))
  return { conditions, words: list(words, 'the words of a search', INDEX_LIMITS.searchWordsMax, checkWord) }
}

function checkCondition(declaration: Declaration, name: string, operand: unknown): Condition {
  const space = name.indexOf(' ')
  const field = space < 0 ? name : name.slice(0, space)
  const operator = (space < 0 ? 'in' : name.slice(space + 1)) as Operator
  checkSpacing(declaration, field)
  const type = typeOf(declaration, field)
  if (!OPERATORS.includes(operator))
    fail(`${describeValue(name)} in where must be a field, or a field, a space and one of ${OPERATORS.join(' ')}`)
  if (!appliesTo(operator, type)) fail(`'${name}' does not apply to a field of the type ${type}`)
  const isList = space >= 0 && (operator === 'in' || operator === 'all')
  const values = isList ? list(operand, `'${name}'`, INDEX_LIMITS.elementsMax, value => value) : [operand]
  const acceptsNull = operator === 'in' || operator === '!='
  const operands = new Set<Cell>()
  for (const value of values) {
    if (!isOfType(value, type) && !(value === null && acceptsNull))
      return fail(`'${name}' in where needs ${describeMismatch(field, type, value, space < 0)}`)
    // No stored string is as long as this beginning, so the rest cannot affect a comparison.
    operands.add(cellOf(typeof value === 'string' ? value.slice(0, WIRE_LIMITS.keyBytesMax + 2) : value))
  }
  return { field, operator, operands: [...operands] }
}

/** The CLI accepts `size>=5`, so users try the same here. */
function checkSpacing({ fields }: Declaration, word: string): void {
  const at = word.search(/[!<>]/)
  if (at <= 0 || Object.hasOwn(fields, word) || !OPERATORS.includes(word.slice(at) as Operator)) return
  const meant = `${word.slice(0, at)} ${word.slice(at)}`
  fail(`${describeValue(word)} in where needs a space before its operator: write ${describeValue(meant)}`)
}

/** Completes "needs". Other databases put lists and operators in the value of an equality, so those get advice. */
function describeMismatch(field: string, type: FieldType, value: unknown, isEquality: boolean): string {
  const element = type.replace('[]', '')
  if (element === 'number' && typeof value === 'number') return `a finite number, not ${value}`
  if (value instanceof Date) return `a ${element}, not a Date: convert it to the form that is stored`
  const mismatch = `a ${element}, not ${describeValue(value)}`
  if (!isEquality || typeof value !== 'object') return mismatch
  if (Array.isArray(value)) return `${mismatch}: to match any of its elements, write '${field} in'`
  return `${mismatch}: an operator belongs in the name, as in '${field} !='`
}

function appliesTo(operator: Operator, type: FieldType): boolean {
  if (operator === 'all') return isArrayType(type)
  if (operator === 'prefix') return type === 'string'
  return operator === 'in' || operator === '!=' || !isArrayType(type)
}
