/**
 * Reads and changes a service's table of homes in the replicated store. Every write is conditional on the version that
 * was read, so all processes see one sequence of tables.
 *
 * Owns the requests in flight and their retry timer. They run one at a time, so `latest` never goes back.
 */
import { backoff, jitter, plainCount, Semaphore, wire } from '../../../membership/base/index.ts'
import { type Clock, delay, type Random } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import { optionChecks } from '../../base/validation.ts'
import { BACKGROUND } from '../../client/calls/call.ts'
import type { AnyClient } from '../../client/client.ts'
import { homesKey, StoredHomes } from '../../protocol/home-record.ts'
import { emptyTable, type History, type HomeTable, trusted } from './table.ts'

/** Returns its argument if there is nothing to write. It may be called several times. */
export type TableChange = (table: HomeTable) => HomeTable

export interface StoredTable {
  /** Undefined if the service has none. */
  readonly table: HomeTable | undefined
  /** The version of the key; 0 if it does not exist. */
  readonly version: number
}

interface TableStoreComponents {
  readonly client: AnyClient
  readonly clock: Clock
  readonly random: Random
  readonly history: () => History
  /** Called with each table that was read or written, and the time at which the request was sent. */
  readonly seen: (table: HomeTable, askedAtMs: number) => void
  /** Called with each error other than a conflict. The request is then repeated. */
  readonly failed: (error: unknown) => void
}

const TEXT = Object.freeze({ keyEncoding: 'utf8', valueEncoding: 'utf8', ...BACKGROUND })
const RETRY_FIRST_MS = 10
const RETRY_MAX_MS = 1000

const invalidTable = (problem: string): StoreError =>
  new StoreError('STORE_INVALID_VALUE', `the record of the service's homes is invalid: ${problem}`)
const codec = wire.codec(StoredHomes, invalidTable)

export class TableStore {
  /** The latest table that this process has seen. */
  latest: HomeTable | undefined
  readonly #components: TableStoreComponents
  readonly #name: string
  readonly #partitions: number
  readonly #turn = new Semaphore(1)
  readonly #closed = new AbortController()

  constructor(components: TableStoreComponents, name: string, partitions: number) {
    this.#components = components
    this.#name = name
    this.#partitions = partitions
  }

  /** @throws {StoreError} STORE_INVALID_OPTIONS if the table has another partition count; the errors of `Client.get` */
  async check(deadlineMs: number): Promise<void> {
    this.#checkPartitions(await readTable(this.#components.client, this.#name, { deadlineMs }))
  }

  /**
   * Applies a change to the current table, and resolves with the result. It retries for as long as it takes, so a write
   * with an unknown outcome is always either confirmed or made impossible.
   * @throws {StoreError} STORE_CLOSED after `close`
   */
  async update(change: TableChange): Promise<HomeTable> {
    const { clock, random, failed } = this.#components
    const { signal } = this.#closed
    return await this.#turn.use(async () => {
      for (let failures = 0; !signal.aborted; failures++) {
        try {
          return await this.#attempt(change)
        } catch (error) {
          if (!isConflict(error) && !this.#closed.signal.aborted) failed(error)
        }
        await delay(clock, backoff(failures, RETRY_FIRST_MS, RETRY_MAX_MS, jitter(random.next(), 0.75)), signal)
      }
      throw new StoreError('STORE_CLOSED', 'the service was closed', { definite: false })
    })
  }

  close(): void {
    this.#closed.abort()
  }

  async #attempt(change: TableChange): Promise<HomeTable> {
    const { client, clock, history, seen } = this.#components
    const options = { signal: this.#closed.signal }
    const askedAtMs = clock.now()
    const stored = await readTable(client, this.#name, options)
    this.#checkPartitions(stored)
    const before = stored.table ?? emptyTable(this.#partitions, history())
    const changed = change(trusted(before, this.latest, history()))
    const table = changed === before ? before : await writeTable(client, this.#name, changed, stored.version, options)
    options.signal.throwIfAborted()
    this.latest = table
    seen(table, askedAtMs)
    return table
  }

  #checkPartitions({ table }: StoredTable): void {
    if (table === undefined || table.homes.length === this.#partitions) return
    optionChecks.fail(
      `the data of the service '${this.#name}' has ${plainCount(table.homes.length, 'partition')}, not ` +
        `${this.#partitions}: give a service with another number of partitions another name`
    )
  }
}

export const isConflict = (error: unknown): boolean => error instanceof StoreError && error.code === 'CONDITION_FAILED'

type Limits = { readonly deadlineMs?: number; readonly signal?: AbortSignal }

/** @throws {StoreError} STORE_INVALID_VALUE if the record is damaged; the errors of `Client.get` */
export async function readTable(client: AnyClient, service: string, limits: Limits): Promise<StoredTable> {
  const entry = await client.getEntry(homesKey(service), { ...TEXT, ...limits })
  return { table: entry && decodeTable(entry.value as string), version: entry?.version ?? 0 }
}

/** Writes the next revision, unless the key has changed since `version`. Returns the table as it was written. */
export async function writeTable(
  client: AnyClient,
  service: string,
  changed: HomeTable,
  version: number,
  limits: Limits
): Promise<HomeTable> {
  const table = { ...changed, revision: changed.revision + 1 }
  const condition = version === 0 ? { ifAbsent: true } : { ifVersion: version }
  await client.putEntry(homesKey(service), encodeTable(table), { ...TEXT, ...limits, ...condition })
  return table
}

function encodeTable(table: HomeTable): string {
  const indexes = new Map(table.stores.map(({ storeId }, index): [StoreId | undefined, number] => [storeId, index]))
  const indexesOf = (stores: HomeTable['homes']): number[] => stores.map(store => indexes.get(store) ?? -1)
  const { homes, targets, plan = null } = table
  return JSON.stringify(codec.encode({ ...table, homes: indexesOf(homes), targets: indexesOf(targets), plan }))
}

function decodeTable(text: string): HomeTable {
  let fields: unknown
  try {
    fields = JSON.parse(text)
  } catch {
    throw invalidTable('it is not JSON')
  }
  const { homes, targets, plan, ...rest } = codec.decode(fields)
  if (homes.length !== targets.length) throw invalidTable('it has different numbers of homes and targets')
  const storeAt = (index: number): StoreId | undefined => {
    if (index >= rest.stores.length) throw invalidTable(`it has no store ${index}`)
    return rest.stores[index]?.storeId
  }
  return { ...rest, homes: homes.map(storeAt), targets: targets.map(storeAt), plan: plan ?? undefined }
}
