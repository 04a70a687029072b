/**
 * Benchmark: this checkout beside other built checkouts, etcd and PostgreSQL.
 *
 * All clusters run at once, and take turns under load. A machine's speed can change by a factor of two within minutes,
 * so only windows of the same round are compared.
 */
import { UsageError } from '../../program.ts'
import { untilIdle } from '../large/usage.ts'
import { BATCH_CONCURRENCY } from '../large/records.ts'
import { Driver, type PeerName } from '../peers/driver.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import { missingProgram, PostgresCluster } from '../peers/postgres-cluster.ts'
import { findCheckout, THIS_CHECKOUT } from './checkout.ts'
import type { Contender } from './contender.ts'
import { CoterieContender } from './coterie-contender.ts'
import { type CountRow, countWorkload } from './counts.ts'
import { type PeerCluster, PeerContender } from './peer-contender.ts'
import { type Series, type TimingRow, timingRows } from './rows.ts'
import { type Mode, type Settings, settingsOf, type SettingsOptions } from './settings.ts'
import { WarmUp } from './warm-up.ts'
import { inputsOf, type Inputs, LOOP_NAMES, type LoopName, workloadOf } from './workloads.ts'

export interface CompareOptions extends SettingsOptions {
  /** @default 'full' */
  readonly mode?: Mode | undefined
  /** The directories of other built checkouts. */
  readonly against?: readonly string[] | undefined
  readonly etcd?: boolean | undefined
  /** The directory of PostgreSQL's programs. */
  readonly postgres?: string | undefined
  readonly progress?: Progress
}

export type SettingsRow = Omit<Settings, 'workloads'> & { readonly table: 'settings' }
export type CompareRow = SettingsRow | TimingRow | CountRow

type Progress = (text: string) => void

interface System {
  readonly name: string
  readonly kind: 'checkout' | 'peer'
  start(): Promise<Contender>
}

/** A running system, with what has been measured of it in one workload. */
interface Entrant extends Series {
  readonly kind: System['kind']
  readonly contender: Contender
}

/** Few operations at a time would take many minutes to warm up a node. */
const WARM_UP_CONCURRENCY = 64
/** Nodes defer some work, so each window follows this many window lengths of the same load. */
const LEAD_IN_WINDOWS = 0.75
/** The longest wait for a system's background work before the next system is measured, in window lengths. */
const REST_WINDOWS = 1.5
const REPLICAS = 3

class Comparison {
  readonly #settings: Settings
  /** This checkout is the first. */
  readonly #systems: readonly System[]
  readonly #progress: Progress

  constructor(settings: Settings, systems: readonly System[], progress: Progress) {
    this.#settings = settings
    this.#systems = systems
    this.#progress = progress
  }

  async measure(): Promise<TimingRow[]> {
    const { workloads } = this.#settings
    const rows = await this.#measureLoops(LOOP_NAMES.filter(name => workloads.includes(name)))
    return workloads.includes('load') ? [...rows, ...(await this.#measureLoad())] : rows
  }

  /** Measures workloads one after another on the same clusters. */
  async #measureLoops(names: readonly LoopName[]): Promise<TimingRow[]> {
    const running = new Map<System, Contender>()
    try {
      for (const system of this.#systems)
        if (names.some(name => canRun(system, name))) running.set(system, await system.start())
      const rows: TimingRow[] = []
      for (const name of names) {
        const entrants = [...running]
          .filter(([system]) => canRun(system, name))
          .map(([system, contender]) => ({ ...emptySeries(system), kind: system.kind, contender }))
        rows.push(...(await this.#measureLoop(name, entrants)))
      }
      return rows
    } finally {
      await Promise.all(running.values().map(contender => contender.close()))
    }
  }

  async #measureLoop(name: LoopName, entrants: readonly Entrant[]): Promise<TimingRow[]> {
    const { windowMs, windows: rounds } = this.#settings
    const inputs = inputsOf(name, this.#settings)
    const loop = { concurrency: inputs.concurrency, warmUpMs: LEAD_IN_WINDOWS * windowMs, windowMs, windows: 1 }
    // The checkouts come last, because V8 discards the optimized code of a process that waits for long.
    const peers = entrants.filter(({ kind }) => kind === 'peer')
    await this.#warmUp(peers, name, inputs, 0)
    const checkouts = entrants.filter(({ kind }) => kind === 'checkout')
    await this.#warmUpCheckouts(checkouts, name, inputs)
    for (let round = 0; round < rounds; round++) {
      this.#progress(`${name}: round ${round + 1} of ${rounds}`)
      for (const { contender, windows } of inTurn(entrants, round)) {
        windows.push(await contender.run(loop))
        await untilIdle(contender.pids, REST_WINDOWS * windowMs)
      }
    }
    for (const { contender } of entrants) await contender.finish()
    return this.#report(name, entrants)
  }

  /** A slow workload needs two stages: a fast one with the same code reaches the count, and then it runs itself. */
  async #warmUpCheckouts(checkouts: readonly Entrant[], name: LoopName, inputs: Inputs): Promise<void> {
    const { warmsUpOn = name, warmUpOperations } = workloadOf(name)
    // In a larger cluster, each node sees only a share of the operations.
    const operations = warmUpOperations * Math.max(1, this.#settings.nodes / REPLICAS)
    const concurrency = Math.max(WARM_UP_CONCURRENCY, this.#settings.concurrency)
    const fastInputs = inputsOf(warmsUpOn, { ...this.#settings, concurrency })
    await this.#warmUp(checkouts, warmsUpOn, fastInputs, operations)
    if (warmsUpOn === name && fastInputs.concurrency === inputs.concurrency) return
    for (const { contender } of checkouts) await contender.finish()
    await this.#warmUp(checkouts, name, inputs, 0)
  }

  /** Prepares a workload, and lets systems take turns with it until none is still warming up. */
  async #warmUp(entrants: readonly Entrant[], name: LoopName, inputs: Inputs, operationsMin: number): Promise<void> {
    const { windowMs, warmUpLimitMs } = this.#settings
    const loop = { concurrency: inputs.concurrency, warmUpMs: 0, windowMs, windows: 1 }
    for (const { system, contender, warmUps } of entrants) {
      this.#progress(`warming up ${system} on ${name}`)
      await contender.prepare(name, inputs)
      warmUps.push(new WarmUp(operationsMin, warmUpLimitMs))
    }
    while (entrants.some(({ warmUps }) => warmUps.at(-1)!.state === 'warming'))
      for (const { contender, warmUps } of entrants) warmUps.at(-1)!.record(await contender.run(loop), windowMs)
  }

  /** Each round loads a new cluster without a warm-up, and then loads as much again. */
  async #measureLoad(): Promise<TimingRow[]> {
    const { windows: rounds, records } = this.#settings
    const [cold, warm] = [this.#systems.map(emptySeries), this.#systems.map(emptySeries)]
    for (let round = 0; round < rounds; round++) {
      for (const [index, system] of inTurn([...this.#systems.entries()], round)) {
        const contender = await system.start()
        this.#progress(`load: ${system.name}`)
        try {
          for (const series of [cold, warm]) series[index]!.windows.push(await contender.load(records))
        } finally {
          await contender.close()
        }
      }
    }
    return [...this.#report('load', cold), ...this.#report('load, second window', warm)]
  }

  #report(name: string, series: readonly Series[]): TimingRow[] {
    const rows = timingRows(name, series)
    for (const row of rows) this.#progress(JSON.stringify(row))
    return rows
  }
}

const canRun = ({ kind }: System, name: LoopName): boolean => kind === 'checkout' || workloadOf(name).peer !== undefined

const emptySeries = ({ name }: System): Series => ({ system: name, windows: [], warmUps: [] })

/** Reverses the order in every other round, so that a drift in the machine's speed favors no system. */
const inTurn = <Item>(items: readonly Item[], round: number): readonly Item[] =>
  round % 2 === 0 ? items : items.toReversed()

/** @throws {UsageError} if a peer is requested and cannot run */
async function peersOf({ etcd, postgres }: CompareOptions, settings: Settings, progress: Progress): Promise<System[]> {
  const peer = async (name: PeerName, startCluster: () => Promise<PeerCluster>): Promise<System> => {
    const { driver, note } = await Driver.build(name, progress)
    if (driver === undefined) throw new UsageError(`--${name}: ${note}`)
    return { name, kind: 'peer', start: async () => new PeerContender(name, await startCluster(), driver) }
  }
  const peers: System[] = []
  if (postgres !== undefined) {
    if (process.platform !== 'linux') throw new UsageError('--postgres needs Linux')
    const missing = missingProgram(postgres)
    if (missing !== undefined) throw new UsageError(`--postgres: cannot run ${missing}`)
    const workers = Math.max(BATCH_CONCURRENCY, ...LOOP_NAMES.map(name => inputsOf(name, settings).concurrency))
    peers.push(await peer('postgres', () => PostgresCluster.start(postgres, workers)))
  }
  if (etcd === true) peers.unshift(await peer('etcd', () => EtcdCluster.start()))
  return peers
}

/**
 * The first row has the settings.
 * @throws {UsageError} if a checkout has not been built, a size is too large, or a peer is requested and cannot run
 */
export async function compareBench(options: CompareOptions = {}): Promise<CompareRow[]> {
  const { mode = 'full', against = [], etcd = false, postgres, progress = () => {}, ...given } = options
  const settings = settingsOf(mode, given)
  const { workloads, ...stated } = settings
  const rows: CompareRow[] = [{ table: 'settings', ...stated }]
  const checkouts = new Map([
    ['this checkout', THIS_CHECKOUT],
    ...against.map(findCheckout).map(root => [root, root] as const)
  ])
  if (mode === 'counts') {
    if (etcd || postgres !== undefined)
      throw new UsageError('--counts cannot look into other systems: leave out --etcd and --postgres')
    for (const workload of workloads) {
      for (const [name, root] of checkouts) {
        progress(`${workload}: counting in ${name}`)
        rows.push(await countWorkload(workload, name, root, settings))
      }
    }
    return rows
  }
  const systems = [...checkouts].map(
    ([name, root]): System => ({ name, kind: 'checkout', start: () => CoterieContender.start(name, root, settings) })
  )
  systems.push(...(await peersOf(options, settings, progress)))
  return [...rows, ...(await new Comparison(settings, systems, progress).measure())]
}
