/**
 * Writes the keys of tenants, and judges the queries of an index of them by rules I3, I7 and I11.
 *
 * A batch gives all keys of a tenant the same value, so an answer from one point of the log has all or none of them, and
 * one value. An offer expires together with a witness outside the index, so a read of the witness tells that the offer
 * has expired, without having it removed.
 */
import { type Clock, delay, type SeededRandom } from '../../../membership/environment/index.ts'
import { type Client, type IndexQueryContext, type QueryOptions, StoreError } from '../../../store/index.ts'
import type { IndexedRows } from '../../../store/testing/verify/index-workload.ts'

export const TENANT_INDEX = 'tenants'
export const TENANT_PREFIX = 'tenant/{*}/'
/** Smaller than a tenant's batch, so that one entry takes several calls. */
export const TENANT_BATCH_SIZE = 4

const TENANTS = 6
const KEYS = 6
const SHORT_DEADLINE_MS = 500
/** How long a query may keep running after its caller's deadline. */
const OVERRUN_MS = 1000
/** The scenario's logs are so short that a retried write can outlive them. */
const OUTAGES = [
  'OPERATION_EXPIRED',
  'STORE_DEADLINE_EXCEEDED',
  'PARTITION_UNAVAILABLE',
  'STORE_OVERLOADED',
  'TRANSACTION_CONFLICT'
]

interface Answer {
  readonly code: string
  readonly rows: IndexedRows
}

interface Components {
  readonly clock: Clock
  readonly random: SeededRandom
  readonly problem: (sentence: string) => void
}

/** The `query` of the index on one node. With the input `endless`, it ends only on its signal. */
export function tenantQuery(code: string, clock: Clock, problem: Components['problem']) {
  return async (input: 'endless' | null, rows: IndexedRows, { tag, signal }: IndexQueryContext): Promise<Answer> => {
    if (input === 'endless') {
      await delay(clock, SHORT_DEADLINE_MS + OVERRUN_MS, signal)
      if (!signal.aborted) problem('a query has gone on for a second after its deadline')
    }
    return { code, rows: rows.filter(([key]) => tag === undefined || key.includes(`{${tag}}`)) }
  }
}

export class TenantWorkload {
  queries = 0
  readonly #components: Components
  readonly #expired = new Set<string>()
  #values = 0

  constructor(components: Components) {
    this.#components = components
  }

  async run(client: Client, isDone: () => boolean): Promise<void> {
    const { clock, random, problem } = this.#components
    async function repeat(step: (tag: string) => Promise<unknown>, thinkMs: number): Promise<void> {
      while (!isDone()) {
        await step(`t${random.below(TENANTS)}`).catch((error: unknown) => {
          if (!(error instanceof StoreError)) throw error
          if (!OUTAGES.includes(error.code)) problem(`a tenant's call failed with ${error.code}: ${error.message}`)
        })
        await delay(clock, random.between(0, thinkMs))
      }
    }
    await Promise.all([
      repeat(tag => this.#overtake(client, tag), 300),
      repeat(tag => this.#query(client, random.chance(0.5) ? { tag } : { allTags: true }), 200),
      repeat(tag => this.#offer(client, tag), 500),
      repeat(tag => client.query(TENANT_INDEX, 'endless', { tag, deadlineMs: SHORT_DEADLINE_MS }), 6000)
    ])
  }

  /** A second batch commits while the index is taking the first, which a query waits for. */
  async #overtake(client: Client, tag: string): Promise<void> {
    const { clock, random } = this.#components
    await this.#write(client, tag)
    const second = delay(clock, random.between(0, 5)).then(() => this.#write(client, tag))
    await Promise.all([this.#query(client, { tag }), second])
  }

  #write(client: Client, tag: string): Promise<unknown> {
    const value = this.#components.random.chance(0.2) ? undefined : String(++this.#values)
    const keys = Array.from({ length: KEYS }, (_, number) => `tenant/{${tag}}/key-${number}`)
    return client.batch(keys.map(key => (value === undefined ? { type: 'del', key } : { type: 'put', key, value })))
  }

  async #offer(client: Client, tag: string): Promise<void> {
    const { clock } = this.#components
    const name = `{${tag}}/offer-${++this.#values}`
    const [offer, witness, ttlMs] = [`tenant/${name}`, `witness/${name}`, 200]
    await client.batch([offer, witness].map(key => ({ type: 'put', key, value: 'open', ttlMs })))
    await delay(clock, ttlMs + 10)
    if ((await client.get(witness)) !== undefined) return
    this.#expired.add(offer)
    await this.#query(client, { tag })
  }

  async #query(client: Client, scope: QueryOptions): Promise<void> {
    const { problem } = this.#components
    const expired = new Set(this.#expired)
    const { parts } = await client.query<Answer>(TENANT_INDEX, null, { ...scope, deadlineMs: 2000 })
    this.queries++
    const codes = new Set(parts.map(({ value }) => value.code))
    if (codes.size > 1) problem(`one result has parts of the codes ${[...codes].join(' and ')}`)
    const rows = parts.flatMap(({ value }) => value.rows)
    for (const [key] of rows) {
      if (expired.has(key)) problem(`a query returned the expired key ${key}`)
      if (scope.tag !== undefined && !key.includes(`{${String(scope.tag)}}`))
        problem(`a query returned the foreign key ${key}`)
    }
    const batches = Map.groupBy(
      rows.filter(([key]) => key.includes('/key-')),
      ([key]) => key.split('/')[1]
    )
    for (const batch of batches.values())
      if (batch.length !== KEYS || batch.some(([, value]) => value !== batch[0]![1]))
        problem(`a query saw a part of a batch: ${JSON.stringify(batch)}`)
  }
}
