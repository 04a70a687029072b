/**
 * The declaration of an index: its checks, its canonical form and its fingerprint. The canonical form and the
 * fingerprint are stored in catalogs and backups, so they must never change.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { compareText, describeValue, nearest } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { INDEX_LIMITS } from './limits.ts'
import { IndexPrefix, prefixProblem } from './prefix.ts'

const FIELD_TYPES = Object.freeze(['string', 'number', 'boolean', 'string[]', 'number[]'] as const)
export type FieldType = (typeof FIELD_TYPES)[number]

/**
 * A checked declaration, in which `fields` and `by` are sorted and nothing repeats. Store and send it as JSON, because
 * a field may have any name, even `__proto__`.
 */
export interface Declaration {
  readonly prefix: string
  readonly fields: Readonly<Record<string, FieldType>>
  readonly by: readonly (readonly string[])[]
  readonly search: readonly string[]
}

/** One version of a declared index. */
export interface DeclaredVersion {
  readonly name: string
  readonly fingerprint: string
  readonly declaration: Declaration
}

/** One field of an order. */
export interface OrderTerm {
  readonly field: string
  readonly isDescending: boolean
}

/** The fields that need no declaration. */
export const KEY_FIELD = '$key'
export const TAG_FIELD = '$tag'

/** A space begins an operator, `-` reverses an order, and `$` is reserved. */
const PATH = /^(?![$-])[^\s.]+(?:\.[^\s.]+)*$/

const FINGERPRINT_DIGITS = 16

const { fail, list, names } = optionChecks

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkDeclaration(given: unknown): Declaration {
  const members = plainObject(given, 'the declaration of an index')
  names(members, ['prefix', 'fields', 'by', 'search'])
  const { prefix, fields = {}, by = [], search = [] } = members
  const problem = prefixProblem(prefix)
  if (problem !== undefined) fail(`the prefix of an index, ${describeValue(prefix)}, ${problem}`)
  const typed = { prefix: prefix as string, fields: checkFields(fields) }
  return { ...typed, by: checkBy(typed, by), search: checkSearch(typed, search) }
}

/** Identifies a version. Two declarations have the same fingerprint if their canonical forms are equal. */
export function fingerprintOf(name: string, { prefix, fields, by, search }: Declaration): string {
  // An object lists names such as '10' and '9' in numeric order, so the order of its properties is of no use here.
  const types = Object.entries(fields).sort(([a], [b]) => compareText(a, b))
  const text = JSON.stringify([name, prefix, types, by, search])
  return createHash('sha256').update(text).digest('hex').slice(0, FINGERPRINT_DIGITS)
}

type Typed = Pick<Declaration, 'prefix' | 'fields'>

export const isArrayType = (type: FieldType): boolean => type === 'string[]' || type === 'number[]'

/** @throws {StoreError} STORE_INVALID_OPTIONS unless the field is declared, or needs no declaration */
export function typeOf({ prefix, fields }: Typed, field: unknown): FieldType {
  if (typeof field !== 'string') return fail(`a field must be named by a string, not ${describeValue(field)}`)
  if (Object.hasOwn(fields, field)) return fields[field]!
  if (field === KEY_FIELD) return 'string'
  if (field === TAG_FIELD)
    return new IndexPrefix(prefix).isPerTag ? 'string' : fail(`'${TAG_FIELD}' needs {*} in the prefix of the index`)
  const known = [...Object.keys(fields), KEY_FIELD]
  const meant = nearest(field, known)
  const question = meant === undefined ? '' : ` (did you mean '${meant}'?)`
  return fail(`the field ${describeValue(field)} is not declared${question}; the fields are ${known.join(', ')}`)
}

/**
 * Parses a list such as `['status', '-updated']`. The result ends with the key, so no two records are equal in it.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function orderOf(declaration: Typed, texts: readonly unknown[]): OrderTerm[] {
  const terms: OrderTerm[] = []
  for (const text of texts) {
    const isDescending = typeof text === 'string' && text.startsWith('-')
    const field = (isDescending ? text.slice(1) : text) as string
    typeOf(declaration, field)
    if (terms.some(term => term.field === field)) fail(`the field '${field}' occurs twice in an order`)
    terms.push({ field, isDescending })
  }
  const keyAt = terms.findIndex(({ field }) => field === KEY_FIELD)
  if (keyAt >= 0) return terms.slice(0, keyAt + 1)
  return [...terms, { field: KEY_FIELD, isDescending: terms.at(-1)?.isDescending ?? false }]
}

/** The inverse of `orderOf` for one field. */
export const termText = ({ field, isDescending }: OrderTerm): string => (isDescending ? `-${field}` : field)

/**
 * Refuses a Map, a promise or a URLSearchParams, which would otherwise pass as an object without properties.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function plainObject(value: unknown, what: string): Record<string, unknown> {
  // Comparing prototypes would refuse the objects of another realm, as under Jest.
  if (Object.prototype.toString.call(value) === '[object Object]') return value as Record<string, unknown>
  return fail(`${what} must be a plain object, not ${describeValue(value)}`)
}

function checkPath(path: unknown): string {
  const { pathBytesMax } = INDEX_LIMITS
  if (typeof path === 'string' && Buffer.byteLength(path) <= pathBytesMax && path.isWellFormed() && PATH.test(path))
    return path
  return fail(
    `${describeValue(path)} is not the path of a field, such as 'author.id': it has at most ${pathBytesMax} bytes and no spaces, and begins with neither $ nor -`
  )
}

function checkFields(given: unknown): Declaration['fields'] {
  const entries = Object.entries(plainObject(given, 'fields'))
  if (entries.length > INDEX_LIMITS.fieldsMax)
    fail(`an index has at most ${INDEX_LIMITS.fieldsMax} fields, not ${entries.length}`)
  for (const [path, type] of entries) {
    checkPath(path)
    if (!FIELD_TYPES.includes(type as FieldType))
      fail(`the type of '${path}' must be one of '${FIELD_TYPES.join("', '")}', not ${describeValue(type)}`)
  }
  return Object.fromEntries(entries.sort(([a], [b]) => compareText(a, b))) as Declaration['fields']
}

function checkBy(declaration: Typed, given: unknown): Declaration['by'] {
  const { byMax, byFieldsMax } = INDEX_LIMITS
  const byText = new Map<string, string[]>()
  for (const element of list(given, 'by', byMax, element => element)) {
    if (!Array.isArray(element) || element.length === 0 || element.length > byFieldsMax)
      fail(`each element of by must list 1 to ${byFieldsMax} fields, as in by: [['status', '-updated']]`)
    const texts = [...(element as string[])]
    const arrays = orderOf(declaration, texts).filter(({ field }) => isArrayType(typeOf(declaration, field)))
    if (arrays.length > 1) fail(`an element of by may have only one array, but [${texts.join(', ')}] has more`)
    byText.set(JSON.stringify(texts), texts)
  }
  return [...byText].sort(([a], [b]) => compareText(a, b)).map(([, texts]) => texts)
}

/** The order stays, because the first field weighs most. */
function checkSearch({ fields }: Typed, given: unknown): Declaration['search'] {
  const paths = Array.from(
    list(given, 'search', INDEX_LIMITS.searchFieldsMax, path => path),
    checkPath
  )
  for (const path of paths) {
    const type = Object.hasOwn(fields, path) ? fields[path] : 'string'
    if (type !== 'string' && type !== 'string[]') fail(`search needs text, but the type of '${path}' is ${type}`)
  }
  return [...new Set(paths)]
}
