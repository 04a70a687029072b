/**
 * Runs transactions that read and append to lists in different partitions, and records their history for
 * `checkListAppend`. Plain gets of the same keys count as transactions with one read. It runs both in the simulator and
 * on real clusters.
 *
 * Owns the history of one set of keys.
 */
import type { Client } from '../../client/client.ts'
import { isStoreError } from './installed-release.ts'
import type { ListOperation, ListTransaction } from './list-append.ts'
import type { WorkloadComponents } from './workload.ts'

/** Few keys cause conflicts. The lists of a ten-second round stay below a few hundred elements. */
const KEYS = 8
const OPERATIONS_MAX = 4
/** The longest think time between two transactions of a worker. */
const THINK_MS = 30
/** The share of the transactions that are plain gets. */
const GETS = 0.3

export type ListDatabase = Pick<Client, 'get' | 'transaction'>

const parse = (value: string | undefined): number[] => (value === undefined ? [] : value.split(' ').map(Number))

export class ListAppendWorkload {
  readonly history: ListTransaction[] = []
  readonly #components: WorkloadComponents
  readonly #keys: readonly string[]
  #elements = 0

  constructor(components: WorkloadComponents, prefix: string) {
    this.#components = components
    this.#keys = Array.from({ length: KEYS }, (_, index) => `${prefix}-${index}`)
  }

  /** The number of acknowledged transactions that involved several keys. */
  get committed(): number {
    return this.history.filter(
      ({ outcome, operations }) => outcome === 'ok' && operations.some(({ key }) => key !== operations[0]!.key)
    ).length
  }

  /** Runs one worker. */
  async run(client: ListDatabase, stopped: () => boolean): Promise<void> {
    const { clock, random } = this.#components
    while (!stopped()) {
      if (random.next() < GETS) await this.#get(client, this.#anyKey())
      else await this.#transact(client, this.#plan())
      await new Promise<void>(resolve => clock.setTimer(random.next() * THINK_MS, resolve))
    }
  }

  /** Reads all lists in one transaction, which exposes lost appends. @returns false if that failed */
  readAll(client: ListDatabase): Promise<boolean> {
    return this.#transact(
      client,
      this.#keys.map(key => ({ kind: 'read', key, list: [] }))
    )
  }

  #anyKey(): string {
    return this.#keys[Math.floor(this.#components.random.next() * KEYS)]!
  }

  #plan(): ListOperation[] {
    const { random } = this.#components
    return Array.from({ length: 2 + Math.floor(random.next() * (OPERATIONS_MAX - 1)) }, () =>
      random.next() < 0.5
        ? { kind: 'read', key: this.#anyKey(), list: [] }
        : { kind: 'append', key: this.#anyKey(), element: ++this.#elements }
    )
  }

  #get(client: ListDatabase, key: string): Promise<boolean> {
    return this.#record([], async () => [{ kind: 'read', key, list: parse(await client.get(key)) }])
  }

  /** Every rerun appends the same elements, so a run that commits after a reported conflict leaves a duplicate. */
  #transact(client: ListDatabase, plan: readonly ListOperation[]): Promise<boolean> {
    return this.#record(plan, () =>
      client.transaction(async tx => {
        const operations: ListOperation[] = []
        for (const operation of plan) {
          const list = parse(await tx.get(operation.key))
          if (operation.kind === 'append') await tx.put(operation.key, [...list, operation.element].join(' '))
          operations.push(operation.kind === 'append' ? operation : { ...operation, list })
        }
        return operations
      })
    )
  }

  async #record(plan: readonly ListOperation[], call: () => Promise<ListOperation[]>): Promise<boolean> {
    const { clock } = this.#components
    const start = clock.now()
    try {
      const operations = await call()
      this.history.push({ operations, outcome: 'ok', start, end: clock.now() })
      return true
    } catch (error) {
      if (!isStoreError(error)) throw error
      const operations = plan.filter(({ kind }) => kind === 'append')
      this.history.push({ operations, outcome: error.definite ? 'failed' : 'unknown', start, end: clock.now() })
      return false
    }
  }
}
