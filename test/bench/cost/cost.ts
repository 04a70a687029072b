/**
 * Benchmark: what one operation costs, in counts that repeat exactly, or in CPU time beside other checkouts.
 *
 * Each workload has a new process and cluster. Its figures are summed over the nodes and the client, and include the
 * deferred work of the next 7 virtual seconds. One baseline serves all versions of Node.js, whose counts differ by
 * about 0.1% at most. Code that limits its work by time never reaches that limit, because the clock stands still in a
 * round.
 *
 * For CPU time, each build warms up on one cluster and is timed on another. The builds take turns of 8 ms, which
 * cancels the drift of the machine's speed. `cpuUs` covers all threads, and `mainThreadUs` the event loop with all
 * garbage collection. Every ratio divides this checkout's figure by the row's.
 */
import { UsageError } from '../../program.ts'
import { findCheckout, THIS_CHECKOUT } from '../compare/checkout.ts'
import { medianRows, ratio, rounded } from '../samples.ts'
import { excesses, readBaseline, recordCost } from './baseline.ts'
import type { Counts } from './messages.ts'
import { countWork, timeWork } from './meter.ts'
import { WORKLOAD_NAMES, type WorkloadName, WORKLOADS } from './workloads.ts'

/** Timed windows are this many times as long as counted ones. */
const CPU_SCALE = 4
const THIS_NAME = 'this checkout'

export interface CostOptions {
  /** `check` and `record` count too, and then compare this checkout with the baseline, or replace the baseline. */
  readonly mode: 'counts' | 'check' | 'record' | 'cpu'
  /** The directories of other built checkouts. */
  readonly against?: readonly string[] | undefined
  /** @default all */
  readonly workloads?: readonly WorkloadName[] | undefined
  /** How many of the functions with the most calls are listed with the counts. @default 0 */
  readonly functions?: number | undefined
  /** The runs of the mode `cpu`. @default 3 */
  readonly runs?: number | undefined
  readonly progress: (text: string) => void
}

interface Checkout {
  readonly name: string
  readonly root: string
}

export async function costBench(options: CostOptions): Promise<object[]> {
  const { mode, against = [], workloads = WORKLOAD_NAMES, progress } = options
  if (mode === 'cpu' && process.platform !== 'linux') throw new UsageError('--cpu needs Linux')
  if (mode === 'cpu' && options.functions !== undefined) throw new UsageError('--functions does not work with --cpu')
  const others = against.map(name => ({ name, root: findCheckout(name) }))
  const checkouts = [{ name: THIS_NAME, root: THIS_CHECKOUT }, ...others]
  const rows: object[] = []
  for (const workload of workloads) {
    progress(`measuring ${workload}`)
    rows.push(...(await (mode === 'cpu' ? cpuRows : countRows)(workload, checkouts, options)))
  }
  return rows
}

async function countRows(workload: WorkloadName, checkouts: Checkout[], options: CostOptions): Promise<object[]> {
  const rows: object[] = []
  let own: Counts | undefined
  for (const { name, root } of checkouts) {
    const counts = await countWork(root, workload, WORKLOADS[workload].size)
    const { operations, totals } = counts
    own ??= counts
    const labels = { workload, checkout: name }
    const perOperation = Object.entries(totals).map(([figure, total]) => [figure, rounded(total / operations)] as const)
    const ratios = counts !== own && {
      blocksRatio: ratio(own.totals.blocks, totals.blocks),
      copiedRatio: ratio(own.totals.copiedBytes, totals.copiedBytes)
    }
    rows.push(
      { table: 'counts', ...labels, ...Object.fromEntries(perOperation), ...ratios },
      ...mostCalled(counts, options.functions ?? 0).map(row => ({ table: 'functions', ...labels, ...row }))
    )
  }
  if (options.mode === 'record') recordCost(workload, own!.totals)
  const failures = options.mode === 'check' ? excesses(own!.totals, readBaseline()[workload]) : []
  return [...rows, ...failures.map(failure => ({ table: 'failures', workload, failure }))]
}

function mostCalled({ functions, operations }: Counts, count: number): object[] {
  return functions
    .toSorted((a, b) => b.calls - a.calls)
    .slice(0, count)
    .map(({ calls, blocks, ...place }) => ({
      ...place,
      calls: rounded(calls / operations),
      blocks: rounded(blocks / operations)
    }))
}

async function cpuRows(workload: WorkloadName, checkouts: Checkout[], options: CostOptions): Promise<object[]> {
  const roots = checkouts.map(({ root }) => root)
  const runs: object[][] = []
  for (let left = options.runs ?? 3; left > 0; left--) {
    const times = await timeWork(roots, workload, CPU_SCALE * WORKLOADS[workload].size)
    const own = times[0]!
    const rows = times.map(({ operations, cpuUs, mainThreadUs }, index) => ({
      workload,
      checkout: checkouts[index]!.name,
      cpuUs: rounded(cpuUs / operations),
      mainThreadUs: rounded(mainThreadUs / operations),
      ...(index > 0 && { cpuRatio: ratio(own.cpuUs, cpuUs), mainThreadRatio: ratio(own.mainThreadUs, mainThreadUs) })
    }))
    for (const row of rows) options.progress(JSON.stringify(row))
    runs.push(rows)
  }
  return medianRows(runs)
}
