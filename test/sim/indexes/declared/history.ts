/**
 * The states that the keys of each tag have passed through, and the checks of query results against them.
 *
 * Each tag has one writer, whose batches are atomic and follow each other. A query reads each tag at one point, so its
 * result for a tag must be the model's for one state: at least the last that was acknowledged before the query began,
 * and at most the last that was sent before it ended. That excludes a missed write, half a batch, and a row of another
 * tag.
 */
import { isDeepStrictEqual } from 'node:util'
import { type IndexModel, isRanked, type ModelAggregation, type ModelEntry, type ModelListing } from './model.ts'

export type State = ReadonlyMap<string, string>

/** For each tag, the states that a query may have seen. */
export type Window = ReadonlyMap<string, readonly State[]>

export class History {
  readonly #states: ReadonlyMap<string, State[]>
  /** For each tag, the index of its last acknowledged state. */
  readonly #acknowledged = new Map<string, number>()

  constructor(tags: readonly string[]) {
    this.#states = new Map(tags.map(tag => [tag, [new Map()]]))
  }

  /** Call it before the batch is sent. Returns the number of the batch, from 1. */
  send(tag: string, changes: ReadonlyMap<string, string | null>): number {
    const states = this.#states.get(tag)!
    const next = new Map(states.at(-1))
    for (const [key, value] of changes) {
      if (value === null) next.delete(key)
      else next.set(key, value)
    }
    return states.push(next) - 1
  }

  acknowledge(tag: string, batch: number): void {
    this.#acknowledged.set(tag, batch)
  }

  /** Call it before a query, and its result afterwards. */
  open(): () => Window {
    const floors = new Map(this.#acknowledged)
    return () => new Map(Array.from(this.#states, ([tag, states]) => [tag, states.slice(floors.get(tag) ?? 0)]))
  }
}

export interface Page {
  readonly entries: readonly ModelEntry[]
  readonly cursor: string | undefined
  readonly examined: number
}

/** Each check returns a description of what is wrong, or undefined. */
export class Judge {
  readonly #model: IndexModel

  constructor(model: IndexModel) {
    this.#model = model
  }

  /** @param last the entry that the cursor was of */
  page(
    window: Window,
    listing: ModelListing,
    last: ModelEntry | undefined,
    limit: number,
    page: Page
  ): string | undefined {
    const model = this.#model
    const { entries, cursor, examined } = page
    const states = statesOf(window, listing)
    if (cursor !== undefined && entries.length !== limit)
      return `a page with a cursor has ${entries.length} of ${limit} entries`
    if (listing.tag !== undefined && examined > 0 && states.every(({ size }) => size === 0))
      return `I10: ${examined} rows were read for a tag without keys`
    const isStored = (entry: ModelEntry): boolean =>
      states.some(state => state.has(entry.key) && isDeepStrictEqual(this.#entryIn(state, entry.key, listing), entry))
    const stray = entries.find(entry => !isStored(entry))
    if (stray !== undefined) return `I3, I10: ${JSON.stringify(stray)} did not match the query during its page`
    // Only a page of one tag is read at one point, and only the product knows the ranks.
    if (listing.tag === undefined || isRanked(listing)) return undefined
    const isPageOf = (state: State): boolean => {
      const rest = model.list(state, listing).filter(entry => !last || model.compare(entry, last, listing.orderBy) > 0)
      return isDeepStrictEqual(rest.slice(0, limit), entries) && rest.length > limit === (cursor !== undefined)
    }
    return states.some(isPageOf) ? undefined : `I3, I8: no state of the tag has the page ${keysOf(entries)}`
  }

  /** Checks all pages of a listing together. */
  listing(window: Window, listing: ModelListing, entries: readonly ModelEntry[]): string | undefined {
    const model = this.#model
    const ranked = isRanked(listing)
    const misplaced = entries.findIndex(
      (entry, at) => at > 0 && model.compare(entries[at - 1]!, entry, listing.orderBy) >= 0
    )
    if (!ranked && misplaced >= 0) return `I8: ${keysOf(entries.slice(misplaced - 1, misplaced + 1))} are out of order`
    const found = Map.groupBy(entries, ({ key }) => key)
    for (const [first, ...later] of window.values()) {
      for (const entry of model.list(first!, listing)) {
        const keepsPlace = (state: State): boolean => {
          const then = this.#entryIn(state, entry.key, listing)
          if (then === undefined) return false
          return ranked ? isDeepStrictEqual(then, entry) : model.compare(then, entry, listing.orderBy) === 0
        }
        const times = found.get(entry.key)?.length ?? 0
        if (times !== 1 && later.every(keepsPlace))
          return `${JSON.stringify(entry.key)} has kept its place, but appears ${times} times`
      }
    }
    return undefined
  }

  /** For all tags, the first field of `groupBy` must be `$tag`. */
  aggregate(
    window: Window,
    query: ModelAggregation,
    groups: readonly { readonly group: object }[]
  ): string | undefined {
    const byTag = Map.groupBy(groups, ({ group }) => query.tag ?? (Reflect.get(group, '$tag') as string))
    for (const tag of query.tag === undefined ? new Set([...window.keys(), ...byTag.keys()]) : [query.tag]) {
      const own = byTag.get(tag) ?? []
      // JSON has no -0, and ignores prototypes.
      const isOf = (state: State): boolean =>
        JSON.stringify(this.#model.aggregate(state, query)) === JSON.stringify(own)
      if (!statesOf(window, { tag }).some(isOf))
        return `I3, I8: no state of the tag ${JSON.stringify(tag)} has the groups ${JSON.stringify(own)}`
    }
    return undefined
  }

  /** Returns undefined unless the key matches. */
  #entryIn(state: State, key: string, listing: ModelListing): ModelEntry | undefined {
    return state.has(key) ? this.#model.list([[key, state.get(key)!]], listing)[0] : undefined
  }
}

const statesOf = (window: Window, { tag }: { readonly tag?: string }): readonly State[] =>
  tag === undefined ? [...window.values()].flat() : (window.get(tag) ?? [new Map()])

const keysOf = (entries: readonly ModelEntry[]): string => JSON.stringify(entries.map(({ key }) => key))
