/**
 * What a declared index must answer, computed in the plainest way from all stored values. It follows the manual, and
 * shares no code with the product. It knows no ranks, which only the product defines.
 */
import type { IndexDeclaration } from '../../../../store/index.ts'

type Scalar = string | number | boolean | null

export interface ModelFilter {
  readonly tag?: string
  readonly allTags?: true
  readonly where?: Readonly<Record<string, Scalar | readonly Scalar[]>>
  readonly search?: string
}

export interface ModelListing extends ModelFilter {
  readonly orderBy?: readonly string[]
}

export interface ModelAggregation extends ModelFilter {
  readonly groupBy?: readonly string[]
  readonly sum?: readonly string[]
}

export interface ModelEntry {
  readonly key: string
  readonly value: unknown
}

export interface ModelGroup {
  readonly group: Record<string, Scalar>
  count: number
  readonly sum: Record<string, number>
}

/** Stored keys with their values. */
export type Stored = Iterable<readonly [key: string | Buffer, value: string | Buffer]>

/** True if the best match comes first, so that the model knows the entries of a listing but not their order. */
export const isRanked = ({ search, orderBy = [] }: ModelListing): boolean =>
  search !== undefined && orderBy.length === 0

export class IndexModel {
  readonly #prefix: RegExp
  readonly #types: Map<string, string>
  readonly #search: readonly string[]

  constructor({ prefix, fields = {}, search = [] }: IndexDeclaration) {
    this.#prefix = new RegExp(`^${prefix.split('{*}').map(escape).join('\\{([^}]+)\\}')}`)
    this.#types = new Map(Object.entries(fields) as [string, string][])
    this.#search = search
  }

  /** All matching entries, in their order. */
  list(stored: Stored, listing: ModelListing): ModelEntry[] {
    const entries = [...stored].flatMap(([key, value]) => entryOf(key, value) ?? [])
    return entries.filter(entry => this.matches(entry, listing)).sort((a, b) => this.compare(a, b, listing.orderBy))
  }

  aggregate(stored: Stored, { groupBy = [], sum = [], ...filter }: ModelAggregation): ModelGroup[] {
    const groups = new Map<string, ModelGroup>()
    const groupOf = (values: Scalar[]): ModelGroup =>
      groups.getOrInsert(JSON.stringify(values), {
        group: Object.fromEntries(groupBy.map((field, at) => [field, values[at]!])),
        count: 0,
        sum: Object.fromEntries(sum.map(field => [field, 0]))
      })
    if (groupBy.length === 0) groupOf([])
    for (const entry of this.list(stored, filter)) {
      let combinations: Scalar[][] = [[]]
      for (const field of groupBy)
        combinations = combinations.flatMap(values => this.#values(entry, field).map(value => [...values, value]))
      for (const group of combinations.map(groupOf)) {
        group.count++
        for (const field of sum) group.sum[field]! += Number(this.#values(entry, field)[0])
      }
    }
    const compare = (a: ModelGroup, b: ModelGroup): number =>
      groupBy.map(field => compareScalars(a.group[field]!, b.group[field]!)).find(sign => sign !== 0) ?? 0
    return [...groups.values()].sort(compare)
  }

  /** `invalid` has all invalid keys, in their order. */
  status(stored: Stored): { keys: number; invalid: string[] } {
    const covered = [...stored].filter(([key]) => this.#prefix.test(key.toString()))
    const invalid = covered.filter(([key, value]) => {
      const entry = entryOf(key, value)
      if (entry === undefined) return true
      const misfits = [...this.#types].some(([path, type]) => fieldValues(dig(entry.value, path), type) === undefined)
      return misfits || this.#search.some(path => textsOf(dig(entry.value, path)) === undefined)
    })
    const keys = invalid.map(([key]) => Buffer.from(key)).sort(Buffer.compare)
    return { keys: covered.length, invalid: keys.map(String) }
  }

  matches(entry: ModelEntry, { tag, where = {}, search }: ModelFilter): boolean {
    const covered = this.#prefix.exec(entry.key)
    if (covered === null || (tag !== undefined && covered[1] !== tag)) return false
    if (!Object.entries(where).every(([name, operand]) => this.#holds(entry, name, operand))) return false
    if (search === undefined) return true
    const texts = this.#search.flatMap(path => textsOf(dig(entry.value, path)) ?? [])
    const present = new Set(texts.flatMap(text => wordsOf(text, false)))
    const wanted = [...new Set(wordsOf(search, true))].slice(0, 32)
    return wanted.length > 0 && wanted.every(word => present.has(word))
  }

  compare(a: ModelEntry, b: ModelEntry, orderBy: readonly string[] = []): number {
    for (const text of [...orderBy, orderBy.at(-1)?.startsWith('-') === true ? '-$key' : '$key']) {
      const field = text.replace(/^-/, '')
      const sign = compareScalars(this.#values(a, field)[0]!, this.#values(b, field)[0]!)
      if (sign !== 0) return field === text ? sign : -sign
      // Two values of one key have the same place if only later fields differ.
      if (field === '$key') break
    }
    return 0
  }

  /** The value of a field, or the distinct elements of an array. A missing field has the one value null. */
  #values({ key, value }: ModelEntry, field: string): Scalar[] {
    if (field === '$key') return [key]
    if (field === '$tag') return [this.#prefix.exec(key)![1]!]
    return fieldValues(dig(value, field), this.#types.get(field)!) ?? [null]
  }

  #holds(entry: ModelEntry, name: string, operand: Scalar | readonly Scalar[]): boolean {
    const [field, operator] = name.split(' ') as [string, string?]
    const values = this.#values(entry, field)
    const has = (wanted: Scalar): boolean => values.some(value => compareScalars(value, wanted) === 0)
    if (operator === 'in') return (operand as Scalar[]).some(has)
    if (operator === 'all') return (operand as Scalar[]).every(has)
    if (operator === undefined || operator === '!=') return has(operand as Scalar) === (operator === undefined)
    const value = values[0]!
    if (value === null) return false
    if (operator === 'prefix') return (value as string).startsWith((operand as string).toWellFormed())
    const sign = compareScalars(value, operand as Scalar)
    return { '<': sign < 0, '<=': sign <= 0, '>': sign > 0, '>=': sign >= 0 }[operator]!
  }
}

const escape = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')

const isObject = (value: unknown): value is object => value instanceof Object && !Array.isArray(value)

function entryOf(storedKey: string | Buffer, storedValue: string | Buffer): ModelEntry | undefined {
  const [key, text] = [storedKey.toString(), storedValue.toString()]
  const isAltered = (stored: string | Buffer, read: string): boolean =>
    typeof stored !== 'string' && !stored.equals(Buffer.from(read))
  if (isAltered(storedKey, key) || isAltered(storedValue, text)) return undefined
  try {
    const value: unknown = JSON.parse(text)
    return isObject(value) ? { key, value } : undefined
  } catch {
    return undefined
  }
}

function dig(value: unknown, path: string): unknown {
  for (const name of path.split('.'))
    value = isObject(value) ? Object.getOwnPropertyDescriptor(value, name)?.value : undefined
  return value ?? null
}

/** Returns undefined for a value of the wrong type, or beyond a limit. */
function fieldValues(value: unknown, type: string): Scalar[] | undefined {
  if (value === null || (Array.isArray(value) && value.length === 0)) return [null]
  if (Array.isArray(value) !== type.endsWith('[]')) return undefined
  const elements = (Array.isArray(value) ? value : [value]) as Scalar[]
  const fits = (element: Scalar): boolean =>
    typeof element === type.replace('[]', '') &&
    (typeof element === 'string' ? Buffer.from(element).length <= 1024 : Math.abs(Number(element)) < Infinity)
  if (elements.length > 1000 || !elements.every(fits)) return undefined
  // A set has no -0.
  return [...new Set(elements.map(element => (typeof element === 'string' ? element.toWellFormed() : element)))]
}

function textsOf(value: unknown): string[] | undefined {
  const texts = value === null ? [] : Array.isArray(value) ? value : [value]
  return texts.every(text => typeof text === 'string') ? texts : undefined
}

function compareScalars(a: Scalar, b: Scalar): number {
  if (a === null || b === null) return Number(b === null) - Number(a === null)
  if (typeof a === 'string') return Buffer.compare(Buffer.from(a), Buffer.from(b as string))
  return a < b ? -1 : Number(a > b)
}

/** It is right for the scripts that the samples use. */
function wordsOf(text: string, isSearch: boolean): string[] {
  const plain = text
    .normalize('NFD')
    .replace(/[\u0300-\u036f]/g, '')
    .normalize('NFC')
    .toUpperCase()
  const runs = plain.match(/[\p{sc=Han}\p{sc=Hiragana}]+|[[\p{L}\p{N}]--[\p{sc=Han}\p{sc=Hiragana}]]+/gv) ?? []
  return runs.flatMap(run => {
    if (!/^[\p{sc=Han}\p{sc=Hiragana}]/u.test(run)) return [run]
    const characters = [...run]
    const pairs = characters.slice(1).map((second, at) => characters[at] + second)
    return isSearch && pairs.length > 0 ? pairs : [...characters, ...pairs]
  })
}
