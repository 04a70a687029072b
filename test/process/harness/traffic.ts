/** Background traffic for fault tests on a real cluster: a seeded workload, and preloaded data that must survive. */
import type { AbstractBatchOperation } from 'abstract-level'
import type { Clock } from '../../../membership/environment/environment.ts'
import { createSystemClock } from '../../../membership/environment/system.ts'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../store/client/client.ts'
import { runWorkload, type WorkloadResult } from '../../../store/testing/verify/workload.ts'
import type { WorkloadDatabase } from '../../../store/testing/verify/workload-steps.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'

const WORKERS = 12
const KEYS = 40
const THINK_MS = 20
/** The factor on think times between bursts. At full speed, the traffic would take all the CPU that it can get. */
const SLOWDOWN = 20
/** A burst outlasts `progress` by this many operations, so that the fault that follows happens under full load. */
const BURST_TAIL = 100
const LOADED = 300

const loadedKey = (index: number): string => `loaded-${index}`
const loadedValue = (index: number): string => `value ${index}`

export async function load(client: Client): Promise<void> {
  await client.batch(
    Array.from({ length: LOADED }, (_, index) => ({
      type: 'put' as const,
      key: loadedKey(index),
      value: loadedValue(index)
    })),
    { atomic: false }
  )
}

/** @returns the keys that do not have the value that `load` gave them. */
export async function missing(client: Client): Promise<string[]> {
  const keys = Array.from({ length: LOADED }, (_, index) => loadedKey(index))
  const values = await client.getMany(keys)
  return keys.filter((_, index) => values[index] !== loadedValue(index))
}

/**
 * `bursts` runs at full speed only around `progress`, which saves CPU while the cluster settles. `full` never slows
 * down.
 */
export type Load = 'bursts' | 'full'

export class Traffic {
  readonly #running: Promise<WorkloadResult>
  #stopped = false
  #succeeded = 0
  /** The workers run at full speed until this many operations have succeeded. */
  #burstEnd = BURST_TAIL

  constructor(clients: readonly Client[], seed: number, load: Load = 'bursts') {
    const system = createSystemClock()
    const clock: Clock = {
      ...system,
      setTimer: (thinkMs, resume) =>
        system.setTimer(load === 'full' || this.#succeeded < this.#burstEnd ? thinkMs : SLOWDOWN * thinkMs, resume)
    }
    this.#running = runWorkload(
      { clock, random: new SeededRandom(seed) },
      {
        clients: clients.map(client => this.#counted(client)),
        workers: WORKERS,
        keys: KEYS,
        operationsPerWorker: Infinity,
        thinkMs: THINK_MS,
        prefix: `traffic-${seed}-`,
        stopped: () => this.#stopped
      }
    )
    // Stop `progress` from hanging if the workload fails. `stop()` rethrows the error.
    this.#running.catch(() => {
      this.#stopped = true
    })
  }

  get succeeded(): number {
    return this.#succeeded
  }

  #counted(client: Client): WorkloadDatabase {
    const count = async <T>(operation: Promise<T>): Promise<T> => {
      const value = await operation
      this.#succeeded++
      return value
    }
    return {
      get: (key: string) => count(client.get(key)),
      getMany: (keys: string[]) => count(client.getMany(keys)),
      put: (key: string, value: string) => count(client.put(key, value)),
      del: (key: string) => count(client.del(key)),
      batch: (operations: AbstractBatchOperation<Client, string, string>[]) => count(client.batch(operations))
    } as WorkloadDatabase
  }

  /** Runs at full speed until this many more operations have succeeded. */
  async progress(operations: number): Promise<void> {
    const aim = this.#succeeded + operations
    this.#burstEnd = aim + BURST_TAIL
    await eventually(WAIT_TIMEOUT_MS, () => {
      const left = aim - this.#succeeded
      return Promise.resolve(
        left <= 0 || this.#stopped ? undefined : `${left} of ${operations} operations have not succeeded yet`
      )
    })
  }

  /** Rejects if the workload hit an unexpected error. */
  stop(): Promise<WorkloadResult> {
    this.#stopped = true
    return this.#running
  }
}
