/**
 * Benchmark: this checkout beside other built checkouts and etcd.
 *
 * All clusters of a workload run at once, and take turns under load. A machine's speed can change by a factor of two
 * within minutes, so only windows of the same round are compared.
 */
import { untilIdle } from '../large/usage.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import { EtcdDriver } from '../peers/etcd-driver.ts'
import { UsageError } from '../../program.ts'
import { findCheckout, THIS_CHECKOUT } from './checkout.ts'
import type { Contender, Window } from './contender.ts'
import { CoterieContender } from './coterie-contender.ts'
import { type CountRow, countWorkload } from './counts.ts'
import { EtcdContender } from './etcd-contender.ts'
import { type TimingRow, timingRows } from './rows.ts'
import { type LoopName, type Setup, type Workload, WORKLOAD_NAMES, type WorkloadName, WORKLOADS } from './workloads.ts'

export interface CompareOptions {
  /** The directories of other built checkouts. */
  readonly against?: readonly string[] | undefined
  readonly etcd?: boolean | undefined
  /** Counts the work per operation instead of timing it. */
  readonly counts?: boolean | undefined
  /** @default all for timing, and `put` for counts */
  readonly workloads?: readonly WorkloadName[] | undefined
  /** The size of the cluster, for workloads that have none of their own. @default 3 */
  readonly nodes?: number | undefined
  /** The size of the bulk load. @default 100,000 */
  readonly records?: number | undefined
  /** @default 3 */
  readonly windows?: number | undefined
  /** @default 2000 */
  readonly windowMs?: number | undefined
  /** The JIT compiler needs 8 to 12 s. @default 10,000 */
  readonly warmUpMs?: number
  readonly progress?: (text: string) => void
}

type Settings = { readonly [Name in keyof CompareOptions]-?: NonNullable<CompareOptions[Name]> }

/** The share of the warm-up for code that is compiled already: etcd, or a family of workloads that has run before. */
const SHORT_WARM_UP = 0.2
/** One operation at a time would take minutes to warm up a node. */
const WARM_UP_CONCURRENCY = 64
/** Nodes defer some work, so each window follows this many window lengths of the same load. */
const LEAD_IN_WINDOWS = 0.75
/** The longest wait for a system's background work before the next system is measured, in window lengths. */
const REST_WINDOWS = 1.5

class Comparison {
  readonly #settings: Settings
  /** The root of each checkout, by its name in the rows. */
  readonly #checkouts: ReadonlyMap<string, string>
  readonly #driver: EtcdDriver | undefined

  constructor(settings: Settings, checkouts: ReadonlyMap<string, string>, driver: EtcdDriver | undefined) {
    this.#settings = settings
    this.#checkouts = checkouts
    this.#driver = driver
  }

  async measure(): Promise<TimingRow[]> {
    const { workloads } = this.#settings
    const loops = (Object.keys(WORKLOADS) as LoopName[]).filter(name => workloads.includes(name))
    const shared = loops.filter(name => !('setup' in WORKLOADS[name]))
    const groups = [shared, ...loops.filter(name => !shared.includes(name)).map(name => [name])]
    const rows: TimingRow[] = []
    for (const group of groups) if (group.length > 0) rows.push(...(await this.#measureGroup(group)))
    if (workloads.includes('load')) rows.push(...(await this.#measureLoad()))
    return rows
  }

  /** A function that starts each system. etcd takes part only beside three nodes. */
  #starters(setup: Setup | undefined, hasEtcd: boolean): (() => Promise<Contender>)[] {
    const { nodes = this.#settings.nodes } = setup ?? {}
    const driver = this.#driver
    const starters = [...this.#checkouts].map(
      ([name, root]) =>
        (): Promise<Contender> =>
          CoterieContender.start(name, root, { ...setup, nodes })
    )
    if (driver !== undefined && hasEtcd && nodes === 3)
      starters.push(async () => new EtcdContender(await EtcdCluster.start(), driver))
    return starters
  }

  /** Measures workloads one after another on the same clusters. */
  async #measureGroup(names: readonly LoopName[]): Promise<TimingRow[]> {
    const workloads: Workload[] = names.map(name => WORKLOADS[name])
    const contenders: Contender[] = []
    try {
      const hasEtcd = workloads.some(({ etcd }) => etcd !== undefined)
      for (const start of this.#starters(workloads[0]!.setup, hasEtcd)) contenders.push(await start())
      const rows: TimingRow[] = []
      for (const [index, { family, etcd }] of workloads.entries()) {
        const isWarm = family !== undefined && workloads.slice(0, index).some(earlier => earlier.family === family)
        const able = contenders.filter(contender => etcd !== undefined || !(contender instanceof EtcdContender))
        rows.push(...(await this.#measureLoop(names[index]!, able, isWarm)))
      }
      return rows
    } finally {
      await Promise.all(contenders.map(contender => contender.close()))
    }
  }

  async #measureLoop(name: LoopName, contenders: readonly Contender[], isWarm: boolean): Promise<TimingRow[]> {
    const { warmUpMs, windowMs, windows, progress } = this.#settings
    const { concurrency, family }: Workload = WORKLOADS[name]
    const run = async (contender: Contender, atOnce: number, leadInMs: number, ms: number): Promise<Window> => {
      const window = await contender.run({ concurrency: atOnce, warmUpMs: leadInMs, windowMs: ms, windows: 1 })
      await untilIdle(contender.pids, REST_WINDOWS * windowMs)
      return window
    }
    for (const contender of contenders) {
      progress(`${name}: warming up ${contender.name}`)
      const isCompiled = isWarm || contender instanceof EtcdContender
      if (!isCompiled && family !== undefined && concurrency < WARM_UP_CONCURRENCY) {
        await contender.prepare(family)
        await run(contender, WARM_UP_CONCURRENCY, 0, warmUpMs)
        await contender.finish()
      }
      await contender.prepare(name)
      const isShort = isCompiled || (family !== undefined && concurrency < WARM_UP_CONCURRENCY)
      await run(contender, concurrency, 0, isShort ? SHORT_WARM_UP * warmUpMs : warmUpMs)
    }
    const measured = new Map(contenders.map(contender => [contender.name, [] as Window[]]))
    for (let round = 0; round < windows; round++) {
      for (const contender of inTurn(contenders, round))
        measured.get(contender.name)!.push(await run(contender, concurrency, LEAD_IN_WINDOWS * windowMs, windowMs))
    }
    for (const contender of contenders) await contender.finish()
    return this.#report(name, measured)
  }

  /** Each round loads a new cluster without a warm-up, and then loads as much again. */
  async #measureLoad(): Promise<TimingRow[]> {
    const { windows, records, progress } = this.#settings
    const [cold, warm] = [new Map<string, Window[]>(), new Map<string, Window[]>()]
    for (let round = 0; round < windows; round++) {
      for (const start of inTurn(this.#starters(undefined, true), round)) {
        const contender = await start()
        progress(`load: ${contender.name}`)
        try {
          for (const measured of [cold, warm])
            measured.set(contender.name, [...(measured.get(contender.name) ?? []), await contender.load(records)])
        } finally {
          await contender.close()
        }
      }
    }
    return [...this.#report('load', cold), ...this.#report('load, second window', warm)]
  }

  #report(name: string, measured: ReadonlyMap<string, readonly Window[]>): TimingRow[] {
    const rows = timingRows(name, measured)
    for (const row of rows) this.#settings.progress(JSON.stringify(row))
    return rows
  }
}

/** Reverses the order in every other round, so that a drift in the machine's speed favors no system. */
const inTurn = <Item>(items: readonly Item[], round: number): readonly Item[] =>
  round % 2 === 0 ? items : [...items].reverse()

/** @throws {UsageError} if a checkout has not been built, or if etcd is requested and cannot run */
export async function compareBench(options: CompareOptions = {}): Promise<TimingRow[] | CountRow[]> {
  const { against = [], etcd = false, counts = false, workloads = counts ? ['put'] : WORKLOAD_NAMES } = options
  const { nodes = 3, records = 100_000, windows = 3, windowMs = 2000, warmUpMs = 10_000, progress = () => {} } = options
  const settings = { against, etcd, counts, workloads, nodes, records, windows, windowMs, warmUpMs, progress }
  const checkouts = new Map([
    ['this checkout', THIS_CHECKOUT],
    ...against.map(findCheckout).map(root => [root, root] as const)
  ])
  if (counts) {
    if (etcd) throw new UsageError('--counts cannot look into etcd: leave out --etcd')
    const rows: CountRow[] = []
    for (const workload of workloads) {
      for (const [name, root] of checkouts) {
        progress(`${workload}: counting in ${name}`)
        rows.push(await countWorkload(workload, name, root, settings))
      }
    }
    return rows
  }
  const { driver, note } = etcd ? await EtcdDriver.build(progress) : {}
  if (note !== undefined) throw new UsageError(`--etcd: ${note}`)
  return await new Comparison(settings, checkouts, driver).measure()
}
