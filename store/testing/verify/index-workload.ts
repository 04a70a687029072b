/**
 * Writes keys and queries an index of them, whose `query` returns all rows. Each result must have every partition once,
 * and every key with a value that is no older than the last write acknowledged before the query began (rules I2, I3).
 *
 * Each key has one write in flight at a time. A key whose write has an unknown outcome is never written again.
 */
import { type Clock, delay, type Random } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { Client } from '../../client/client.ts'
import type { QueryResult } from '../../client/query.ts'

export const INDEX_NAME = 'verify'
export const INDEXED_PREFIX = 'indexed/'
export type IndexedRows = (readonly [key: string, value: string])[]

/** What the queries of `coterie verify --churn` have done. */
export interface IndexReport {
  /** Queries that returned a result, all of which were checked. */
  readonly queries: number
  /** Queries that ran out of time. */
  readonly failed: number
  /** Acknowledged changes of indexed keys. */
  readonly writes: number
}

interface KeyHistory {
  /** Every value that the key may have had, in order. Undefined stands for its absence. */
  readonly values: (string | undefined)[]
  /** The index of the last acknowledged value. */
  acknowledged: number
}

interface IndexWorkloadComponents {
  readonly clock: Clock
  readonly random: Random
  readonly problem: (sentence: string) => void
}

const KEYS = 200
/** The most keys that one transaction changes. */
const BATCH_KEYS_MAX = 4
const THINK_MS = Object.freeze({ write: 40, query: 200 })
const OUTAGES: readonly string[] = Object.freeze([
  'STORE_DEADLINE_EXCEEDED',
  'PARTITION_UNAVAILABLE',
  'STORE_OVERLOADED'
])

export class IndexWorkload {
  readonly report = { queries: 0, failed: 0, writes: 0 }
  readonly #components: IndexWorkloadComponents
  readonly #keys = new Map<string, KeyHistory>()
  /** The keys without a write in flight or in doubt. */
  readonly #free: string[] = []
  #values = 0

  constructor(components: IndexWorkloadComponents) {
    this.#components = components
    while (this.#free.length < KEYS) this.#addKey()
  }

  /** Writes and queries through a client until `isDone`. Several calls may run at once. */
  async run(client: Client, isDone: () => boolean): Promise<void> {
    const { clock, random } = this.#components
    const repeat = async (step: () => Promise<unknown>, thinkMs: number): Promise<void> => {
      while (!isDone()) {
        await step()
        await delay(clock, random.next() * thinkMs)
      }
    }
    await Promise.all([
      repeat(() => this.#write(client), THINK_MS.write),
      repeat(() => this.query(client), THINK_MS.query)
    ])
  }

  /** Makes one query, and checks it. Returns false if it has run out of time. */
  async query(client: Client): Promise<boolean> {
    const floors = new Map([...this.#keys].map(([key, { acknowledged }]) => [key, acknowledged]))
    let result: QueryResult<IndexedRows>
    try {
      result = await client.query<IndexedRows>(INDEX_NAME)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      if (!OUTAGES.includes(error.code)) this.#components.problem(`a query failed with ${error.code}: ${error.message}`)
      this.report.failed++
      return false
    }
    this.report.queries++
    const problem = this.#problemOf(result, floors)
    if (problem !== undefined) this.#components.problem(problem)
    return true
  }

  #problemOf({ parts, missing }: QueryResult<IndexedRows>, floors: ReadonlyMap<string, number>): string | undefined {
    const partitions = parts.flatMap(part => part.partitions).sort((a, b) => a - b)
    if (missing.length > 0 || partitions.some((partition, at) => partition !== at))
      return `a query was answered for the partitions ${partitions.join(', ')}`
    const all = parts.flatMap(({ value }) => value)
    const rows = new Map(all)
    if (rows.size < all.length) return 'a query returned a key twice'
    for (const key of new Set([...rows.keys(), ...floors.keys()])) {
      const allowed = this.#keys.get(key)?.values.slice(floors.get(key) ?? 0) ?? []
      if (!allowed.includes(rows.get(key)))
        return `a query returned ${rows.get(key) ?? 'nothing'} for ${key}, but only ${JSON.stringify(allowed)} were possible`
    }
    return undefined
  }

  #addKey(): void {
    const key = `${INDEXED_PREFIX}${this.#keys.size}`
    this.#keys.set(key, { values: [undefined], acknowledged: 0 })
    this.#free.push(key)
  }

  async #write(client: Client): Promise<void> {
    const { random } = this.#components
    const size = random.next() < 0.2 ? BATCH_KEYS_MAX : 1
    const writes = Array.from({ length: size }, () => {
      const [key] = this.#free.splice(Math.floor(random.next() * this.#free.length), 1) as [string]
      const value = random.next() < 0.25 ? undefined : `value-${++this.#values}`
      this.#keys.get(key)!.values.push(value)
      return { key, value }
    })
    try {
      await client.batch(
        writes.map(({ key, value }) => (value === undefined ? { type: 'del', key } : { type: 'put', key, value }))
      )
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      return writes.forEach(() => this.#addKey())
    }
    for (const { key } of writes) {
      this.#keys.get(key)!.acknowledged++
      this.#free.push(key)
      this.report.writes++
    }
  }
}
