/** The public types of declared indexes. Pure. */
import type { CallOptions } from '../base/options.ts'

type Leaf = string | number | boolean | readonly unknown[]

/** The paths of a type's fields, up to five levels deep. */
type Path<T, Depth extends unknown[] = []> = unknown extends T
  ? string
  : Depth['length'] extends 5
    ? never
    : T extends unknown
      ? {
          [K in keyof T & string]: NonNullable<T[K]> extends Leaf ? K : `${K}.${Path<NonNullable<T[K]>, [...Depth, 0]>}`
        }[keyof T & string]
      : never

/** The type of the field at a path. */
type At<T, P> = P extends '$key' | '$tag'
  ? string
  : unknown extends T
    ? // eslint-disable-next-line @typescript-eslint/no-explicit-any -- As for JSON.parse, the caller knows the type.
      any
    : T extends unknown
      ? P extends keyof T
        ? NonNullable<T[P]>
        : P extends `${infer K extends keyof T & string}.${infer Rest}`
          ? At<NonNullable<T[K]>, Rest>
          : never
      : never

type Element<V> = V extends readonly (infer E)[] ? E : V

type TypeName<V> = V extends string
  ? 'string'
  : V extends number
    ? 'number'
    : V extends boolean
      ? 'boolean'
      : V extends readonly string[]
        ? 'string[]'
        : V extends readonly number[]
          ? 'number[]'
          : never

type Field<T> = Path<T> | '$key' | '$tag'
/** The fields that can have a value of the type `V`. */
type FieldOf<T, V> = { [P in Field<T>]: [Extract<At<T, P>, V>] extends [never] ? never : P }[Field<T>]
type ScalarField<T> = FieldOf<T, string | number | boolean>
type Ordered<F extends string> = F | `-${F}`
type OneOrMore<V> = V | readonly V[]

type Where<T> = unknown extends T
  ? Readonly<Record<string, OneOrMore<string | number | boolean | null>>>
  : { readonly [P in Field<T> as P | `${P} !=`]?: Element<At<T, P>> | null } & {
      readonly [P in ScalarField<T> as `${P} ${'<' | '<=' | '>' | '>='}`]?: At<T, P>
    } & { readonly [P in Field<T> as `${P} in`]?: readonly (Element<At<T, P>> | null)[] } & {
      readonly [P in FieldOf<T, readonly unknown[]> as `${P} all`]?: readonly Element<At<T, P>>[]
    } & { readonly [P in FieldOf<T, string> as `${P} prefix`]?: string }

/** What `createIndex` indexes. `T` is the type of the stored values, which are JSON objects. */
export interface IndexDeclaration<T = unknown> {
  /**
   * The index has the keys that begin with this. `{*}` stands for any tag, as in `issue/{*}/`, and every query then needs
   * `tag` or `allTags`. For a sublevel, give its whole prefix, such as `!issues!`.
   */
  readonly prefix: string
  /**
   * Up to 32 fields to filter, order, group and sum by, each with its type: `'string'`, `'number'`, `'boolean'`,
   * `'string[]'` or `'number[]'`. A path such as `'author.id'` leads through objects, but not into arrays.
   */
  readonly fields?: { readonly [P in Path<T>]?: TypeName<At<T, P>> } | undefined
  /**
   * Up to 16 lists of 1 to 4 fields, which change only the speed. Each serves equality on its first fields, and then a
   * range and the order of the rest, forwards or backwards. With `{*}`, the tag comes first.
   */
  readonly by?: readonly (readonly Ordered<Field<T>>[])[] | undefined
  /** Up to 8 paths of strings or arrays of strings, whose words `search` finds. The first weighs most. */
  readonly search?: readonly Path<T>[] | undefined
}

/** Selects the records of a declared index. */
export interface IndexFilter<T = unknown> extends CallOptions {
  /** Selects the keys with this tag. An index with `{*}` needs it or `allTags`, and any other index refuses both. */
  readonly tag?: string
  /** Selects the keys of all tags. */
  readonly allTags?: true
  /**
   * Conditions that must all hold. Each name is a field, for equality, or a field, a space and one of `!=`, `<`, `<=`,
   * `>`, `>=`, `in`, `all` and `prefix`. `null` stands for a missing field, and `undefined` is refused.
   */
  readonly where?: Where<T> | undefined
  /** Text, never syntax. A record needs each of its first 32 distinct words, and text without words matches nothing. */
  readonly search?: string | undefined
  /**
   * With `'stale'`, any built copy answers at once, even if it lacks recent writes.
   * @default 'linearizable'
   */
  readonly consistency?: 'linearizable' | 'stale' | undefined
}

/** The options of `Index.find`. */
export interface FindOptions<T = unknown> extends IndexFilter<T> {
  /**
   * One field or several, each reversed by a leading `-`. The key breaks ties, in the direction of the last field.
   * @default the best match first for a search, and otherwise the key
   */
  readonly orderBy?: OneOrMore<Ordered<ScalarField<T>>> | undefined
  /** The number of entries of a page, from 1 to 1,000. */
  readonly limit: number
  /** The `cursor` of the previous page. */
  readonly after?: string | null | undefined
}

/** The options of `Index.aggregate`. */
export interface AggregateOptions<T = unknown, G = Field<T>, S = FieldOf<T, number>> extends IndexFilter<T> {
  /** The fields whose values form a group. One may be an array, and a record then counts once for each element. */
  readonly groupBy?: OneOrMore<G> | undefined
  /** The numbers to add up in each group. */
  readonly sum?: OneOrMore<S> | undefined
}

/** A record of a declared index. */
export interface IndexEntry<T = unknown> {
  /** The whole stored key, with any prefix of a sublevel. */
  key: string
  /** The parsed JSON value. */
  value: T
}

/** The result of `Index.find`. */
export interface IndexPage<T = unknown> {
  /** There are `limit` of them, except on the last page. */
  entries: IndexEntry<T>[]
  /** Pass it as `after` for the next page. It is URL-safe, and undefined on the last page. */
  cursor: string | undefined
  /** The number of records that the nodes have read. If it is far above `limit`, the query lacks a `by`. */
  examined: number
}

/** One group in the result of `Index.aggregate`. */
export interface IndexGroup<T = unknown, G extends string = string, S extends string = string> {
  /** The value of each field of `groupBy`, or null where it is missing. */
  group: { [P in G]: Element<At<T, P>> | null }
  /** The number of records. */
  count: number
  /** The total of each field of `sum`. */
  sum: Record<S, number>
}

/** The result of `Index.status`. */
export interface IndexReport {
  /** The number of stored keys that have the prefix. */
  keys: number
  /** How many of them have a value that is no JSON object, or a field of the wrong type or beyond a limit. */
  invalid: number
  /** The first 100 invalid keys. */
  examples: { key: string; reason: string }[]
}

/**
 * One version of a declared index, as `createIndex` and `openIndex` return it. A query sees every write that was
 * acknowledged before it began.
 *
 * Every method can fail with `STORE_INVALID_OPTIONS`, `INDEX_UNKNOWN` if the version has been dropped, `INDEX_FAILED`
 * and `STORE_DEADLINE_EXCEEDED`.
 */
export interface Index<T = unknown> {
  /** The name that it was created with. */
  readonly name: string
  /** Identifies the version. It is a hash of the name and the declaration. */
  readonly fingerprint: string
  /** Returns one page of the matching records. */
  find(options: FindOptions<T>): Promise<IndexPage<T>>
  /** Yields all matching records, or the first `limit`. `deadlineMs` applies to each request. */
  iterate(options?: Partial<FindOptions<T>>): AsyncIterable<IndexEntry<T>>
  /** Returns the number of matching records. */
  count(options?: IndexFilter<T>): Promise<number>
  /**
   * Returns the groups of the matching records, ordered by their values. Without `groupBy`, there is always one.
   * @throws {StoreError} QUERY_FAILED if there are more than 10,000
   */
  aggregate<G extends Field<T> = never, S extends FieldOf<T, number> = never>(
    options?: AggregateOptions<T, G, S>
  ): Promise<IndexGroup<T, G, S>[]>
  /** Counts the keys of all tags, and names those that do not fit the declaration. */
  status(options?: CallOptions): Promise<IndexReport>
}
