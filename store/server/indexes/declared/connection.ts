/**
 * One connection to the file of an index, with its prepared statements.
 *
 * Owns the connection, until `close`.
 */
import type { DatabaseSync, SQLInputValue, StatementSync } from 'node:sqlite'
import type { Cell } from '../../../protocol/indexes/order.ts'
import { systemCodeOf } from '../../storage/base/engine-errors.ts'

export type Row = readonly Cell[]

/** The texts of statements vary with the fields of queries. */
const STATEMENTS_MAX = 32

/** The file of an index is of another format. */
export class ForeignFile extends Error {}

/** True if an error means that the file must be discarded. */
export function isDamage(error: unknown): boolean {
  return error instanceof ForeignFile || (error instanceof Error && systemCodeOf(error) === 'CORRUPT')
}

export class Connection {
  readonly #database: DatabaseSync
  /** The statements that are not running. */
  readonly #statements = new Map<string, StatementSync>()

  constructor(file: string, access: 'read' | 'write') {
    // An import would load SQLite into every process that loads the test kit.
    const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
    this.#database = new DatabaseSync(file, { readOnly: access === 'read', returnArrays: true })
  }

  get isInTransaction(): boolean {
    return this.#database.isTransaction
  }

  exec(sql: string): void {
    this.#database.exec(sql)
  }

  run(sql: string, ...parameters: SQLInputValue[]): void {
    this.#statement(sql).run(...parameters)
  }

  get<Result extends Row>(sql: string, ...parameters: SQLInputValue[]): Result | undefined {
    return this.#statement(sql).get(...parameters) as unknown as Result | undefined
  }

  all<Result extends Row>(sql: string, ...parameters: SQLInputValue[]): Result[] {
    return this.#statement(sql).all(...parameters) as unknown as Result[]
  }

  /** The caller may pause between rows, because the statement is its own until the loop ends. */
  rows(sql: string, ...parameters: SQLInputValue[]): IterableIterator<Row> {
    const statement = this.#statement(sql)
    const rows = statement.iterate(...parameters) as unknown as Required<Iterator<Row>>
    this.#statements.delete(sql)
    const passOn = (result: IteratorResult<Row>): IteratorResult<Row> => {
      if (result.done === true) this.#keep(sql, statement)
      return result
    }
    const iterator = {
      [Symbol.iterator]: () => iterator,
      next: () => passOn(rows.next()),
      return: () => passOn(rows.return())
    }
    return iterator
  }

  close(): void {
    this.#database.close()
  }

  #statement(sql: string): StatementSync {
    const known = this.#statements.get(sql)
    if (known !== undefined) return known
    // `run` throws if the last rowid of one of FTS5's own tables is not a safe integer, unless it may return a bigint.
    const statement = this.#database.prepare(sql, { readBigInts: sql.startsWith('INSERT INTO postings') })
    this.#keep(sql, statement)
    return statement
  }

  #keep(sql: string, statement: StatementSync): void {
    this.#statements.set(sql, statement)
    if (this.#statements.size > STATEMENTS_MAX) this.#statements.delete(this.#statements.keys().next().value!)
  }
}
