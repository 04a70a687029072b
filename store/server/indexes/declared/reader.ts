/** Answers one query from one snapshot. */
import { compareText } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import {
  type AggregatePart,
  encodeFindPart,
  encodePart,
  type FindPart,
  type PartEntry,
  type StatusPart
} from '../../../protocol/indexes/answers.ts'
import { Groups } from '../../../protocol/indexes/groups.ts'
import { INDEX_LIMITS } from '../../../protocol/indexes/limits.ts'
import { type Bytes, type Cell, textOf } from '../../../protocol/indexes/order.ts'
import type { AggregateQuery, FindQuery, Query } from '../../../protocol/indexes/query.ts'
import { WIRE_LIMITS } from '../../../protocol/records/wire-limits.ts'
import type { Row } from './connection.ts'
import { elementsOf, partitionOfId } from './layout.ts'
import { plan, type Scope, SEEK_ROWS } from './planner.ts'
import type { Route } from './ranges.ts'
import { scan, scanInOrder } from './scan.ts'
import { idOf, Selection } from './selection.ts'
import type { Steps } from './steps.ts'

interface Match {
  readonly place: Bytes
  readonly id: number
}

/** The first matches of a query, in its order, and as much of a part as they determine. */
interface Matches extends Omit<FindPart, 'entries'> {
  readonly matches: readonly Match[]
}

/** Estimates of the memory of a match and of a group, besides their texts. The latter includes the heap's slack. */
const MATCH_BYTES = 64
const GROUP_BYTES = 1024

/** @throws {StoreError} QUERY_FAILED if the answer is too large */
export function* answer(scope: Scope, query: Query): Steps<string> {
  if (query.kind === 'status') return encodePart(yield* status(scope))
  const route = query.words === undefined ? yield* plan(scope, query) : undefined
  if (query.kind === 'find') {
    const isOrdered = route?.direction !== undefined
    const found = yield* isOrdered ? firstInOrder(scope, query, route) : firstOfAll(scope, query, route)
    return encodeFindPart(withValues(scope, found))
  }
  const text = encodePart(yield* aggregate(scope, query, route))
  const { declaredResultBytesMax } = WIRE_LIMITS
  if (Buffer.byteLength(text) <= declaredResultBytesMax) return text
  throw new StoreError('QUERY_FAILED', `the groups take more than ${declaredResultBytesMax} bytes`)
}

/**
 * A stored order mixes all partitions of the node. A match in a partition that it was not asked for counts towards the
 * limit, because another node returns it. So the query reads `limit` matches, however few its partitions are.
 */
function* firstInOrder(scope: Scope, { order, limit, ...filter }: FindQuery, route: Route): Steps<Matches> {
  const selection = new Selection(scope.layout, filter, route)
  const matches: Match[] = []
  let count = 0
  let edge: Bytes | undefined
  const examined = yield* scanInOrder(scope, route, selection, selection.placer(order), (row, place) => {
    const id = idOf(row)
    if (scope.partitions.has(partitionOfId(id))) matches.push({ place, id })
    scope.pace.heldBytes += MATCH_BYTES + place.length
    if (++count === limit) edge = place
    return edge === undefined
  })
  return { matches, examined, edge }
}

function* firstOfAll(scope: Scope, query: FindQuery, route: Route | undefined): Steps<Matches> {
  const { order, limit, after = '' } = query
  const selection = new Selection(scope.layout, query, route)
  const placeOf = selection.placer(order)
  const matches: Match[] = []
  let edge: Bytes | undefined
  const trim = (): void => {
    for (const { place } of matches.sort((a, b) => compareText(a.place, b.place)).splice(limit))
      scope.pace.heldBytes -= MATCH_BYTES + place.length
    edge = matches[limit - 1]?.place
  }
  const examined = yield* scan(scope, query, route, selection, row => {
    const place = placeOf(row, edge)
    if ((edge !== undefined && place > edge) || place <= after) return
    scope.pace.heldBytes += MATCH_BYTES + place.length
    if (matches.push({ place, id: idOf(row) }) >= 2 * limit) trim()
  })
  trim()
  return { matches, examined, edge }
}

/** The part ends before the entry that would make it too large, unless that is the first. */
function withValues({ connection }: Scope, { matches, examined, edge }: Matches): FindPart {
  const entries: PartEntry[] = []
  let bytes = 0
  for (const { place, id } of matches) {
    const sql = 'SELECT key, value, octet_length(value) FROM records WHERE id = ?'
    const [key, text, valueBytes] = connection.get<[Bytes, string, number]>(sql, id)!
    bytes += place.length + key.length + valueBytes
    if (bytes > INDEX_LIMITS.partBytesMax && entries.length > 0)
      return { examined, entries, edge: entries.at(-1)!.place }
    entries.push({ place, key: textOf(key), text })
  }
  return { examined, entries, edge }
}

function* aggregate(scope: Scope, query: AggregateQuery, route: Route | undefined): Steps<AggregatePart> {
  const { layout, pace } = scope
  const selection = new Selection(layout, query, route)
  const groupers = query.groupBy.map(field => selection.getter(field))
  const addends = query.sum.map(field => selection.getter(field))
  const arrayAt = query.groupBy.findIndex(field => layout.isArray(field))
  const groups = new Groups(addends.length)
  const add = (cells: readonly Cell[], row: Row): void => {
    const group = groups.of(cells)
    if (group.count++ === 0) pace.heldBytes += GROUP_BYTES + groups.bytes / groups.size
    for (let at = 0; at < addends.length; at++) group.sums[at]! += (addends[at]!(row) as number | null) ?? 0
  }
  yield* scan(scope, query, route, selection, row => {
    const cells = groupers.map(get => get(row))
    if (arrayAt < 0) return add(cells, row)
    for (const element of elementsOf(cells[arrayAt]!)) add(cells.with(arrayAt, element), row)
  })
  return { groups: groups.values().map(({ cells, count, sums }) => [cells, count, sums.map(String)]) }
}

function* status({ connection, partitions, pace }: Scope): Steps<StatusPart> {
  const { examplesMax } = INDEX_LIMITS
  const total = { keys: 0, invalid: 0 }
  let examples: StatusPart['examples'] = []
  for (const partition of partitions) {
    const counts = 'SELECT keys, invalid FROM partitions WHERE partition = ?'
    const [keys, invalid] = connection.get<[number, number]>(counts, partition) ?? [0, 0]
    total.keys += keys
    total.invalid += invalid
    if (invalid > 0) {
      const sql = `SELECT key, reason FROM invalid WHERE partition = ? ORDER BY key LIMIT ${examplesMax}`
      const more = connection.all<[Bytes, string]>(sql, partition)
      examples = [...examples, ...more].sort(([a], [b]) => compareText(a, b)).slice(0, examplesMax)
    }
    if (pace.spend(SEEK_ROWS + Math.min(invalid, examplesMax))) yield pace.pause
  }
  return { ...total, examples }
}
