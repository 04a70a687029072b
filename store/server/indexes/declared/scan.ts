/** Reads the records that match a query: in no particular order, or in that of a route. */
import { beyond, type Bytes, bytesOf } from '../../../protocol/indexes/order.ts'
import type { Filter } from '../../../protocol/indexes/query.ts'
import type { Row } from './connection.ts'
import { firstIdOf, ID_BITS, partitionOfId, wordOfTag } from './layout.ts'
import { type Scope, SEEK_ROWS } from './planner.ts'
import type { Range, Route } from './ranges.ts'
import { idOf, type Selection } from './selection.ts'
import type { Steps } from './steps.ts'

/** One statement of a scan. */
interface Source {
  readonly sql: string
  readonly parameters: readonly (string | number | Uint8Array)[]
  readonly range?: Range
}

/** The next row of a range, during a merge. */
interface Head {
  readonly range: Range
  /** Undefined before the first row. */
  readonly row: Row | undefined
  readonly place: Bytes
}

const IN_RANGE = 'FROM entries CROSS JOIN records USING (id) WHERE place >= ? AND place < ?'

/** An estimate of the memory of a range, besides its texts. */
const RANGE_BYTES = 200

/**
 * Calls `visit` for each match in the partitions of the scope.
 * @returns the number of rows read
 */
export function* scan(
  scope: Scope,
  { words }: Filter,
  route: Route | undefined,
  selection: Selection,
  visit: (row: Row) => void
): Steps<number> {
  const { connection, partitions, pace } = scope
  let examined = 0
  for (const { sql, parameters, range } of sourcesOf(scope, words, route)) {
    for (const row of connection.rows(`SELECT ${selection.columns} ${sql}`, ...parameters)) {
      examined++
      if (partitions.has(partitionOfId(idOf(row))) && selection.matches(row, range)) visit(row)
      if (pace.spend(1, lengthOf(row))) yield pace.pause
    }
    if (pace.spend(SEEK_ROWS)) yield pace.pause
  }
  return examined
}

/**
 * Calls `visit` for each match in the order of the query, until it returns false. The matches are those of all stored
 * partitions. It merges the ranges of the route, and so reads one row more for each.
 * @returns the number of rows read
 */
export function* scanInOrder(
  scope: Scope,
  route: Route,
  selection: Selection,
  placeOf: (row: Row) => Bytes,
  visit: (row: Row, place: Bytes) => boolean
): Steps<number> {
  const { connection, pace } = scope
  const isForward = route.direction === 'forward'
  /** The first in the order is the last here. */
  const heads = rangesOf(scope, route).map((range): Head => ({ range, row: undefined, place: '' }))
  const entryAt = heads.length > 1 ? selection.column('place') : 0
  const sql = `SELECT ${selection.columns} ${IN_RANGE} ORDER BY place ${isForward ? 'ASC' : 'DESC'}`
  let examined = 0
  for (let head = heads.pop(); head !== undefined; head = heads.pop()) {
    const { range } = head
    let { from, to } = range
    if (head.row !== undefined) {
      if (selection.matches(head.row, range) && !visit(head.row, head.place)) break
      if (isForward) from = beyond(head.row[entryAt] as Bytes)
      else to = head.row[entryAt] as Bytes
    }
    const rival = heads.at(-1)
    for (const row of connection.rows(sql, from, to)) {
      examined++
      if (pace.spend(1, lengthOf(row))) yield pace.pause
      const place = rival && placeOf(row)
      if (place !== undefined && place > rival!.place) {
        insertHead(heads, { range, row, place })
        if (head.row === undefined) pace.heldBytes += place.length + lengthOf(row)
        break
      }
      if (selection.matches(row, range) && !visit(row, place ?? placeOf(row))) return examined
    }
    if (pace.spend(SEEK_ROWS)) yield pace.pause
  }
  return examined
}

function insertHead(heads: Head[], head: Head): void {
  let [low, high] = [0, heads.length]
  while (low < high) {
    const middle = (low + high) >> 1
    if (heads[middle]!.place > head.place) low = middle + 1
    else high = middle
  }
  heads.splice(low, 0, head)
}

function rangesOf({ pace }: Scope, route: Route): Range[] {
  const ranges = route.ranges()
  for (const { from, to } of ranges) pace.heldBytes += RANGE_BYTES + from.length + to.length
  return ranges
}

function sourcesOf(scope: Scope, words: Filter['words'], route: Route | undefined): Source[] {
  const partitions = [...scope.partitions].sort((a, b) => a - b)
  if (partitions.length === 0 || words?.length === 0) return []
  if (words === undefined && route === undefined) {
    const sql = 'FROM records WHERE id >= ? AND id < ?'
    return partitions.map(partition => ({ sql, parameters: [firstIdOf(partition), firstIdOf(partition + 1)] }))
  }
  const mask = maskOf(partitions)
  if (words === undefined) {
    const sql = `${IN_RANGE} AND ${isAsked('entries.id')}`
    return rangesOf(scope, route!).map(range => ({ sql, parameters: [range.from, range.to, mask], range }))
  }
  const tagWords = scope.tag === undefined ? [] : [wordOfTag(bytesOf(scope.tag))]
  const match = [...tagWords, ...words].map(word => `"${word}"`).join(' ')
  const sql = `FROM postings CROSS JOIN records ON id = postings.rowid WHERE postings MATCH ?
    AND postings.rowid >= CAST(? AS INTEGER) AND postings.rowid < CAST(? AS INTEGER) AND ${isAsked('postings.rowid')}`
  return [{ sql, parameters: [match, firstIdOf(partitions[0]!), firstIdOf(partitions.at(-1)! + 1), mask] }]
}

/** Has a 1 at the index of each partition. */
function maskOf(sorted: readonly number[]): Uint8Array {
  const mask = new Uint8Array(sorted.at(-1)! + 1)
  for (const partition of sorted) mask[partition] = 1
  return mask
}

/**
 * Skips the IDs of other partitions before their records are read, which is far cheaper. It lets one in 256 through, so
 * that the statement returns often enough for the query to pause.
 */
const isAsked = (id: string): string => `(substr(?, (${id} >> ${ID_BITS}) + 1, 1) = x'01' OR ${id} % 256 = 0)`

function lengthOf(row: Row): number {
  let length = 0
  for (const cell of row) if (typeof cell === 'string') length += cell.length
  return length
}
