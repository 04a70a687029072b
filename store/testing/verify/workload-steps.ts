/**
 * Generates the steps of the random workload: which call a worker makes next, and what to record for each key.
 *
 * Every put writes a unique value, so that the result of a get identifies the put that it observed. Conditions use the
 * last version of the key that any worker saw, which may be stale.
 */
import type { Random } from '../../../membership/environment/index.ts'
import type { HistoryOperation } from './history.ts'

interface Condition {
  readonly ifVersion?: number
  readonly ifAbsent?: boolean
}
interface WorkloadPutOptions extends Condition {
  readonly ttlMs?: number
}
type WorkloadBatchEntry = Condition &
  (
    | { readonly type: 'put'; readonly key: string; readonly value: string }
    | { readonly type: 'del'; readonly key: string }
  )
export interface WorkloadEntry {
  readonly value: string
  readonly version: number
}

/**
 * The methods that a workload calls. `Client` has them all. Any abstract-level database of strings has the methods that
 * do not involve conditions or versions.
 */
export interface WorkloadDatabase {
  get(key: string): Promise<string | undefined>
  getMany(keys: string[]): Promise<(string | undefined)[]>
  put(key: string, value: string): Promise<void>
  del(key: string, options?: Condition): Promise<void>
  batch(operations: WorkloadBatchEntry[]): Promise<void>
  /** Needed only for `scan` and `scanTag`. */
  iterator?(range: { gte: string; lt: string; reverse: boolean }): { all(): Promise<[key: string, value: string][]> }
  /** Needed only for `clear`. */
  clear?(range: { gte: string; lt: string; reverse: boolean }): Promise<void>
  getEntry?(key: string): Promise<WorkloadEntry | undefined>
  putEntry?(key: string, value: string, options?: WorkloadPutOptions): Promise<number>
  batchEntries?(operations: WorkloadBatchEntry[]): Promise<number[]>
}

/**
 * Actions ending in `If` are conditional, and `putFor` sets a TTL. `scan` reads all keys, `scanTag` reads the keys that
 * share a tag and therefore a partition, and `clear` deletes a few adjacent keys.
 */
export type WorkloadAction =
  | 'put'
  | 'del'
  | 'get'
  | 'batch'
  | 'getMany'
  | 'scan'
  | 'getEntry'
  | 'putFor'
  | 'putIf'
  | 'delIf'
  | 'batchIf'
  | 'scanTag'
  | 'clear'

/** How many keys share a tag, and therefore a partition. Conditional batches use only the tagged keys. */
const TAGGED_KEYS = 4

/** Returns the workload's key with the given number. Every key starts with the prefix and a hyphen. */
export const workloadKey = (prefix: string, number: number): string =>
  number < TAGGED_KEYS ? `${prefix}-{${prefix}}${number}` : `${prefix}-${number}`

const WEIGHTS: Readonly<Record<WorkloadAction, number>> = Object.freeze({
  put: 4,
  del: 1,
  get: 6,
  batch: 1,
  getMany: 1,
  scan: 0,
  getEntry: 0,
  putFor: 0,
  putIf: 0,
  delIf: 0,
  batchIf: 0,
  scanTag: 0,
  clear: 0
})
/** Most keys in one `batch`, `getMany` or `clear`. */
const KEYS_PER_CALL_MAX = 4

/** A step's result for one key: the value read, and the version read or written. */
export interface KeyResult {
  readonly output?: string | undefined
  readonly version?: number | undefined
}

/** One call by a worker. */
export interface WorkloadStep {
  readonly action: WorkloadAction
  /** True if the result is a single page, and therefore a consistent view of its keys. */
  readonly page?: true
  /** The operation to record for each key. */
  readonly records: Pick<HistoryOperation, 'key' | 'kind' | 'input' | 'expected'>[]
  /** The TTL of the written value. */
  readonly ttlMs?: number
  /** The version that each record's condition requires: 0 if the key must be absent, undefined if unconditional. */
  readonly conditions?: readonly (number | undefined)[]
  run(database: WorkloadDatabase): Promise<KeyResult[]>
}

/** Makes some values large enough to be sent in several chunks. */
export interface LargeValues {
  /** The probability that a value is large. */
  readonly probability: number
  /** The maximum length of a large value, in characters. The minimum is a quarter of this. */
  readonly lengthMax: number
}

interface StepOptions {
  /** The number of keys. */
  readonly keys: number
  /** The prefix of every key and value. */
  readonly prefix: string
  /** The longest TTL that `putFor` sets. */
  readonly ttlMsMax: number
  /** Relative frequency of each action. */
  readonly weights: Partial<Record<WorkloadAction, number>>
  readonly largeValues?: LargeValues | undefined
  /**
   * Whether to run every action with a nonzero weight once before choosing at random.
   * @default false
   */
  readonly allFirst?: boolean
}

export class Steps {
  readonly #random: Random
  readonly #options: StepOptions
  readonly #weights: readonly (readonly [WorkloadAction, number])[]
  /** Actions that must still run before random choice starts. */
  readonly #untried: WorkloadAction[]
  /** The last value and version of each key that any worker saw. */
  readonly #known = new Map<string, WorkloadEntry>()
  #values = 0

  constructor(random: Random, options: StepOptions) {
    this.#random = random
    this.#options = options
    const weights = { ...WEIGHTS, ...options.weights }
    this.#weights = (Object.keys(WEIGHTS) as WorkloadAction[]).map(action => [action, weights[action]])
    this.#untried =
      options.allFirst === true ? this.#weights.filter(([, weight]) => weight > 0).map(([action]) => action) : []
  }

  /** Records a value and version that a worker saw, for use in later conditions. */
  observe(key: string, entry: WorkloadEntry): void {
    this.#known.set(key, entry)
  }

  #randomInt(limit: number): number {
    return Math.floor(this.#random.next() * limit)
  }

  #key(): string {
    return workloadKey(this.#options.prefix, this.#randomInt(this.#options.keys))
  }

  /** Picks one or more distinct keys. */
  #someKeys(): string[] {
    return [...new Set(Array.from({ length: 1 + this.#randomInt(KEYS_PER_CALL_MAX) }, () => this.#key()))]
  }

  /** Picks a condition for a key: usually that it has its last known version, otherwise that it is absent. */
  #condition(
    key: string,
    kind: 'put' | 'del'
  ): { options: Condition; version: number | undefined; record: Pick<HistoryOperation, 'expected'> } {
    const known = this.#known.get(key)
    if (known !== undefined && (kind === 'del' || this.#randomInt(4) > 0)) {
      return {
        options: { ifVersion: known.version },
        version: known.version,
        record: { expected: { value: known.value } }
      }
    }
    if (kind === 'del') return { options: {}, version: undefined, record: {} }
    return { options: { ifAbsent: true }, version: 0, record: { expected: { value: undefined } } }
  }

  #value(worker: number): string {
    const { prefix, largeValues } = this.#options
    const name = `${prefix}.${worker}.${++this.#values}`
    if (largeValues === undefined || this.#random.next() >= largeValues.probability) return name
    // Repeat the unique name throughout, so that a value assembled from chunks of different values is detected.
    return `${name} `.repeat(
      Math.floor((largeValues.lengthMax * (1 + 3 * this.#random.next())) / 4 / (name.length + 1))
    )
  }

  /** Scans the first `count` keys in a random direction. Keys that the scan does not return are recorded as absent. */
  #scan(prefix: string, end: string, count: number): Omit<WorkloadStep, 'action'> {
    const keys = Array.from({ length: count }, (_, index) => workloadKey(this.#options.prefix, index))
    const range = { gte: prefix, lt: end, reverse: this.#randomInt(2) === 0 }
    return {
      records: keys.map(key => ({ key, kind: 'get' })),
      run: async database => {
        const entries = await database.iterator!(range).all()
        const found = new Map(entries)
        const sorted = [...found.keys()].sort()
        if (range.reverse) sorted.reverse()
        if (entries.length !== found.size || entries.some(([key], index) => key !== sorted[index]))
          throw new Error(`a scan is out of order: ${String(entries)}`)
        const unexpected = entries.find(([key]) => !keys.includes(key))
        if (unexpected !== undefined) throw new Error(`a scan returned ${unexpected[0]}, which was never written`)
        return keys.map(key => ({ output: found.get(key) }))
      }
    }
  }

  #action(): WorkloadAction {
    let rest = this.#random.next() * this.#weights.reduce((sum, [, weight]) => sum + weight, 0)
    for (const [action, weight] of this.#weights) if ((rest -= weight) < 0) return action
    return 'get'
  }

  choose(worker: number): WorkloadStep {
    const action = this.#untried.shift() ?? this.#action()
    return { action, ...this.#step(action, worker) }
  }

  #step(action: WorkloadAction, worker: number): Omit<WorkloadStep, 'action'> {
    switch (action) {
      case 'put': {
        const key = this.#key()
        const input = this.#value(worker)
        return {
          records: [{ key, kind: 'put', input }],
          run: async database => {
            if (database.putEntry !== undefined) return [{ version: await database.putEntry(key, input) }]
            await database.put(key, input)
            return []
          }
        }
      }
      case 'del': {
        const key = this.#key()
        return {
          records: [{ key, kind: 'del' }],
          run: async database => {
            await database.del(key)
            return []
          }
        }
      }
      case 'get': {
        const key = this.#key()
        return { records: [{ key, kind: 'get' }], run: async database => [{ output: await database.get(key) }] }
      }
      case 'getEntry': {
        const key = this.#key()
        return {
          records: [{ key, kind: 'get' }],
          run: async database => {
            const entry = await database.getEntry!(key)
            return [{ output: entry?.value, version: entry?.version }]
          }
        }
      }
      case 'putFor': {
        const key = this.#key()
        const input = this.#value(worker)
        const ttlMs = 1 + this.#randomInt(this.#options.ttlMsMax)
        return {
          records: [{ key, kind: 'put', input }],
          ttlMs,
          run: async database => [{ version: await database.putEntry!(key, input, { ttlMs }) }]
        }
      }
      case 'putIf': {
        const key = this.#key()
        const input = this.#value(worker)
        const { options, version, record } = this.#condition(key, 'put')
        return {
          records: [{ key, kind: 'put', input, ...record }],
          conditions: [version],
          run: async database => [{ version: await database.putEntry!(key, input, options) }]
        }
      }
      case 'delIf': {
        const key = this.#key()
        const { options, version, record } = this.#condition(key, 'del')
        return {
          records: [{ key, kind: 'del', ...record }],
          conditions: [version],
          run: async database => {
            await database.del(key, options)
            return []
          }
        }
      }
      case 'batchIf': {
        const { prefix, keys } = this.#options
        const numbers = Array.from({ length: 1 + this.#randomInt(TAGGED_KEYS) }, () =>
          this.#randomInt(Math.min(TAGGED_KEYS, keys))
        )
        const items = [...new Set(numbers)]
          .map(number => workloadKey(prefix, number))
          .map(key => {
            const kind = this.#randomInt(4) === 0 ? 'del' : 'put'
            const input = this.#value(worker)
            const condition =
              this.#randomInt(3) === 0 ? { options: {}, version: undefined, record: {} } : this.#condition(key, kind)
            const operation: WorkloadBatchEntry =
              kind === 'put'
                ? { type: 'put', key, value: input, ...condition.options }
                : { type: 'del', key, ...condition.options }
            return {
              operation,
              version: condition.version,
              record: { key, kind, ...(kind === 'put' ? { input } : {}), ...condition.record } as const
            }
          })
        return {
          records: items.map(({ record }) => record),
          conditions: items.map(({ version }) => version),
          run: async database =>
            (await database.batchEntries!(items.map(({ operation }) => operation))).map(version => ({ version }))
        }
      }
      case 'getMany': {
        const keys = this.#someKeys()
        return {
          records: keys.map(key => ({ key, kind: 'get' })),
          run: async database => (await database.getMany(keys)).map(output => ({ output }))
        }
      }
      case 'scan': {
        const { prefix, keys } = this.#options
        return this.#scan(`${prefix}-`, `${prefix}.`, keys)
      }
      case 'clear': {
        // Each key in the range is absent at some instant during the call, either when its partition is read or when
        // the key is deleted. Both cases are recorded as a delete.
        const { prefix, keys } = this.#options
        const sorted = Array.from({ length: keys }, (_, number) => workloadKey(prefix, number)).sort()
        const from = this.#randomInt(keys)
        const range = sorted.slice(from, from + 1 + this.#randomInt(KEYS_PER_CALL_MAX))
        return {
          records: range.map(key => ({ key, kind: 'del' })),
          run: async database => {
            await database.clear!({ gte: range[0]!, lt: `${range.at(-1)!} `, reverse: this.#randomInt(2) === 0 })
            return []
          }
        }
      }
      case 'scanTag': {
        const { prefix, keys, largeValues } = this.#options
        // Every key in this range contains the whole tag, and a few small values always fit in one page.
        return {
          ...this.#scan(`${prefix}-{${prefix}}`, `${prefix}-{${prefix}}:`, Math.min(TAGGED_KEYS, keys)),
          ...(largeValues === undefined ? { page: true } : {})
        }
      }
      case 'batch': {
        const operations = this.#someKeys().map(
          (key): WorkloadBatchEntry =>
            this.#randomInt(4) === 0 ? { type: 'del', key } : { type: 'put', key, value: this.#value(worker) }
        )
        return {
          records: operations.map(operation =>
            operation.type === 'put'
              ? { key: operation.key, kind: 'put', input: operation.value }
              : { key: operation.key, kind: 'del' }
          ),
          run: async database => {
            await database.batch(operations)
            return []
          }
        }
      }
    }
  }
}
