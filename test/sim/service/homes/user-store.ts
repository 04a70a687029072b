/**
 * The user's own store on one machine. A row is a number with a version, and a write is durable once its partition has
 * been synced.
 *
 * Pure.
 */

/** The version of each row of a partition. */
export type Rows = ReadonlyMap<number, number>

class Shard {
  rows = new Map<number, number>()
  durable: Rows = new Map()
  /** The rows in the order of their writes, including deletions. A mark is a position in this list. */
  readonly written: number[] = []
}

export class UserStore {
  readonly #shards: Shard[]

  constructor(partitions: number) {
    this.#shards = Array.from({ length: partitions }, () => new Shard())
  }

  rows(partition: number): Rows {
    return this.#shards[partition]!.rows
  }

  durableRows(partition: number): Rows {
    return this.#shards[partition]!.durable
  }

  /** @param version undefined deletes the row */
  write(partition: number, row: number, version: number | undefined): void {
    const { rows, written } = this.#shards[partition]!
    if (version === undefined) rows.delete(row)
    else rows.set(row, version)
    written.push(row)
  }

  clear(partition: number): void {
    this.#shards[partition]!.rows.clear()
  }

  sync(partition: number): void {
    const shard = this.#shards[partition]!
    shard.durable = new Map(shard.rows)
  }

  mark(partition: number): number {
    return this.#shards[partition]!.written.length
  }

  writtenSince(partition: number, mark: number): number[] {
    return [...new Set(this.#shards[partition]!.written.slice(mark))]
  }

  losePower(): void {
    for (const shard of this.#shards) shard.rows = new Map(shard.durable)
  }
}
