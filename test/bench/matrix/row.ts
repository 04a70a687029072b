/** What a row of the matrix consists of, and the parts that rows of several subjects share. */
import { equal } from 'node:assert/strict'
import { putsOf } from './load.ts'
import type { Scene } from './scene.ts'

export interface Job {
  /** The measured work. It throws if its result is wrong. */
  readonly run: () => Promise<unknown>
  /** Precedes each run, and is not measured. */
  readonly arrange?: () => Promise<unknown>
  /** How many runs one call of `run` counts as. @default 1 */
  readonly runs?: number
  /** Other processes whose CPU time counts. */
  readonly pids?: readonly number[]
}

type Prepared = Job | Job['run'] | undefined

/** Prepares a job. Returns undefined if the release lacks the feature, or etcd is not installed. */
export type Use = (scene: Scene) => Prepared | Promise<Prepared>

export type Baseline = readonly [name: string, use: Use]

export interface Row {
  readonly use: Use
  readonly baseline: Baseline
  /** The job's `n` in a store of 5,000 records. It grows with the store. Without it, `n` is 1. */
  readonly size?: number
  /** The largest `n` that the product or the baseline accepts. */
  readonly sizeMax?: number
  /** True if a run takes so long that the row gets one turn and no warm-up. */
  readonly isSlow?: boolean
}

export type Rows = Readonly<Record<string, Row>>

/** The size of a job that covers the whole store. */
export const ALL_RECORDS = 5000
export const HOUR_MS = 3_600_000

export async function jobOf(use: Use, scene: Scene): Promise<Job | undefined> {
  const prepared = await use(scene)
  return typeof prepared === 'function' ? { run: prepared } : prepared
}

/** The same use of a local `level` database. */
export const onLevel = (use: Use, name = 'level'): Baseline => [name, scene => use(scene.onLevel())]

export const besideLevel = (use: Use, size = 0): Row => ({ use, baseline: onLevel(use), ...(size > 0 && { size }) })

/** Repeats a job that needs no arranging `n` times, one after another. */
export const repeated = ([name, use]: Baseline): Baseline => [
  `n × ${name}`,
  async scene => {
    const { run } = (await jobOf(use, scene))!
    return async () => {
      for (let left = scene.n; left > 0; left--) await run()
    }
  }
]

export const atOnce = <Result>(count: number, call: (index: number) => Promise<Result>): Promise<Result[]> =>
  Promise.all(Array.from({ length: count }, (_, index) => call(index)))

export async function expectItems(items: AsyncIterable<unknown> | Promise<unknown[]>, count: number): Promise<void> {
  if (items instanceof Promise) return equal((await items).filter(item => item !== undefined).length, count)
  const iterator = items[Symbol.asyncIterator]()
  let found = 0
  while (!(await iterator.next()).done) found++
  equal(found, count)
}

/** The range of a prefix, in a form that `level` accepts too. */
export const within = (prefix: string): { gte: string; lt: string } => ({ gte: prefix, lt: `${prefix}\x7f` })

export const GET: Baseline = ['get', s => async () => equal(await s.db.get(s.anyKey()), s.value)]
export const PUT: Baseline = ['put', s => () => s.db.put(s.anyKey(), s.value, s.durably)]
export const GET_MANY: Baseline = ['getMany', s => () => expectItems(s.db.getMany(s.someKeys()), s.n)]
export const SCAN: Baseline = ['scan-all', s => () => expectItems(s.db.iterator(s.someRange()).all(), s.n)]
export const SHORT_SCAN: Baseline = [
  'scan-limit10',
  s => () => expectItems(s.db.iterator({ gte: s.someRange(10).gte, limit: 10 }).all(), 10)
]
export const COUNT: Baseline = ['count', s => async () => equal(await s.db.count(s.someRange()), s.n)]
export const LOOSE_BATCH: Baseline = [
  'batch-loose',
  s => () => s.db.batch(putsOf(s.someKeys(), s.value), { atomic: false, ...s.durably })
]
export const PUTS_AT_ONCE: Baseline = ['n puts at once', s => () => atOnce(s.n, () => s.db.put('hot', s.value))]
export const CLEAR: Baseline = [
  'clear',
  s => {
    let prefix = ''
    return { arrange: () => s.fill((prefix = s.newPrefix())), run: () => s.db.clear(within(prefix)) }
  }
]
