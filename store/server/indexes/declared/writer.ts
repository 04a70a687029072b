/**
 * Writes the changes of partitions to the tables of an index. The caller provides the transaction.
 *
 * The entries and postings that a change removes are derived from the record's stored columns, never from its value. So
 * they are exactly those that were written, even by a release with other Unicode tables.
 */
import { asBuffer } from '../../../../membership/base/index.ts'
import { TAG_FIELD } from '../../../protocol/indexes/declaration.ts'
import { type Bytes, type Cell, encodeCell } from '../../../protocol/indexes/order.ts'
import { describeKey, type StoredUpdate, type Tally } from '../calls.ts'
import type { Connection } from './connection.ts'
import { elementsOf, firstIdOf, type Layout, type StoredOrder, wordOfTag } from './layout.ts'
import { type Columns, readRecord } from './record.ts'
import type { Pace, Steps } from './steps.ts'

/** The row of a partition, while it is being changed. */
interface Counts {
  readonly partition: number
  /** All keys, including those that are left out. */
  keys: number
  invalid: number
  example?: Tally['example']
}

interface Change {
  readonly key: Bytes
  readonly keyBytes: Uint8Array
  readonly value: Uint8Array | null
  readonly id: number
  /** True if the key has a record with that ID. */
  readonly exists: boolean
}

/** The places of a record in one order: `head`, one of `middles`, and `tail`. Only an array has several. */
interface Places {
  readonly head: Bytes
  readonly middles: readonly Bytes[]
  readonly tail: Bytes
}

const NO_PLACES: Places = Object.freeze({ head: '', middles: [], tail: '' })
const ONE_PLACE: readonly Bytes[] = Object.freeze([''])

/** FTS5 keeps all words of one statement in memory, at over 100 bytes each, so a longer text takes several. */
const POSTED_LENGTH_MAX = 64 * 1024
/** Writing text costs about this many times as much as reading it. */
const WRITING_COST = 8

/** No position has this text, so the feed drops a partition again if its drop was interrupted. */
const DROPPING = ''
/** The number of records that one transaction of a drop deletes. */
const DROPPED_RECORDS_MAX = 1000

const ADD_WORDS = 'INSERT INTO postings (rowid, text) VALUES (CAST(? AS INTEGER), ?)'
const REMOVE_WORDS = "INSERT INTO postings (postings, rowid, text) VALUES ('delete', CAST(? AS INTEGER), ?)"

export class Writer {
  readonly #layout: Layout
  readonly #connection: Connection
  readonly #sql: Readonly<Record<'select' | 'insert' | 'update', string>>
  readonly #fieldIndexes: ReadonlyMap<string, number>

  constructor(layout: Layout, connection: Connection) {
    this.#layout = layout
    this.#connection = connection
    const columns = [...layout.fields.map(({ column }) => column), 'words']
    const placeholders = columns.map(() => '?').join()
    this.#sql = {
      select: `SELECT ${columns.join()} FROM records WHERE id = ?`,
      insert: `INSERT INTO records VALUES (?, ?, ${placeholders}, CAST(? AS TEXT))`,
      update: `UPDATE records SET (${columns.join()}, value) = (${placeholders}, CAST(? AS TEXT)) WHERE id = ?`
    }
    this.#fieldIndexes = new Map(layout.fields.map(({ name }, at) => [name, at]))
  }

  *apply(updates: readonly StoredUpdate[], pace: Pace): Steps<Tally> {
    const rejected: [number, number][] = []
    let example: Tally['example']
    // FTS5 writes a new segment whenever an ID is below the previous one.
    for (const { partition, changes, position } of updates.toSorted((a, b) => a.partition - b.partition)) {
      const counts: Counts = this.#countsOf(partition) ?? { partition, keys: 0, invalid: 0 }
      for (const change of yield* this.#withIds(counts, changes, pace)) yield* this.#change(counts, change, pace)
      this.#save(counts, position)
      rejected.push([partition, counts.invalid])
      example ??= counts.example
      if (pace.spend(1)) yield 'working'
    }
    return { rejected, example }
  }

  has(partition: number): boolean {
    return this.#countsOf(partition) !== undefined
  }

  /** Deletes some rows of a partition. It is gone once `has` is false. */
  *dropSome(partition: number, pace: Pace): Steps<void> {
    const connection = this.#connection
    const ids = connection.all<[number]>(
      `SELECT id FROM records WHERE id >= ? AND id < ? LIMIT ${DROPPED_RECORDS_MAX}`,
      firstIdOf(partition),
      firstIdOf(partition + 1)
    )
    for (const [id] of ids) {
      const [key] = connection.get<[Bytes]>('SELECT key FROM records WHERE id = ?', id)!
      yield* this.#reindex(id, key, this.#columnsOf(id), undefined, pace)
      connection.run('DELETE FROM records WHERE id = ?', id)
    }
    const some = `SELECT key FROM invalid WHERE partition = ?1 LIMIT ${DROPPED_RECORDS_MAX}`
    const invalid = connection.all(
      `DELETE FROM invalid WHERE partition = ?1 AND key IN (${some}) RETURNING 1`,
      partition
    )
    if (Math.max(ids.length, invalid.length) === DROPPED_RECORDS_MAX)
      this.#save({ partition, keys: 0, invalid: 0 }, DROPPING)
    else connection.run('DELETE FROM partitions WHERE partition = ?', partition)
    if (pace.spend(invalid.length)) yield 'working'
  }

  #countsOf(partition: number): Counts | undefined {
    const sql = 'SELECT keys, invalid FROM partitions WHERE partition = ?'
    const row = this.#connection.get<[number, number]>(sql, partition)
    return row && { partition, keys: row[0], invalid: row[1] }
  }

  #save({ partition, keys, invalid }: Counts, position: string): void {
    this.#connection.run('REPLACE INTO partitions VALUES (?, ?, ?, ?)', partition, position, keys, invalid)
  }

  /** Returns the last change of each key, in the order of their IDs. */
  *#withIds({ partition, keys }: Counts, changes: StoredUpdate['changes'], pace: Pace): Steps<Change[]> {
    if (changes.length === 0) return []
    const connection = this.#connection
    const range = [firstIdOf(partition), firstIdOf(partition + 1)] as const
    const [highestId] = connection.get<[number | null]>(
      'SELECT max(id) FROM records WHERE id >= ? AND id < ?',
      ...range
    )!
    let lastId = highestId ?? range[0]
    const { root } = this.#layout.orders[0]!
    const byKey = new Map<Bytes, Change>()
    for (const [keyBytes, value] of changes) {
      const key = asBuffer(keyBytes).toString('latin1')
      const row =
        keys === 0
          ? undefined
          : connection.get<[number]>('SELECT id FROM entries WHERE place = ?', root + encodeCell(key))
      byKey.set(key, { key, keyBytes, value, id: row?.[0] ?? ++lastId, exists: row !== undefined })
      if (pace.spend(1)) yield 'working'
    }
    return [...byKey.values()].sort((a, b) => a.id - b.id)
  }

  *#change(counts: Counts, { key, keyBytes, value, id, exists }: Change, pace: Pace): Steps<void> {
    const connection = this.#connection
    const reading = value === null ? undefined : yield* readRecord(this.#layout, keyBytes, value, pace)
    const wasInvalid = this.#setReason(counts, key, reading?.reason)
    counts.keys += Number(value !== null) - Number(exists || wasInvalid)
    if (reading?.reason !== undefined) counts.example ??= { key: describeKey(keyBytes), reason: reading.reason }

    const columns = reading?.columns
    yield* this.#reindex(id, key, exists ? this.#columnsOf(id) : undefined, columns, pace)
    if (columns === undefined) connection.run('DELETE FROM records WHERE id = ?', id)
    else if (exists) connection.run(this.#sql.update, ...columns.fields, columns.words, value, id)
    else connection.run(this.#sql.insert, id, key, ...columns.fields, columns.words, value)
    if (pace.spend(1, WRITING_COST * (value?.length ?? 0))) yield 'working'
  }

  /** Returns true if the key was invalid before. */
  #setReason(counts: Counts, key: Bytes, reason: string | undefined): boolean {
    const { partition } = counts
    const deletion = 'DELETE FROM invalid WHERE partition = ? AND key = ? RETURNING 1'
    const wasInvalid = counts.invalid > 0 && this.#connection.all(deletion, partition, key).length > 0
    if (reason !== undefined) this.#connection.run('INSERT INTO invalid VALUES (?, ?, ?)', partition, key, reason)
    counts.invalid += Number(reason !== undefined) - Number(wasInvalid)
    return wasInvalid
  }

  #columnsOf(id: number): Columns {
    const row = this.#connection.get(this.#sql.select, id)!
    return { fields: row.slice(0, -1), words: row.at(-1) as string | null }
  }

  /** Replaces the entries and the postings of a record, as far as they differ. */
  *#reindex(id: number, key: Bytes, before: Columns | undefined, after: Columns | undefined, pace: Pace): Steps<void> {
    const connection = this.#connection
    for (const order of this.#layout.orders) {
      const [removed, added] = differences(this.#placesOf(order, key, before), this.#placesOf(order, key, after))
      for (const middle of removed.middles) {
        const place = removed.head + middle + removed.tail
        connection.run('DELETE FROM entries WHERE place = ?', place)
        if (pace.spend(1, WRITING_COST * place.length)) yield 'working'
      }
      for (const middle of added.middles) {
        const place = added.head + middle + added.tail
        connection.run('INSERT INTO entries VALUES (?, ?)', place, id)
        if (pace.spend(1, WRITING_COST * place.length)) yield 'working'
      }
    }
    if (before?.words === after?.words) return
    if (before?.words != null) yield* this.#post(REMOVE_WORDS, id, key, before.words, pace)
    if (after?.words != null) yield* this.#post(ADD_WORDS, id, key, after.words, pace)
  }

  #placesOf({ root, terms }: StoredOrder, key: Bytes, columns: Columns | undefined): Places {
    if (columns === undefined) return NO_PLACES
    let head = ''
    let middles = ONE_PLACE
    let tail = root
    for (const { field, isDescending } of terms) {
      const cell = this.#cellOf(field, key, columns)
      if (this.#layout.isArray(field)) {
        head = tail
        middles = elementsOf(cell).map(element => encodeCell(element, isDescending))
        tail = ''
      } else tail += encodeCell(cell, isDescending)
    }
    return { head, middles, tail }
  }

  #cellOf(field: string, key: Bytes, columns: Columns): Cell {
    const at = this.#fieldIndexes.get(field)
    if (at !== undefined) return columns.fields[at]!
    return field === TAG_FIELD ? this.#layout.tagOf(key) : key
  }

  /** @param words ends with a space */
  *#post(sql: string, id: number, key: Bytes, words: string, pace: Pace): Steps<void> {
    const layout = this.#layout
    const text = layout.prefix.isPerTag ? wordOfTag(layout.tagOf(key)) + words : words
    for (let start = 0; start < text.length;) {
      const end = text.indexOf(' ', Math.min(start + POSTED_LENGTH_MAX, text.length - 1)) + 1
      this.#connection.run(sql, id, text.slice(start, end))
      if (pace.spend(1, WRITING_COST * (end - start))) yield 'working'
      start = end
    }
  }
}

/** Returns the places that only `before` has, and those that only `after` has. */
function differences(before: Places, after: Places): [Places, Places] {
  if (before.head !== after.head || before.tail !== after.tail) return [before, after]
  if (before.middles === after.middles) return [NO_PLACES, NO_PLACES]
  const [had, has] = [new Set(before.middles), new Set(after.middles)]
  return [
    { ...before, middles: [...had.difference(has)] },
    { ...after, middles: [...has.difference(had)] }
  ]
}
