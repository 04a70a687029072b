/**
 * Chooses the stored order that a query reads. SQLite plans nothing: it only counts and returns ranges. The choice
 * changes the speed of a query, and never its result (rule I8).
 *
 * The tag of a query becomes a condition on the first term of every order, so no range and no count reaches beyond it
 * (rule I10).
 */
import { KEY_FIELD, TAG_FIELD } from '../../../protocol/indexes/declaration.ts'
import { beyond, type Bytes, bytesOf, encodePrefix } from '../../../protocol/indexes/order.ts'
import type { AggregateQuery, Condition, FindQuery } from '../../../protocol/indexes/query.ts'
import type { Connection } from './connection.ts'
import { type Layout, partitionOfId } from './layout.ts'
import { type Range, RANGES_MAX, type Route, routeOf } from './ranges.ts'
import type { Pace, Steps } from './steps.ts'

/** What one query reads from, and may answer for. */
export interface Scope {
  readonly layout: Layout
  readonly connection: Connection
  readonly partitions: ReadonlySet<number>
  readonly tag: string | undefined
  readonly pace: Pace
}

/** The number of entries that are counted to choose between routes. */
const COUNTED_MAX = 1000
/** Counting this many entries costs about as much as reading a row. */
const COUNTED_PER_ROW = 16
/** Finding a place costs about as much as reading this many rows. */
export const SEEK_ROWS = 4

/** Returns undefined if it is best to read all records of the partitions. */
export function* plan(scope: Scope, query: FindQuery | AggregateQuery): Steps<Route | undefined> {
  const { layout, tag } = scope
  const listing = query.kind === 'find' ? query : undefined
  const routesWith = (scoping: readonly Condition[]): Route[] => {
    const conditions = [...scoping, ...query.conditions]
    return layout.orders.flatMap(order => routeOf(layout, order, conditions, listing) ?? [])
  }
  const narrowing = ({ used }: Route): number => query.conditions.filter(condition => used.has(condition)).length
  const helps = (route: Route): boolean => narrowing(route) > 0 || route.direction !== undefined
  const isExact = ({ ensured, direction }: Route): boolean =>
    query.conditions.every(condition => ensured.has(condition)) && (listing === undefined || direction !== undefined)

  let routes = routesWith(tag === undefined ? [] : conditionsOfTag(layout, tag))
  // The order of the keys holds a tag's records together.
  const fallback = tag === undefined ? undefined : routes[0]
  if (listing === undefined && query.conditions.length === 0) return fallback
  if (tag === undefined && layout.prefix.isPerTag && !routes.some(isExact)) {
    const byTags = (tags: readonly Bytes[]): Route[] =>
      routesWith([{ field: TAG_FIELD, operator: 'in', operands: tags }]).slice(1)
    const tags = byTags(['']).some(helps) ? yield* tagsOf(scope) : undefined
    if (tags !== undefined) routes = [routes[0]!, ...byTags(tags)]
  }

  const exact = routes.find(isExact)
  if (exact !== undefined) return exact
  // An ordered route can stop early, so it is the best unless another is known to be small.
  const isOrdered = (route: Route): number => Number(route.direction !== undefined)
  const candidates = routes.filter(helps).sort((a, b) => isOrdered(b) - isOrdered(a) || narrowing(b) - narrowing(a))
  if (candidates.length < 2) return candidates[0] ?? fallback
  let [best] = candidates
  let smallest = COUNTED_MAX
  for (const route of candidates.filter(route => narrowing(route) > 0)) {
    const count = yield* countUpTo(scope, route.ranges(), smallest)
    if (count < smallest) [best, smallest] = [route, count]
  }
  return best
}

const conditionsOfTag = ({ prefix }: Layout, tag: string): Condition[] => [
  { field: TAG_FIELD, operator: 'in', operands: [bytesOf(tag)] },
  { field: KEY_FIELD, operator: 'prefix', operands: [bytesOf(prefix.filled(tag))] }
]

/** Returns the tags of the partitions, by skipping through the keys, or undefined if the store has too many. */
function* tagsOf({ layout, connection, partitions, pace }: Scope): Steps<Bytes[] | undefined> {
  const { root } = layout.orders[0]!
  const sql = 'SELECT key, id FROM entries CROSS JOIN records USING (id) WHERE place >= ? AND place < ? ORDER BY place'
  const tags: Bytes[] = []
  let from = root
  for (let seen = 0; seen <= RANGES_MAX; seen++) {
    const row = connection.get<[Bytes, number]>(sql, from, beyond(root))
    if (row === undefined) return tags
    const [key, id] = row
    if (partitions.has(partitionOfId(id))) tags.push(layout.tagOf(key))
    from = beyond(root + encodePrefix(layout.throughTag(key)))
    if (pace.spend(SEEK_ROWS)) yield pace.pause
  }
  return undefined
}

function* countUpTo({ connection, pace }: Scope, ranges: readonly Range[], limit: number): Steps<number> {
  const sql = 'SELECT count(*) FROM (SELECT 1 FROM entries WHERE place >= ? AND place < ? LIMIT CAST(? AS INTEGER))'
  let total = 0
  for (const { from, to } of ranges) {
    if (total >= limit) break
    const [count] = connection.get<[number]>(sql, from, to, limit - total)!
    total += count
    if (pace.spend(SEEK_ROWS + count / COUNTED_PER_ROW)) yield pace.pause
  }
  return total
}
