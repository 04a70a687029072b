/** The callers of the service. They put, overwrite, delete and read rows, mostly in the partitions that are moving. */
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { keysOf } from '../hosts.ts'
import type { Operation } from './model.ts'
import type { Processes, ServiceProcess } from './processes.ts'
import { FIRST_LARGE_ROW } from './user-code.ts'

export interface FinishedCall {
  readonly partition: number
  readonly startMs: number
  readonly endMs: number
  readonly error: StoreError | undefined
}

export const SMALL_ROWS = 8
const LARGE_ROWS = 3
/** Every eighth partition has large rows. */
const LARGE_EVERY = 8
const CALLERS = 5
const DEADLINE_MS = 6000
const KINDS = ['put', 'put', 'put', 'delete', 'get', 'get'] as const

export class Workload {
  readonly #processes: Processes
  readonly #keys: string[]
  #callers: Promise<unknown> = Promise.resolve()
  #isStopped = false
  readonly calls: FinishedCall[] = []

  constructor(processes: Processes) {
    const { partitions } = processes.shape
    this.#processes = processes
    this.#keys = keysOf({ partitionOf: key => partitionOf(key, partitions) }, partitions)
  }

  /** Runs one operation on every row. */
  async visitAll(kind: Operation['kind']): Promise<void> {
    const { cluster, model, serving } = this.#processes
    const operations = this.#keys.flatMap((_key, partition) => {
      const large = Array.from({ length: LARGE_ROWS }, (_, index) => FIRST_LARGE_ROW + index)
      const rows = [...Array(SMALL_ROWS).keys(), ...(partition % LARGE_EVERY === LARGE_EVERY - 1 ? large : [])]
      return rows.map(row => model.begin(partition, row, kind)!)
    })
    const { simulation } = cluster
    await simulation.settle(Promise.all(operations.map(one => this.#call(simulation.random.pick(serving), one))))
  }

  start(): void {
    this.#callers = Promise.all(Array.from({ length: CALLERS }, () => this.#work()))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#processes.cluster.simulation.settle(this.#callers)
  }

  async #work(): Promise<void> {
    const { cluster, model } = this.#processes
    const { clock, random } = cluster.simulation
    while (!this.#isStopped) {
      await delay(clock, random.between(10, 200))
      const { serving } = this.#processes
      const moving = model.passes.slice(-2).map(({ partition }) => partition)
      const partition = moving.length > 0 && random.chance(0.5) ? random.pick(moving) : random.below(this.#keys.length)
      if (serving.length === 0) continue
      const operation = model.begin(partition, random.below(SMALL_ROWS), random.pick(KINDS))
      if (operation !== undefined) await this.#call(random.pick(serving), operation)
    }
  }

  async #call({ service, onEnd }: ServiceProcess, operation: Operation): Promise<void> {
    const { cluster, model } = this.#processes
    const { id, partition } = operation
    const startMs = cluster.simulation.nowMs
    let ended = (): void => {}
    let error: StoreError | undefined
    try {
      const answer = await new Promise<number | null>((resolve, reject) => {
        ended = () => {
          reject(new StoreError('STORE_CLOSED', "the caller's process has ended", { definite: false }))
        }
        onEnd.add(ended)
        service!.call(this.#keys[partition]!, id, { deadlineMs: DEADLINE_MS }).then(resolve, reject)
      })
      model.acknowledged(operation, answer ?? undefined)
    } catch (thrown) {
      if (thrown instanceof StoreError) error = thrown
      else model.fail(`a call threw ${String(thrown)}`)
      model.failed(operation, error?.definite === true)
    }
    onEnd.delete(ended)
    this.calls.push({ partition, startMs, endMs: cluster.simulation.nowMs, error })
  }
}
