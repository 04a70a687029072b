/**
 * The handle of one version of a declared index. It checks a call, asks the nodes, and merges their parts.
 *
 * Pure: the requests and the time are its connection's.
 */
import { compareText, describeValue } from '../../../membership/base/index.ts'
import { callSignal, optionChecks } from '../../base/validation.ts'
import {
  type AggregatePart,
  decodeFindPart,
  decodePart,
  type FindPart,
  type PartEntry,
  type StatusPart
} from '../../protocol/indexes/answers.ts'
import { decodeCursor, encodeCursor } from '../../protocol/indexes/cursor.ts'
import { type Declaration, type DeclaredVersion, typeOf } from '../../protocol/indexes/declaration.ts'
import { Groups } from '../../protocol/indexes/groups.ts'
import { INDEX_LIMITS } from '../../protocol/indexes/limits.ts'
import { type Bytes, type Cell, type Scalar, textOf } from '../../protocol/indexes/order.ts'
import { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import {
  checkQuery,
  checkTag,
  encodeQuery,
  type FindQuery,
  PART_ENTRIES_MAX,
  type QueryInput
} from '../../protocol/indexes/query.ts'
import { searchWords } from '../../protocol/indexes/words.ts'
import type { CallOptions } from '../base/options.ts'
import { QUERIES, traced } from '../base/tracing.ts'
import type {
  AggregateOptions,
  FindOptions,
  Index,
  IndexEntry,
  IndexFilter,
  IndexGroup,
  IndexPage,
  IndexReport
} from './types.ts'

export interface AskOptions {
  /** Absent for all tags, and for an index without `{*}`. */
  readonly tag?: string
  readonly stale?: boolean
  /** The name of the token that a node's own client asks for. */
  readonly onBehalfOf?: string | undefined
  readonly signal?: AbortSignal | undefined
  readonly deadlineMs?: number | undefined
}

/** What a handle needs of its client. */
export interface IndexConnection {
  /** Returns one answer for each part. Every partition that can have the tag is in exactly one. */
  ask(input: Uint8Array, options: AskOptions): Promise<Uint8Array[]>
  /** Starts the deadline of a call, and returns a function that returns the milliseconds left. */
  countdown(options: CallOptions | undefined): () => number
}

export interface TextPage extends Omit<IndexPage, 'entries'> {
  readonly entries: readonly PartEntry[]
}

const CALL_NAMES = ['signal', 'deadlineMs']
export const FILTER_NAMES: readonly string[] = ['tag', 'allTags', 'where', 'search', 'consistency', ...CALL_NAMES]
export const FIND_NAMES: readonly string[] = [...FILTER_NAMES, 'orderBy', 'limit', 'after']
export const AGGREGATE_NAMES: readonly string[] = [...FILTER_NAMES, 'groupBy', 'sum']

/** A checked call of `find` or `iterate`. */
interface Listing {
  readonly input: QueryInput
  readonly query: FindQuery
  readonly scope: AskOptions
  readonly after: Bytes | undefined
}

const { fail, integer, names } = optionChecks

export class IndexHandle<T = unknown> implements Index<T> {
  readonly name: string
  readonly fingerprint: string
  readonly #declaration: Declaration
  readonly #isPerTag: boolean
  readonly #connection: IndexConnection

  constructor({ name, fingerprint, declaration }: DeclaredVersion, connection: IndexConnection) {
    this.name = name
    this.fingerprint = fingerprint
    this.#declaration = declaration
    this.#isPerTag = new IndexPrefix(declaration.prefix).isPerTag
    this.#connection = connection
  }

  /** For the CLI and the HTTP API. */
  get declaration(): Declaration {
    return this.#declaration
  }

  find(options: FindOptions<T>): Promise<IndexPage<T>> {
    return this.#traced('index.find', async () => {
      const { entries, cursor, examined } = await this.findText(options, Infinity)
      return { entries: entries.map(entryOf<T>), cursor, examined }
    })
  }

  /**
   * Like `find`, but leaves the values unparsed, for the CLI and the HTTP API.
   * @param lengthMax once the values have this many characters, the page ends early, with a cursor
   */
  async findText(options: FindOptions<T>, lengthMax: number): Promise<TextPage> {
    const listing = this.#listing(options ?? {})
    const { pageEntriesMax } = INDEX_LIMITS
    if (options?.limit === undefined)
      fail(`find needs a limit from 1 to ${pageEntriesMax}: use iterate for all entries`)
    const limit = integer(options.limit, 'limit', 1, pageEntriesMax)
    const entries: PartEntry[] = []
    let examined = 0
    let length = 0
    const remainingMs = this.#connection.countdown(options)
    const ask = (request: QueryInput): Promise<Uint8Array[]> =>
      this.#ask(request, { ...listing.scope, deadlineMs: remainingMs() })
    // One more entry shows that this page is not the last.
    for await (const round of this.#rounds(listing, limit + 1, ask)) {
      examined += round.examined
      for (const entry of round.entries) {
        if (entries.length === limit || length >= lengthMax)
          return { entries, cursor: encodeCursor(this.#declaration, listing.query, entries.at(-1)!.place), examined }
        entries.push(entry)
        length += entry.text.length
      }
    }
    return { entries, cursor: undefined, examined }
  }

  async *iterate(options: Partial<FindOptions<T>> = {}): AsyncGenerator<IndexEntry<T>, void> {
    const listing = this.#listing(options)
    const limit = options.limit === undefined ? Infinity : optionChecks.limit(options.limit, 'limit', 1)
    const { deadlineMs } = options
    const ask = (request: QueryInput): Promise<Uint8Array[]> =>
      this.#traced('index.iterate', () => this.#ask(request, { ...listing.scope, deadlineMs }))
    for await (const { entries } of this.#rounds(listing, limit, ask)) {
      for (const entry of entries) {
        listing.scope.signal?.throwIfAborted()
        yield entryOf(entry)
      }
    }
  }

  count(options: IndexFilter<T> = {}): Promise<number> {
    return this.#traced('index.count', async () => {
      names(options, FILTER_NAMES)
      const [group] = await this.#aggregate(options)
      return group!.count
    })
  }

  aggregate<G extends string, S extends string>(
    options: AggregateOptions<T, G, S> = {}
  ): Promise<IndexGroup<T, G, S>[]> {
    return this.#traced('index.aggregate', () => this.#aggregate(options))
  }

  async #aggregate<G extends string, S extends string>(
    options: AggregateOptions<T, G, S>
  ): Promise<IndexGroup<T, G, S>[]> {
    names(options, AGGREGATE_NAMES)
    const scope = this.#scope(options)
    const input = { kind: 'aggregate', ...filterOf(options), groupBy: options.groupBy, sum: options.sum } as const
    const { groupBy, sum } = checkQuery(this.#declaration, input)
    const groups = new Groups(sum.length)
    if (groupBy.length === 0) groups.of([])
    const answers = await this.#ask(input, { ...scope, deadlineMs: options.deadlineMs })
    for (const part of answers.map(decodePart<AggregatePart>)) {
      for (const [cells, count, sums] of part.groups) {
        const group = groups.of(cells)
        group.count += count
        for (const [at, text] of sums.entries()) group.sums[at]! += Number(text)
      }
    }
    return groups.sorted().map(({ cells, count, sums }) => ({
      group: Object.fromEntries(groupBy.map((field, at) => [field, this.#valueOf(field, cells[at]!)])),
      count,
      sum: Object.fromEntries(sum.map((field, at) => [field, sums[at]]))
    })) as IndexGroup<T, G, S>[]
  }

  status(options: CallOptions = {}): Promise<IndexReport> {
    return this.#traced('index.status', () => this.report(options))
  }

  /** Like `status`, without a trace, for the build. */
  async report(options: CallOptions): Promise<IndexReport> {
    names(options, CALL_NAMES)
    const call = { signal: callSignal(options), deadlineMs: options.deadlineMs }
    const parts = (await this.#ask({ kind: 'status' }, call)).map(decodePart<StatusPart>)
    const examples = parts.flatMap(part => part.examples).sort(([a], [b]) => compareText(a, b))
    return {
      keys: parts.reduce((total, { keys }) => total + keys, 0),
      invalid: parts.reduce((total, { invalid }) => total + invalid, 0),
      examples: examples.slice(0, INDEX_LIMITS.examplesMax).map(([key, reason]) => ({ key: textOf(key), reason }))
    }
  }

  #listing(options: Partial<FindOptions<T>>): Listing {
    names(options, FIND_NAMES)
    const scope = this.#scope(options)
    const input = { kind: 'find', ...filterOf(options), orderBy: options.orderBy, limit: 1 } as const
    const query = checkQuery(this.#declaration, input)
    const after = options.after == null ? undefined : decodeCursor(this.#declaration, query, options.after)
    // A copy, because the caller may change its objects between two requests.
    return { input: JSON.parse(JSON.stringify(input)) as QueryInput, query, scope, after }
  }

  /** Yields the first `count` entries of a listing, as many at a time as one round of requests settles. */
  async *#rounds(
    { input, after }: Listing,
    count: number,
    ask: (request: QueryInput) => Promise<Uint8Array[]>
  ): AsyncGenerator<FindPart, void> {
    // A node also counts the records of partitions that it was not asked for. If those are outdated, a round settles
    // few entries or none, so each round reaches twice as far as the one before.
    for (let reach = count; count > 0; reach *= 2) {
      const request = { ...input, limit: Math.min(reach, PART_ENTRIES_MAX), after }
      const answers = await ask(request)
      const merged = mergeParts(answers.map(decodeFindPart))
      yield { ...merged, entries: merged.entries.slice(0, count) }
      if (merged.edge === undefined) return
      count -= merged.entries.length
      after = merged.edge
    }
  }

  #traced<Result>(operation: string, query: () => Promise<Result>): Promise<Result> {
    return traced(QUERIES, { operation, name: this.name }, query)
  }

  #ask(input: QueryInput, options: AskOptions): Promise<Uint8Array[]> {
    return this.#connection.ask(encodeQuery(input), options)
  }

  #scope(options: IndexFilter<T>): AskOptions {
    const { tag, allTags = false, consistency = 'linearizable' } = options
    if (consistency !== 'linearizable' && consistency !== 'stale')
      fail(`the consistency of a query must be 'linearizable' or 'stale', not ${describeValue(consistency)}`)
    const scope = { stale: consistency === 'stale', signal: callSignal(options) }
    optionChecks.boolean(allTags, 'allTags')
    if (!this.#isPerTag) {
      if (tag === undefined && !allTags) return scope
      return fail(`the prefix of the index '${this.name}' has no {*}, so a query takes neither tag nor allTags`)
    }
    if (allTags === (tag !== undefined))
      fail(`the prefix of the index '${this.name}' has {*}, so a query needs either tag or allTags: true`)
    return tag === undefined ? scope : { ...scope, tag: checkTag(tag) }
  }

  #valueOf(field: string, cell: Cell): Scalar {
    if (typeof cell === 'string') return textOf(cell)
    return cell !== null && typeOf(this.#declaration, field) === 'boolean' ? cell === 1 : cell
  }
}

function filterOf({ where, search }: { where?: unknown; search?: unknown }): Pick<QueryInput, 'where' | 'words'> {
  if (search === undefined) return { where }
  if (typeof search !== 'string') return fail(`search must be a string, not ${describeValue(search)}`)
  return { where, words: searchWords(search) }
}

/** Nothing is known beyond the first edge, because the part that ends there may have more entries. */
function mergeParts(parts: readonly FindPart[]): FindPart {
  const [edge] = parts.flatMap(part => part.edge ?? []).sort(compareText)
  const entries = parts.flatMap(part => part.entries).filter(({ place }) => edge === undefined || place <= edge)
  const examined = parts.reduce((total, part) => total + part.examined, 0)
  return { examined, entries: entries.sort((a, b) => compareText(a.place, b.place)), edge }
}

const entryOf = <T>({ key, text }: PartEntry): IndexEntry<T> => ({ key, value: JSON.parse(text) as T })
