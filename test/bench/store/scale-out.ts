/**
 * Benchmark: what an operation costs as a cluster grows, with one process per node and the same load on each.
 *
 * The processes share this machine, so throughput says nothing about separate machines, but CPU per operation does.
 * Sharing cores and caches has its own cost. Each cluster therefore takes turns with a control: the same number of
 * processes in separate clusters of three. Linux only.
 *
 * Each node has 32 operations in flight: puts or gets of 100 bytes, or transfers between two accounts. `frames` and
 * `syncs` are the nodes' WebSocket frames and synced writes per operation. Ratios compare with the smallest cluster, or
 * with the control. In the table `variants` they compare with the plain put or transfer, and each key of a batch counts
 * as an operation. If `cpuUsByRound` keeps falling, raise `--warm-up`.
 */
import { type Client, connect } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { randomBelow } from '../large/records.ts'
import type { Row } from '../large/report.ts'
import { sum } from '../large/usage.ts'
import { PARTITIONS } from '../partition-count.ts'
import { median, medianRows, ratio } from '../samples.ts'
import { measure } from './closed-loop.ts'
import { cpuTimeMs, mainThreadCpuMs } from './cpu-time.ts'

export const SCALE_OUT_PARTS = ['put', 'get', 'transfer'] as const

export interface ScaleOutOptions {
  /** The numbers of nodes, each a multiple of three. @default 3, 6, 12 and 24 */
  readonly sizes?: readonly number[] | undefined
  readonly parts?: readonly (typeof SCALE_OUT_PARTS)[number][] | undefined
  /** The size at which the variants are measured too. @default 12 */
  readonly variantNodes?: number | undefined
  /** @default 3 */
  readonly rounds?: number | undefined
  /** A window on three nodes. It grows with the square root of the size, as operations take longer. @default 1500 */
  readonly windowMs?: number | undefined
  /** The puts or gets per node before the first window. @default 4000 */
  readonly warmUp?: number | undefined
  readonly partitions?: number
  readonly progress?: (text: string) => void
}

/** A cluster with its client. */
interface Site {
  readonly cluster: ProcessCluster
  readonly db: Client
  /** The workloads that have warmed it up. */
  readonly warm: Set<Workload>
}

interface Workload {
  readonly name: string
  readonly callsPerNode: number
  /** The operations that one call counts as. */
  readonly operations: number
  /** The length of its warm-up, relative to that of puts. */
  readonly warmUpShare: number
  readonly call: (site: Site) => Promise<unknown>
}

/** What takes a turn in each round. */
interface Trial {
  readonly table: 'cluster' | 'control' | 'variants'
  readonly sites: readonly Site[]
  readonly workload: Workload
  readonly windows: Window[]
}

/** The sums over the nodes, and the CPU time of this process, which runs the clients. */
type Usage = Record<'cpuUs' | 'mainThreadUs' | 'clientCpuUs' | 'frames' | 'syncs', number>
/** The usage per operation. */
type Window = Usage & { readonly opsPerSecond: number; readonly errors: number; readonly errorCodes?: string }

const CONTROL_NODES = 3
const IN_FLIGHT_PER_NODE = 32
const KEYS_PER_NODE = 1000
/** So many that transfers rarely conflict. A missing account has a balance of 0. */
const ACCOUNTS_PER_NODE = 3000
const BATCH_KEYS = 32
const VALUE = 'v'.repeat(100)
/** Hundreds of operations queue for a few cores. On separate machines, they would cause no checks or resends. */
const PATIENT = Object.freeze({ deadlineMs: 30_000, attemptTimeoutMs: 10_000 })

const range = (length: number): number[] => Array.from({ length }, (_, index) => index)
const randomKey = ({ cluster }: Site): string => `key/${randomBelow(KEYS_PER_NODE * cluster.size)}`
const randomAccount = ({ cluster }: Site): number => randomBelow(ACCOUNTS_PER_NODE * cluster.size)
const putOf = (key: string): { type: 'put'; key: string; value: string } => ({ type: 'put', key, value: VALUE })

function transfer({ db }: Site, from: string, to: string): Promise<void> {
  return db.transaction(async tx => {
    const [source = '0', target = '0'] = await tx.getMany([from, to])
    await tx.put(from, String(Number(source) - 1))
    await tx.put(to, String(Number(target) + 1))
  })
}

const SINGLE = Object.freeze({ callsPerNode: IN_FLIGHT_PER_NODE, operations: 1, warmUpShare: 1 })
const TRANSFER = Object.freeze({ ...SINGLE, warmUpShare: 1 / 8 })
/** As many keys are in flight as in `put-128`. */
const BATCH = Object.freeze({ callsPerNode: 128 / BATCH_KEYS, operations: BATCH_KEYS, warmUpShare: 1 / 2 })
const put = (site: Site): Promise<void> => site.db.put(randomKey(site), VALUE)

/** Each workload, followed by its variants: what a user can change to make it cheaper. */
const WORKLOADS: Record<(typeof SCALE_OUT_PARTS)[number], readonly [Workload, ...Workload[]]> = {
  put: [
    { name: 'put', ...SINGLE, call: put },
    { name: 'put-128', ...SINGLE, callsPerNode: 128, warmUpShare: 1 / 8, call: put },
    {
      name: 'batch',
      ...BATCH,
      call: site =>
        site.db.batch(
          range(BATCH_KEYS).map(() => putOf(randomKey(site))),
          { atomic: false }
        )
    },
    {
      name: 'tagged-batch',
      ...BATCH,
      call: site => {
        const tag = randomBelow((KEYS_PER_NODE * site.cluster.size) / BATCH_KEYS)
        return site.db.batch(range(BATCH_KEYS).map(index => putOf(`{${tag}}/${index}`)))
      }
    }
  ],
  get: [{ name: 'get', ...SINGLE, call: site => site.db.get(randomKey(site)) }],
  transfer: [
    {
      name: 'transfer',
      ...TRANSFER,
      call: site => transfer(site, `account/${randomAccount(site)}`, `account/${randomAccount(site)}`)
    },
    {
      name: 'tagged-transfer',
      ...TRANSFER,
      call: site => {
        const tag = randomAccount(site) >> 1
        return transfer(site, `account/{${tag}}/0`, `account/{${tag}}/1`)
      }
    }
  ]
}

async function startSite(nodes: number, partitions: number): Promise<Site> {
  const cluster = await ProcessCluster.form({ nodes, partitions, waitsForMissingNodes: true })
  let db: Client | undefined
  try {
    db = await connect(cluster.addresses, PATIENT)
    await cluster.settled(db)
    for (const node of range(nodes)) {
      const keys = range(KEYS_PER_NODE).map(index => `key/${node * KEYS_PER_NODE + index}`)
      await db.batch(keys.map(putOf), { atomic: false })
    }
    return { cluster, db, warm: new Set() }
  } catch (error) {
    await db?.close()
    await cluster.close()
    throw error
  }
}

async function closeSite({ db, cluster }: Site): Promise<void> {
  await db.close().finally(() => cluster.close())
}

/**
 * Warms up by count, because the JIT compiler does. In a fixed time, each node of a large cluster would do less.
 * Returns the errors. Each ends its worker, so that a load that is too much for cold nodes shrinks.
 */
async function warmUp(site: Site, workload: Workload, operationsPerNode: number): Promise<unknown[]> {
  if (site.warm.has(workload)) return []
  site.warm.add(workload)
  const { size } = site.cluster
  let left = size * operationsPerNode * workload.warmUpShare
  const results = await Promise.allSettled(
    range(size * workload.callsPerNode).map(async () => {
      while (left > 0) {
        left -= workload.operations
        await workload.call(site)
      }
    })
  )
  return results.flatMap((result): unknown[] => (result.status === 'rejected' ? [result.reason] : []))
}

async function countsOf(sites: readonly Site[]): Promise<Pick<Usage, 'frames' | 'syncs'>> {
  const addresses = sites.flatMap(({ cluster }) => cluster.addresses)
  const pages = await Promise.all(addresses.map(async address => (await fetch(`http://${address}/metrics`)).text()))
  const total = (sample: RegExp): number => sum(pages.map(page => Number(sample.exec(page)![1])))
  return {
    frames: total(/^coterie_transport_frames_total\{.*direction="sent".*\} (\S+)$/m),
    syncs: total(/^coterie_disk_write_duration_seconds_count\{.*synced="true".*\} (\S+)$/m)
  }
}

function cpuOf(sites: readonly Site[]): Omit<Usage, 'frames' | 'syncs'> {
  const pids = sites.flatMap(({ cluster }) => range(cluster.size).map(index => cluster.node(index).pid))
  const { user, system } = process.cpuUsage()
  return {
    cpuUs: 1000 * sum(pids.map(pid => cpuTimeMs(pid)!)),
    mainThreadUs: 1000 * sum(pids.map(mainThreadCpuMs)),
    clientCpuUs: user + system
  }
}

async function measureWindow({ sites, workload }: Trial, windowMs: number): Promise<Window> {
  // The CPU times exclude the requests for the metrics.
  const before = { ...(await countsOf(sites)), ...cpuOf(sites) }
  const results = await Promise.all(
    sites.map(site => {
      const concurrency = site.cluster.size * workload.callsPerNode
      return measure(() => workload.call(site), { concurrency, warmUpMs: 0, windowMs, windows: 1, drain: true })
    })
  )
  const after = { ...cpuOf(sites), ...(await countsOf(sites)) }
  const operations = workload.operations * sum(results.map(result => result.operations))
  const codes = new Set(results.flatMap(result => Object.keys(result.errors)))
  const each = (name: keyof Usage): number => (after[name] - before[name]) / operations
  return {
    cpuUs: each('cpuUs'),
    mainThreadUs: each('mainThreadUs'),
    clientCpuUs: each('clientCpuUs'),
    frames: each('frames'),
    syncs: each('syncs'),
    opsPerSecond: workload.operations * sum(results.map(result => result.opsPerSecond)),
    errors: sum(results.flatMap(result => Object.values(result.errors))),
    ...(codes.size === 0 ? {} : { errorCodes: [...codes].join(' ') })
  }
}

const medianOf = ({ windows }: Trial): Window => medianRows(windows.map(window => [window]))[0]!

/** The median of the ratios between two trials in the same round. */
const pairedRatio = (trial: Trial, other: Trial, name: keyof Usage): number | undefined =>
  ratio(median(trial.windows.map((window, round) => window[name] / other.windows[round]![name])), 1)

/**
 * @param trials those of one workload at one size, with the cluster first
 * @param smallest the cluster's trial at the smallest size
 */
function rowsOf(nodes: number, trials: readonly Trial[], smallest: Trial): Row[] {
  const cluster = trials[0]!
  const control = trials.find(({ table }) => table === 'control') ?? cluster
  return trials.map(trial => {
    const { table, workload, windows } = trial
    const figures = medianOf(trial)
    const ratioOf = (name: keyof Usage): number | undefined =>
      table === 'variants' ? pairedRatio(trial, cluster, name) : ratio(figures[name], medianOf(smallest)[name])
    return {
      table,
      workload: workload.name,
      nodes,
      ...figures,
      cpuRatio: ratioOf('cpuUs'),
      mainThreadRatio: ratioOf('mainThreadUs'),
      framesRatio: ratioOf('frames'),
      ...(trial === cluster ? { cpuRatioToControl: pairedRatio(trial, control, 'cpuUs') } : {}),
      cpuUsByRound: windows.map(({ cpuUs }) => Math.round(cpuUs)).join(' ')
    }
  })
}

/** @throws {UsageError} outside Linux, and for a size that is not a multiple of three */
export async function scaleOutBench(options: ScaleOutOptions = {}): Promise<Row[]> {
  const { parts = SCALE_OUT_PARTS, variantNodes = 12, rounds = 3, windowMs = 1500, partitions = PARTITIONS } = options
  const sizes = [...new Set(options.sizes ?? [3, 6, 12, 24])].sort((a, b) => a - b)
  if (process.platform !== 'linux') throw new UsageError('scale-out needs Linux: it reads CPU times from /proc')
  if (sizes.some(nodes => nodes % CONTROL_NODES !== 0))
    throw new UsageError('--n must list multiples of 3, because the control consists of clusters of three')
  const startedMs = performance.now()
  const progress = (text: string): void =>
    options.progress?.(`${Math.round((performance.now() - startedMs) / 1000)} s: ${text}`)
  const rows: Row[] = []
  const smallest = new Map<string, Trial>()
  /** The clusters of three. Each size adds to those of the previous size, which saves their start and warm-up. */
  const controls: Site[] = []

  async function measureSize(site: Site): Promise<void> {
    const nodes = site.cluster.size
    for (const part of parts) {
      const [workload, ...variants] = WORKLOADS[part]
      const trials: Trial[] = [{ table: 'cluster', sites: [site], workload, windows: [] }]
      if (nodes > CONTROL_NODES) trials.push({ table: 'control', sites: [...controls], workload, windows: [] })
      for (const variant of nodes === variantNodes ? variants : [])
        trials.push({ table: 'variants', sites: [site], workload: variant, windows: [] })
      progress(`${part} on ${nodes} nodes: warming up`)
      for (const trial of trials) {
        const errors = (
          await Promise.all(trial.sites.map(one => warmUp(one, trial.workload, options.warmUp ?? 4000)))
        ).flat()
        if (errors.length > 0) progress(`errors in the warm-up: ${errors.length}. The first: ${String(errors[0])}`)
      }
      for (const round of range(rounds)) {
        progress(`${part} on ${nodes} nodes: round ${round + 1} of ${rounds}`)
        for (const trial of trials)
          trial.windows.push(await measureWindow(trial, windowMs * Math.sqrt(nodes / CONTROL_NODES)))
      }
      if (!smallest.has(part)) smallest.set(part, trials[0]!)
      for (const row of rowsOf(nodes, trials, smallest.get(part)!)) {
        rows.push(row)
        progress(JSON.stringify(row))
      }
    }
  }

  try {
    for (const nodes of sizes) {
      progress(`starting ${nodes} nodes`)
      while (controls.length < nodes / CONTROL_NODES) controls.push(await startSite(CONTROL_NODES, partitions))
      if (nodes === CONTROL_NODES) await measureSize(controls[0]!)
      else {
        const site = await startSite(nodes, partitions)
        await measureSize(site).finally(() => closeSite(site))
      }
    }
  } finally {
    await Promise.all(controls.map(closeSite))
  }
  return rows
}
