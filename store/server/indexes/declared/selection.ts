/**
 * The columns that one query reads, and what it computes from a row of them. A row begins with the record's ID.
 *
 * Pure.
 */
import { type OrderTerm, TAG_FIELD } from '../../../protocol/indexes/declaration.ts'
import { type Bytes, type Cell, encodeCell } from '../../../protocol/indexes/order.ts'
import { type Filter, RANK_FIELD } from '../../../protocol/indexes/query.ts'
import { cellTest, elementsTest } from './conditions.ts'
import type { Row } from './connection.ts'
import { elementsOf, type Layout } from './layout.ts'
import type { Range, Route } from './ranges.ts'
import { rankerOf } from './rank.ts'

export type Getter = (row: Row) => Cell

export const idOf = (row: Row): number => row[0] as number

export class Selection {
  readonly #layout: Layout
  readonly #words: Filter['words']
  readonly #columns = ['id']
  readonly #tests: ((row: Row) => boolean)[] = []
  /** A record is in one range for each of its elements that the route has chosen, and counts only in the first. */
  readonly #isFirstRange: ((row: Row, range: Range) => boolean) | undefined

  constructor(layout: Layout, { conditions, words }: Filter, route: Route | undefined) {
    this.#layout = layout
    this.#words = words
    for (const condition of conditions) {
      if (route?.ensured.has(condition) === true) continue
      const get = this.getter(condition.field)
      if (layout.isArray(condition.field)) {
        const test = elementsTest(condition)
        this.#tests.push(row => test(elementsOf(get(row))))
      } else {
        const test = cellTest(condition)
        this.#tests.push(row => test(get(row)))
      }
    }
    for (const [at, { field, choices }] of route?.fixed.entries() ?? []) {
      if (!layout.isArray(field) || choices.length < 2) continue
      const [get, chosen] = [this.getter(field), new Set(choices)]
      this.#isFirstRange = (row, { cells }) => elementsOf(get(row)).find(cell => chosen.has(cell)) === cells[at]
    }
  }

  /** For the text of a statement. Request all getters first. */
  get columns(): string {
    return this.#columns.join()
  }

  /** @param range the range of the route that the row is from */
  matches(row: Row, range: Range | undefined): boolean {
    for (const test of this.#tests) if (!test(row)) return false
    return this.#isFirstRange?.(row, range!) ?? true
  }

  /** For an array, it returns the column. */
  getter(field: string): Getter {
    const layout = this.#layout
    if (field === RANK_FIELD) {
      const [at, rank] = [this.column('words'), rankerOf(this.#words!)]
      return row => rank(row[at] as string)
    }
    const at = this.column(layout.field(field)?.column ?? 'key')
    return field === TAG_FIELD ? row => layout.tagOf(row[at] as Bytes) : row => row[at]!
  }

  /** Returns the function that computes a row's place. That returns early with a part of it, once this is above `limit`. */
  placer(order: readonly OrderTerm[]): (row: Row, limit?: Bytes) => Bytes {
    const terms = order.map(({ field, isDescending }) => ({ get: this.getter(field), isDescending }))
    return (row, limit) => {
      let place = ''
      for (const { get, isDescending } of terms) {
        place += encodeCell(get(row), isDescending)
        if (limit !== undefined && place > limit) break
      }
      return place
    }
  }

  /** Selects a column, and returns its index in a row. */
  column(name: string): number {
    const at = this.#columns.indexOf(name)
    return at >= 0 ? at : this.#columns.push(name) - 1
  }
}
