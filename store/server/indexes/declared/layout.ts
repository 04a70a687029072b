/**
 * How the records of one declaration are laid out in SQLite (../../../docs/internals/declared-indexes.md).
 *
 * Keys, strings and places are `Bytes` that are bound as text. SQLite compares their UTF-8 form, which has the same
 * order, and a string is much cheaper to bind and to read than a blob.
 *
 * Pure.
 */
import {
  type Declaration,
  type FieldType,
  isArrayType,
  KEY_FIELD,
  type OrderTerm,
  orderOf,
  TAG_FIELD
} from '../../../protocol/indexes/declaration.ts'
import { type Bytes, bytesOf, type Cell } from '../../../protocol/indexes/order.ts'
import { IndexPrefix } from '../../../protocol/indexes/prefix.ts'

/** Raise it whenever the content of a file changes. A file of another format is discarded and built again. */
export const FORMAT = 2

/** A record's ID is its partition, shifted by this many bits, plus a counter. So a partition is a range of IDs. */
export const ID_BITS = 36
const IDS_PER_PARTITION = 2 ** ID_BITS

export const firstIdOf = (partition: number): number => partition * IDS_PER_PARTITION
export const partitionOfId = (id: number): number => Math.floor(id / IDS_PER_PARTITION)

export interface Field {
  readonly name: string
  readonly type: FieldType
  readonly path: readonly string[]
  /** It holds a cell, or for an array the JSON of its distinct cells. */
  readonly column: string
}

/** One range of the table `entries`. A place in it is its `root`, followed by the form of each term. */
export interface StoredOrder {
  readonly root: Bytes
  readonly terms: readonly OrderTerm[]
}

export class Layout {
  readonly prefix: IndexPrefix
  readonly fields: readonly Field[]
  readonly searchPaths: readonly (readonly string[])[]
  /** The order of the keys, and then one for each `by`. */
  readonly orders: readonly StoredOrder[]
  readonly #fieldsByName: ReadonlyMap<string, Field>
  readonly #tagStart: number

  constructor(declaration: Declaration) {
    this.prefix = new IndexPrefix(declaration.prefix)
    this.fields = Object.entries(declaration.fields).map(([name, type], at) => ({
      name,
      type,
      path: name.split('.'),
      column: `f${at}`
    }))
    this.searchPaths = declaration.search.map(path => path.split('.'))
    const byTerms = declaration.by.map(by => storedTerms(orderOf(declaration, by), this.prefix.isPerTag))
    this.orders = [orderOf(declaration, []), ...byTerms].map((terms, at) => ({
      root: String.fromCharCode(at + 1),
      terms
    }))
    this.#fieldsByName = new Map(this.fields.map(field => [field.name, field]))
    this.#tagStart = bytesOf(`${this.prefix.head}{`).length
  }

  get schema(): string {
    // The large columns come last, so that reading the others leaves their overflow pages alone.
    const columns = ['key', ...this.fields.map(({ column }) => column), 'words', 'value']
    return `
      CREATE TABLE partitions (partition INTEGER PRIMARY KEY, position, keys INTEGER, invalid INTEGER);
      CREATE TABLE records (id INTEGER PRIMARY KEY, ${columns.join()});
      CREATE TABLE entries (place TEXT PRIMARY KEY, id INTEGER) WITHOUT ROWID;
      CREATE TABLE invalid (partition INTEGER, key TEXT, reason, PRIMARY KEY (partition, key)) WITHOUT ROWID;
      CREATE VIRTUAL TABLE postings USING fts5(text, content = '', columnsize = 0, detail = none, tokenize = ascii)`
  }

  /** Returns undefined for `$key`, `$tag` and `$rank`. */
  field(name: string): Field | undefined {
    return this.#fieldsByName.get(name)
  }

  isArray(name: string): boolean {
    const field = this.field(name)
    return field !== undefined && isArrayType(field.type)
  }

  /** The prefix must have `{*}`, and cover the key. */
  tagOf(key: Bytes): Bytes {
    return key.slice(this.#tagStart, key.indexOf('}', this.#tagStart))
  }

  /** The beginning of such a key, up to and including the brace that closes its tag. */
  throughTag(key: Bytes): Bytes {
    return key.slice(0, key.indexOf('}', this.#tagStart) + 1)
  }
}

/** The elements in the column of an array. A missing array has the one element null. */
export const elementsOf = (column: Cell): Cell[] =>
  column === null ? [null] : (JSON.parse(column as string) as Cell[])

/** No text yields this word. With it, a search neither reads nor counts the records of other tags. */
export const wordOfTag = (tag: Bytes): string => `§${Buffer.from(tag, 'latin1').toString('hex')}`

/** Puts the tag first. An order is read in both directions, so it is stored in that with the shorter, ascending key. */
function storedTerms(terms: readonly OrderTerm[], isPerTag: boolean): OrderTerm[] {
  const isReversed = terms.find(({ field }) => field === KEY_FIELD)!.isDescending
  const stored = terms.map(({ field, isDescending }) => ({ field, isDescending: isDescending !== isReversed }))
  if (!isPerTag || stored[0]!.field === TAG_FIELD) return stored
  return [{ field: TAG_FIELD, isDescending: false }, ...stored.filter(({ field }) => field !== TAG_FIELD)]
}
