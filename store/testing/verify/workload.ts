/**
 * Runs a random workload on clients and records its history for `checkHistory`. It runs both in the simulator and on
 * real clusters. workload-steps.ts chooses the operations.
 *
 * A failed operation is recorded as having no effect only if its error is definite. Otherwise it may have taken effect
 * at any time after its start. A failed condition is recorded as a get of the value that it observed, or as a get of
 * only the version if the value is unknown.
 */
import type { Clock, Random } from '../../../membership/environment/index.ts'
import type { HistoryCall, HistoryOperation } from './history.ts'
import {
  type LargeValues,
  type KeyResult,
  type WorkloadStep,
  Steps,
  type WorkloadAction,
  type WorkloadDatabase
} from './workload-steps.ts'

export interface WorkloadComponents {
  readonly clock: Clock
  readonly random: Random
}

interface WorkloadOptions {
  /** The clients that the workers share. At least one is required. */
  readonly clients: readonly WorkloadDatabase[]
  /**
   * The number of workers. Each has one operation in flight at a time.
   * @default 4
   */
  readonly workers?: number
  /**
   * The number of keys. Fewer keys mean more contention.
   * @default 8
   */
  readonly keys?: number
  /** @default 50 */
  readonly operationsPerWorker?: number
  /** No new operation starts after this time. Unlimited by default. */
  readonly durationMs?: number
  /**
   * The longest think time between two operations of a worker. Think times are uniformly distributed.
   * @default 5
   */
  readonly thinkMs?: number
  /**
   * Relative frequency of each action. Some actions need the optional methods of `WorkloadDatabase`.
   * @default { put: 4, del: 1, get: 6, batch: 1, getMany: 1 }
   */
  readonly weights?: Partial<Record<WorkloadAction, number>>
  /**
   * The prefix of every key, which lets several workloads share a cluster.
   * @default 'w'
   */
  readonly prefix?: string
  /**
   * The longest TTL that `putFor` sets. TTLs are uniformly distributed.
   * @default 1000
   */
  readonly ttlMsMax?: number
  /** Makes some values large. By default all values are small. */
  readonly largeValues?: LargeValues
  /**
   * Whether to run every action with a nonzero weight once before choosing at random, so that even a short workload
   * covers them all.
   * @default false
   */
  readonly allFirst?: boolean
  /** No new operation starts once this returns true. */
  readonly stopped?: () => boolean
}

export interface WorkloadResult {
  /** The history for `checkHistory`, sorted by start time. A batch has one operation per key. */
  readonly history: readonly HistoryOperation[]
  readonly succeeded: number
  /** Failures that are known to have had no effect. */
  readonly failedDefinite: number
  /** Failures with an unknown outcome. */
  readonly failedIndefinite: number
  /** Failure counts by error code, sorted by code. */
  readonly errors: Readonly<Record<string, number>>
  /** The longest interval in which no operation succeeded. */
  readonly longestGapMs: number
}

/** The slowest that the workload's clock may run, relative to the clock that measures TTLs. */
const CLOCK_RATE_MIN = 0.98

/** The minimum gap between timestamps, so that a worker's consecutive operations never appear concurrent. */
const TICK_MS = 1e-6

/** The fields of a CONDITION_FAILED error. */
interface ConditionFailure {
  readonly version: number
  readonly operation: number
  readonly definite: boolean
}

/**
 * The version that a failed condition observed. Its value is looked up after the run, because the write that produced
 * the version may not have been acknowledged yet.
 */
interface UnresolvedCondition {
  readonly operation: HistoryOperation
  readonly version: number
}

class WorkloadRun {
  readonly #components: WorkloadComponents
  readonly #options: Required<Omit<WorkloadOptions, 'weights' | 'largeValues'>>
  readonly #steps: Steps
  readonly #history: HistoryOperation[] = []
  readonly #failedConditions: UnresolvedCondition[] = []
  /** Known values, keyed by key and version. */
  readonly #valueOf = new Map<string, string>()
  readonly #errors = new Map<string, number>()
  readonly #startedAt: number
  #lastTimestamp = -Infinity
  #calls = 0
  #succeeded = 0
  #failedDefinite = 0
  #failedIndefinite = 0
  #lastSuccess: number
  #longestGapMs = 0

  constructor(components: WorkloadComponents, options: WorkloadOptions) {
    this.#components = components
    this.#options = {
      workers: 4,
      keys: 8,
      operationsPerWorker: 50,
      durationMs: Infinity,
      thinkMs: 5,
      prefix: 'w',
      ttlMsMax: 1000,
      allFirst: false,
      stopped: () => false,
      ...options
    }
    if (options.clients.length === 0) throw new RangeError('a workload needs a client')
    this.#steps = new Steps(components.random, { ...this.#options, weights: options.weights ?? {} })
    this.#startedAt = this.#lastSuccess = components.clock.now()
  }

  async run(): Promise<WorkloadResult> {
    const { workers, clients } = this.#options
    await Promise.all(
      Array.from({ length: workers }, (_, worker) => this.#work(worker, clients[worker % clients.length]!))
    )
    this.#recordGap()
    for (const { operation, version } of this.#failedConditions) {
      const output = this.#valueOf.get(`${operation.key} ${version}`)
      this.#history.push({
        ...operation,
        ...(version === 0 ? {} : { version, ...(output === undefined ? { valueUnknown: true } : { output }) })
      })
    }
    return {
      history: this.#history.sort((a, b) => a.start - b.start),
      succeeded: this.#succeeded,
      failedDefinite: this.#failedDefinite,
      failedIndefinite: this.#failedIndefinite,
      errors: Object.fromEntries([...this.#errors].sort(([a], [b]) => (a < b ? -1 : 1))),
      longestGapMs: this.#longestGapMs
    }
  }

  async #work(worker: number, database: WorkloadDatabase): Promise<void> {
    const { operationsPerWorker, durationMs, thinkMs, stopped } = this.#options
    for (let index = 0; index < operationsPerWorker; index++) {
      if (thinkMs > 0) await this.#sleep(this.#components.random.next() * thinkMs)
      if (stopped() || this.#components.clock.now() - this.#startedAt >= durationMs) return
      await this.#perform(worker, database, this.#steps.choose(worker))
    }
  }

  #sleep(milliseconds: number): Promise<void> {
    return new Promise(resolve => {
      this.#components.clock.setTimer(milliseconds, resolve)
    })
  }

  async #perform(worker: number, database: WorkloadDatabase, step: WorkloadStep): Promise<void> {
    const start = this.#timestamp()
    const call: HistoryCall = {
      number: ++this.#calls,
      action: step.action,
      ...(step.page === true ? { page: true } : {})
    }
    const record = (
      outcome: Pick<HistoryOperation, 'end' | 'definiteFailure'>,
      results: readonly KeyResult[] = []
    ): void => {
      step.records.forEach((operation, index) => {
        const { output, version } = results[index] ?? {}
        this.#observe(operation.key, operation.kind === 'put' ? (operation.input as string) : output, version)
        const observed = { ...(output === undefined ? {} : { output }), ...(version === undefined ? {} : { version }) }
        const expiry = step.ttlMs === undefined ? {} : { expiresAfter: start + step.ttlMs * CLOCK_RATE_MIN }
        this.#history.push({ process: worker, ...operation, ...observed, ...expiry, call, start, ...outcome })
      })
    }
    const succeeded = (): void => {
      this.#succeeded++
      this.#recordGap()
      this.#lastSuccess = this.#components.clock.now()
    }
    try {
      const results = await step.run(database)
      record({ end: this.#timestamp() }, results)
      succeeded()
    } catch (error) {
      if ((error as { code?: unknown }).code === 'CONDITION_FAILED') {
        this.#conditionFailed(worker, call, step, start, error as ConditionFailure)
        succeeded()
        return
      }
      const { code, definite } = error as { code?: unknown; definite?: unknown }
      // An error without a code is a bug in the code under test, not a failed operation.
      if (typeof code !== 'string') throw error
      this.#errors.set(code, (this.#errors.get(code) ?? 0) + 1)
      if (definite === true) this.#failedDefinite++
      else this.#failedIndefinite++
      record({ end: undefined, ...(definite === true ? { definiteFailure: true } : {}) })
    }
  }

  #observe(key: string, value: string | undefined, version: number | undefined): void {
    if (value === undefined || version === undefined) return
    this.#valueOf.set(`${key} ${version}`, value)
    this.#steps.observe(key, { value, version })
  }

  /**
   * Records a failed condition.
   * @throws {Error} if the condition should have held
   */
  #conditionFailed(
    process: number,
    call: HistoryCall,
    { records, conditions }: WorkloadStep,
    start: number,
    failure: ConditionFailure
  ): void {
    const { version, operation, definite } = failure
    const wanted = conditions?.[operation]
    if (wanted === undefined || wanted === version || !definite) {
      throw new Error(
        `the condition of operation ${operation} on version ${wanted} failed with version ${version}, definite: ${definite}`
      )
    }
    const end = this.#timestamp()
    for (const record of records)
      this.#history.push({ process, ...record, call, start, end: undefined, definiteFailure: true })
    this.#failedConditions.push({
      version,
      operation: { process, key: records[operation]!.key, kind: 'get', call, start, end }
    })
  }

  #recordGap(): void {
    this.#longestGapMs = Math.max(this.#longestGapMs, this.#components.clock.now() - this.#lastSuccess)
  }

  #timestamp(): number {
    this.#lastTimestamp = Math.max(this.#components.clock.now(), this.#lastTimestamp + TICK_MS)
    return this.#lastTimestamp
  }
}

/**
 * Runs a workload to completion.
 * @throws any client error that has no `code`, since such an error is a bug
 */
export function runWorkload(components: WorkloadComponents, options: WorkloadOptions): Promise<WorkloadResult> {
  return new WorkloadRun(components, options).run()
}
