/**
 * The ranges of one stored order that hold all matches of a query. Equality fixes the first terms of the order, with one
 * range for each combination of values. The next term can be bounded, and a cursor moves the start of each range.
 *
 * Pure.
 */
import type { OrderTerm } from '../../../protocol/indexes/declaration.ts'
import {
  beyond,
  type Bytes,
  type Cell,
  encodeCell,
  encodePrefix,
  invert,
  splitPlace
} from '../../../protocol/indexes/order.ts'
import type { Condition, FindQuery } from '../../../protocol/indexes/query.ts'
import { cellTest } from './conditions.ts'
import type { Layout, StoredOrder } from './layout.ts'

/** The places from `from` up to, but not including, `to`. */
export interface Bounds {
  readonly from: string
  readonly to: string
}

export interface Range extends Bounds {
  /** The value of each fixed term. */
  readonly cells: readonly Cell[]
}

/** A term that equality fixes. */
export interface FixedTerm extends OrderTerm {
  readonly choices: readonly Cell[]
}

/** One way to read the matches of a query. */
export interface Route {
  readonly fixed: readonly FixedTerm[]
  /** The conditions that hold for every entry in the ranges. */
  readonly ensured: ReadonlySet<Condition>
  /** The conditions that make the ranges smaller. */
  readonly used: ReadonlySet<Condition>
  /** The direction in which each range is in the order of the query, if there is one. */
  readonly direction: 'forward' | 'backward' | undefined
  ranges(): Range[]
}

type Listing = Pick<FindQuery, 'order' | 'after'>

/** A term that would make more ranges is not fixed. */
export const RANGES_MAX = 4096

const EVERYTHING: Bounds = Object.freeze({ from: '', to: beyond('') })

/** Returns undefined if the order has an array that no condition fixes, because it would repeat records. */
export function routeOf(
  layout: Layout,
  { root, terms }: StoredOrder,
  conditions: readonly Condition[],
  listing: Listing | undefined
): Route | undefined {
  const on = (field: string): Condition[] => conditions.filter(condition => condition.field === field)
  const fixed: FixedTerm[] = []
  const [ensured, used] = [new Set<Condition>(), new Set<Condition>()]
  let count = 1
  for (const term of terms) {
    const equality = layout.isArray(term.field) ? arrayEquality(on(term.field)) : scalarEquality(on(term.field))
    if (equality === undefined || count * equality.choices.length > RANGES_MAX) break
    count *= equality.choices.length
    fixed.push({ ...term, choices: equality.choices })
    for (const condition of equality.used) used.add(condition)
    for (const condition of equality.ensured) ensured.add(condition)
  }
  const free = terms.slice(fixed.length)
  if (free.some(({ field }) => layout.isArray(field))) return undefined

  let bounds = EVERYTHING
  for (const condition of free.length === 0 ? [] : on(free[0]!.field)) {
    const own = boundsOf(condition, free[0]!.isDescending)
    if (own === undefined) continue
    bounds = intersect(bounds, own)
    used.add(condition)
    ensured.add(condition)
  }

  /** For each term of the query's order that is constant within a range: its value there. */
  const constants = (listing?.order ?? []).map(({ field }): Constant | undefined => {
    const at = fixed.findIndex(term => term.field === field)
    if (at >= 0) return cells => cells[at]!
    const choices = free.some(term => term.field === field) ? undefined : scalarEquality(on(field))?.choices
    return choices?.length === 1 ? () => choices[0]! : undefined
  })
  const direction =
    listing &&
    directionOf(
      listing.order.filter((_, at) => constants[at] === undefined),
      free
    )

  function ranges(): Range[] {
    const cursor =
      direction && listing?.after !== undefined ? new CursorBounds(listing, constants, direction) : undefined
    let heads: { readonly head: Bytes; readonly cells: readonly Cell[] }[] = [{ head: root, cells: [] }]
    for (const { choices, isDescending } of fixed)
      heads = heads.flatMap(({ head, cells }) =>
        choices.map(cell => ({ head: head + encodeCell(cell, isDescending), cells: [...cells, cell] }))
      )
    return heads.flatMap(({ head, cells }) => {
      const { from, to } = cursor === undefined ? bounds : intersect(bounds, cursor.in(cells))
      return from < to ? [{ from: head + from, to: head + to, cells }] : []
    })
  }
  return { fixed, ensured, used, direction, ranges }
}

interface Equality {
  readonly choices: readonly Cell[]
  readonly used: readonly Condition[]
  readonly ensured: readonly Condition[]
}

/** The choices satisfy all conditions on the field. So `where` cannot lead out of the query's tag (rule I10). */
function scalarEquality(conditions: readonly Condition[]): Equality | undefined {
  const list = conditions.find(({ operator }) => operator === 'in')
  if (list === undefined) return undefined
  const tests = conditions.filter(condition => condition !== list).map(cellTest)
  return {
    choices: list.operands.filter(cell => tests.every(test => test(cell))),
    used: conditions,
    ensured: conditions
  }
}

/** Different elements may satisfy different conditions, so only one is used. */
function arrayEquality(conditions: readonly Condition[]): Equality | undefined {
  const equalities = conditions.flatMap((condition): Equality[] => {
    const { operator, operands } = condition
    if (operator === 'in') return [{ choices: operands, used: [condition], ensured: [condition] }]
    if (operator !== 'all' || operands.length === 0) return []
    return [{ choices: operands.slice(0, 1), used: [condition], ensured: operands.length === 1 ? [condition] : [] }]
  })
  return equalities.sort((a, b) => a.choices.length - b.choices.length)[0]
}

const intersect = (a: Bounds, b: Bounds): Bounds => ({
  from: a.from > b.from ? a.from : b.from,
  to: a.to < b.to ? a.to : b.to
})

/** The places above or below those that begin with `edge`, with or without these. */
function side(edge: Bytes, isAbove: boolean, isInclusive: boolean): Bounds {
  if (isAbove) return { ...EVERYTHING, from: isInclusive ? edge : beyond(edge) }
  return { ...EVERYTHING, to: isInclusive ? beyond(edge) : edge }
}

/** Returns the places of a term that satisfy a condition, if they are one range. */
function boundsOf({ operator, operands }: Condition, isDescending: boolean): Bounds | undefined {
  const operand = operands[0]!
  const present = side(encodeCell(null, isDescending), !isDescending, false)
  switch (operator) {
    case 'in':
    case 'all':
      return undefined
    case '!=':
      return operand === null ? present : undefined
    case 'prefix': {
      const ascending = encodePrefix(operand as Bytes)
      const start = isDescending ? invert(ascending) : ascending
      return { from: start, to: beyond(start) }
    }
    default: {
      const isAbove = operator.startsWith('>') !== isDescending
      return intersect(present, side(encodeCell(operand, isDescending), isAbove, operator.endsWith('=')))
    }
  }
}

function directionOf(wanted: readonly OrderTerm[], stored: readonly OrderTerm[]): Route['direction'] {
  if (wanted.length !== stored.length || wanted.some(({ field }, at) => field !== stored[at]!.field)) return undefined
  if (wanted.every(({ isDescending }, at) => isDescending === stored[at]!.isDescending)) return 'forward'
  return wanted.every(({ isDescending }, at) => isDescending !== stored[at]!.isDescending) ? 'backward' : undefined
}

type Constant = (cells: readonly Cell[]) => Cell

/** Translates a place in the order of a query into the part of a range that follows it. */
class CursorBounds {
  readonly #order: readonly OrderTerm[]
  /** The ascending form of each term of the place. */
  readonly #forms: readonly Bytes[]
  readonly #constants: readonly (Constant | undefined)[]
  readonly #isForward: boolean

  constructor(
    { order, after }: Listing,
    constants: readonly (Constant | undefined)[],
    direction: 'forward' | 'backward'
  ) {
    this.#order = order
    this.#forms = splitPlace(after!, order)!
    this.#constants = constants
    this.#isForward = direction === 'forward'
  }

  in(cells: readonly Cell[]): Bounds {
    let edge = ''
    for (const [at, { isDescending }] of this.#order.entries()) {
      const [form, constant] = [this.#forms[at]!, this.#constants[at]]
      if (constant === undefined) {
        edge += isDescending === this.#isForward ? invert(form) : form
        continue
      }
      // The entries that equal the cursor so far are all after it, or all before it, unless this term is equal too.
      const own = encodeCell(constant(cells))
      if (own !== form) return side(edge, this.#isForward, own > form !== isDescending)
    }
    return side(edge, this.#isForward, false)
  }
}
