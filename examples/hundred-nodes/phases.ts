/**
 * The phases of the demo: form a cluster, load data, add nodes, and crash a rack. The last two run under client
 * traffic. Each phase is timed and checked.
 *
 * After a change, the cluster has *converged* when all live nodes have the same member list. It is *balanced* when
 * every replica is complete and on its assigned node, and no old replica is left. Both are timed from just before the
 * first node starts or crashes.
 */
import { type Client, connect, decodeAgreedState, Importer, type NodeStatus } from 'coterie'
import { partitionOf, type Placement } from 'coterie/ring'
import { setTimeout as delay } from 'node:timers/promises'
import type { Cluster } from './cluster.ts'
import type { Dataset } from './dataset.ts'
import type { Journal } from './journal.ts'
import { BATCH_DEADLINE_MS, type Verification, verifyAll, writeAll } from './load.ts'
import type { NodeHandle } from './node-handle.ts'
import type { Options } from './options.ts'
import { type PlanTotals, planTotals } from './plan-totals.ts'
import type { Progress } from './progress.ts'
import { Traffic, type TrafficReport } from './traffic.ts'

/** Generous enough that even a slow machine should never reach it. */
const CONVERGE_DEADLINE_MS = 120_000
const BALANCE_DEADLINE_MS = 120_000
/** The deadline for balancing grows by a second for each megabyte of `--input`. */
const BALANCE_BYTES_PER_MS = 1000
/** Longer than the default, because a machine that runs a hundred nodes can be slow at times. */
const OPERATION_DEADLINE_MS = 30_000
/** Longer than the default, to avoid retries to nodes that are merely slow. Crashes are detected immediately anyway. */
const ATTEMPT_TIMEOUT_MS = 5000
/** About ten times the CPU time of a status, so that polling does not slow the rebalance down. */
const POLL_PAUSE_MS = Object.freeze({ perNode: 10, perReplica: 0.15 })
/** How long traffic runs before each change. */
const WARM_MS = 500

export interface DemoContext {
  readonly options: Options
  readonly cluster: Cluster
  readonly journal: Journal
  /** The `--input` records, which are never modified. The journal tracks the keys that the traffic writes. */
  readonly dataset?: Dataset | undefined
  readonly progress: Progress
  readonly signal: AbortSignal
}

export interface Formation {
  readonly ms: number
  /** Number of view changes after the first node bootstrapped the cluster. */
  readonly configurations: number
  readonly distinctSizes: number[]
}

export interface Loaded {
  readonly keys: number
  readonly verified: number
  readonly failed: number
  readonly writeMs: number
  readonly readMs: number
  /** With `--input`: the number of records, the number of duplicate keys, and the bytes stored. */
  readonly input?: { readonly records: number; readonly duplicates: number; readonly bytes: number }
}

export interface Change extends Omit<TrafficReport, 'gapsMs'> {
  /** Number of nodes that joined or crashed. */
  readonly nodes: number
  /** Number of waves in which the nodes joined or crashed. On a busy machine some nodes start later than others. */
  readonly groups: number
  readonly viewChanges: number
  readonly distinctSizes: number[]
  readonly convergedMs: number
  readonly balancedMs: number
  /** The CPU time of all nodes and the client until the cluster was balanced. */
  readonly changeCpuSeconds: number
  /** The time and the CPU time of reading all keys back afterwards. */
  readonly checkMs: number
  readonly checkCpuSeconds: number
  readonly plan: PlanTotals
  /** Number of keys with the correct value at the end. */
  readonly verified: number
  /** Number of keys with a wrong value at the end. */
  readonly lost: number
  /** Number of keys that could not be read at the end. */
  readonly unreadable: number
  /** The peak number of partitions without quorum. */
  readonly unavailablePartitions: number
  /** The longest write gap (see traffic.ts) among keys whose partition changed its replicas or their order. */
  readonly longestGapMs: number
  /** The longest write gap among all other keys. */
  readonly longestGapElsewhereMs: number
}

/** Join requests this close together count as one wave, because the cluster batches joins for this long. */
const AT_ONCE_MS = 100

/** Counts the waves in which nodes joined. */
function groupsOf(joined: readonly NodeHandle[]): number {
  const times = joined.map(({ history }) => history.openedAtMs!).sort((a, b) => a - b)
  return times.filter((atMs, index) => index === 0 || atMs - times[index - 1]! > AT_ONCE_MS).length
}

export const inSeconds = (ms: number): number => Math.round(ms / 10) / 100
const seconds = (ms: number): string => `${(ms / 1000).toFixed(2)} s`

/** Counts the view changes after `epoch`, and lists the cluster sizes in order. */
function seenAfter(cluster: Cluster, epoch: number): { viewChanges: number; distinctSizes: number[] } {
  const sizes = new Map(
    cluster.nodes.flatMap(node => node.history.configurations.map(seen => [seen.epoch, seen.size] as const))
  )
  const later = [...sizes].filter(([seen]) => seen > epoch).sort((a, b) => a[0] - b[0])
  return { viewChanges: later.length, distinctSizes: [...new Set(later.map(([, size]) => size))] }
}

export async function form({ options, cluster, progress }: DemoContext): Promise<Formation> {
  const { nodes, zones, processes } = options
  const members = (): number => cluster.nodes.filter(node => node.history.last?.size === nodes).length
  progress.step(
    () =>
      `starting ${nodes} nodes in ${zones} racks, each with its own ${processes ? 'process' : 'port and directory'}: ${members()} joined`
  )
  const start = await cluster.prepareToGrow(nodes)
  const startMs = performance.now()
  await start()
  const atMs = await cluster.until(
    () => cluster.configurations,
    CONVERGE_DEADLINE_MS,
    () => Promise.resolve(cluster.agreedAtMs(nodes))
  )
  const { viewChanges, distinctSizes } = seenAfter(cluster, 1)
  const ms = Math.round(atMs - startMs)
  progress.done(
    `${nodes} nodes formed a cluster in ${seconds(ms)}, with ${viewChanges === 1 ? '1 view change' : `${viewChanges} view changes (sizes ${distinctSizes.join(', ')})`}`
  )
  return { ms, configurations: viewChanges, distinctSizes }
}

/** Writes every key, and reads every key back. */
export async function load(context: DemoContext, client: Client): Promise<Loaded> {
  const { options, dataset, progress } = context
  if (dataset !== undefined) return await loadDataset(context, client, dataset)
  const keys = Array.from({ length: options.keys }, (_, index) => `key:${index}`)
  let count = 0
  const components = { ...context, client }
  progress.step(() => `writing ${keys.length} keys: ${count}`)
  const startMs = performance.now()
  const failed = await writeAll(components, keys, written => {
    count = written
  })
  const writeMs = Math.round(performance.now() - startMs)
  progress.done(
    `wrote ${count} keys in ${seconds(writeMs)}, each synced to a majority of its ${options.replicas} replicas${failed === 0 ? '' : `; ${failed} FAILED`}`
  )
  const { verified, readMs } = await verify(context, client)
  return { keys: keys.length, verified, failed, writeMs, readMs }
}

async function loadDataset(context: DemoContext, client: Client, dataset: Dataset): Promise<Loaded> {
  const { options, progress, signal } = context
  const { records, keys, bytes } = dataset
  const importer = new Importer(client, { deadlineMs: BATCH_DEADLINE_MS, keepLast: true })
  progress.step(() => `writing ${records} records from ${options.input!.path}: ${importer.progress.records}`)
  const startMs = performance.now()
  await dataset.write(importer, signal)
  const writeMs = Math.round(performance.now() - startMs)
  const duplicates = records - keys
  const repeated = duplicates === 0 ? '' : `; ${duplicates} duplicate keys (the last record wins)`
  progress.done(
    `wrote ${records} records (${(bytes / 1e6).toFixed(1)} MB) in ${seconds(writeMs)}, each synced to a majority of its ${options.replicas} replicas${repeated}`
  )
  const { verified, readMs } = await verify(context, client)
  return { keys, verified, failed: 0, writeMs, readMs, input: { records, duplicates, bytes } }
}

async function verify(context: DemoContext, client: Client): Promise<Verification & { readMs: number }> {
  const { journal, dataset, progress, signal } = context
  const total = journal.keys.length + (dataset?.keys ?? 0)
  let count = 0
  progress.step(() => `verifying ${total} keys: ${count}`)
  const startMs = performance.now()
  const verification = await verifyAll({ ...context, client }, read => {
    count = read
  })
  if (dataset !== undefined) {
    const records = await dataset.verify(client, signal, read => {
      count = verification.verified + read
    })
    for (const field of ['verified', 'lost', 'failed'] as const) verification[field] += records[field]
  }
  const readMs = Math.round(performance.now() - startMs)
  const { verified, lost, failed } = verification
  progress.done(
    `verified ${verified} of ${total} keys in ${seconds(readMs)}${lost + failed === 0 ? '' : `; ${lost} LOST, ${failed} UNREADABLE`}`
  )
  return { ...verification, readMs }
}

export function openClient({ cluster }: DemoContext): Promise<Client> {
  return connect(() => cluster.liveSeeds(), { deadlineMs: OPERATION_DEADLINE_MS, attemptTimeoutMs: ATTEMPT_TIMEOUT_MS })
}

async function placementOf(client: Client): Promise<Placement> {
  const { placement } = decodeAgreedState((await client.refresh()).state)
  if (placement === undefined) throw new Error('the cluster has no placement yet')
  return placement
}

/** Adds or crashes nodes under client traffic, and checks the result. */
export async function change(
  context: DemoContext,
  client: Client,
  name: 'join' | 'crash',
  count: number
): Promise<Change> {
  const { cluster, options, progress, signal } = context
  const before = await placementOf(client)
  const size = cluster.live.length + (name === 'join' ? count : -count)
  const timing = name === 'join' && options.staggerMs > 0 ? `${options.staggerMs} ms apart` : 'at once'
  const traffic = new Traffic({ ...context, client }, name)
  progress.step(
    () =>
      `${name === 'join' ? `adding ${count} nodes` : `crashing ${count} nodes in one rack`} ${timing}, under traffic (${traffic.operations} operations so far)`
  )
  const act = name === 'join' ? await cluster.prepareToGrow(count, options.staggerMs) : () => cluster.crash(count)
  await traffic.start()
  await delay(WARM_MS, undefined, { signal })

  const startCpuMs = await cluster.cpuMs()
  const startMs = performance.now()
  await act()
  const agreedMs = await cluster.until(
    () => cluster.configurations,
    CONVERGE_DEADLINE_MS,
    () => Promise.resolve(cluster.agreedAtMs(size))
  )
  const convergedMs = count === 0 ? 0 : Math.round(agreedMs - startMs)
  const { viewChanges } = seenAfter(cluster, before.epoch)
  progress.log(
    `all ${size} live nodes agree after ${seconds(convergedMs)}, with ${viewChanges} view change${viewChanges === 1 ? '' : 's'}`
  )
  const balance = await balanced(context).catch((error: unknown) => {
    explain(context, before.epoch)
    throw error
  })
  const balancedMs = Math.round(performance.now() - startMs)
  const [{ gapsMs, ...report }, balancedCpuMs] = await Promise.all([traffic.stop(), cluster.cpuMs()])

  // Count again, because another view change may have happened during the rebalance.
  const seen = seenAfter(cluster, before.epoch)
  if (options.verbose || (seen.viewChanges > 1 && timing === 'at once')) explain(context, before.epoch)
  const after = await placementOf(client)
  const plan = await planTotals(cluster, before, after)
  progress.done(
    `balanced after ${seconds(balancedMs)}: ${plan.moves} moves planned, ${plan.done} done, ${plan.superseded} superseded, ${plan.duplicates} duplicated; ${plan.copies} replicas copied where ${plan.minimum} suffice`
  )
  const affected = affectedPartitions(before, after)
  const longest = (isAffected: boolean): number =>
    Math.round(
      Math.max(
        0,
        ...[...gapsMs]
          .filter(([key]) => affected.has(partitionOf(key, before.partitions)) === isAffected)
          .map(([, gapMs]) => gapMs)
      )
    )
  const checkCpuMs = await cluster.cpuMs()
  const { verified, lost, failed, readMs } = await verify(context, client)
  const groups = name === 'join' ? groupsOf(cluster.nodes.slice(cluster.nodes.length - count)) : Math.min(count, 1)
  return {
    nodes: count,
    groups,
    ...seen,
    convergedMs,
    balancedMs,
    changeCpuSeconds: inSeconds(balancedCpuMs - startCpuMs),
    checkMs: readMs,
    checkCpuSeconds: inSeconds((await cluster.cpuMs()) - checkCpuMs),
    plan,
    verified,
    lost,
    unreadable: failed,
    ...balance,
    ...report,
    longestGapMs: longest(true),
    longestGapElsewhereMs: longest(false)
  }
}

/** Prints a live node's explanation of each view change after `epoch`. */
function explain({ cluster, progress }: DemoContext, epoch: number): void {
  const witness =
    cluster.live.find(node => (node.history.configurations[0]?.epoch ?? Infinity) <= epoch) ?? cluster.live[0]
  for (const seen of witness?.history.configurations ?? []) {
    if (seen.epoch > epoch) progress.log(`${seen.size} members: ${seen.reason}`)
  }
}

const isRebalancing = ({
  partitions: { leading, settled, leftovers, unavailable, replicas, seats }
}: NodeStatus): boolean => settled < leading || leftovers + unavailable > 0 || replicas !== seats

/** Waits until the rebalance is complete. */
async function balanced({
  cluster,
  options,
  dataset,
  progress
}: DemoContext): Promise<{ unavailablePartitions: number }> {
  let unavailablePartitions = 0
  const latest = new Map<NodeHandle, NodeStatus>()
  /** Asks these nodes again, and returns true if the latest statuses show a balanced cluster. */
  const poll = async (nodes: readonly NodeHandle[]): Promise<boolean> => {
    await Promise.all(nodes.map(async node => latest.set(node, await node.status())))
    const statuses = [...latest.values()]
    for (const field of ['settled', 'leftovers', 'unavailable'] as const) {
      now[field] = statuses.reduce((total, { partitions }) => total + partitions[field], 0)
    }
    unavailablePartitions = Math.max(unavailablePartitions, now.unavailable)
    const sameEpoch = statuses.every(({ epoch }) => epoch === statuses[0]!.epoch)
    return sameEpoch && now.settled === options.partitions && now.leftovers === 0
  }
  const { perNode, perReplica } = POLL_PAUSE_MS
  const busy = (): NodeHandle[] => cluster.live.filter(node => !latest.has(node) || isRebalancing(latest.get(node)!))
  const now = { settled: 0, leftovers: 0, unavailable: 0 }
  const state = (): string =>
    `rebalancing: ${now.settled} of ${options.partitions} partitions settled, ${now.leftovers} old replicas to delete`
  progress.step(state)
  const deadlineMs = BALANCE_DEADLINE_MS + Math.round((dataset?.bytes ?? 0) / BALANCE_BYTES_PER_MS)
  await cluster.until(
    () => `${state()}, ${now.unavailable} partitions without quorum; ${cluster.configurations}`,
    deadlineMs,
    // Only a poll of all nodes decides, because the other statuses may be out of date.
    async () => {
      await poll(busy())
      return busy().length === 0 && (await poll(cluster.live)) ? true : undefined
    },
    () => busy().reduce((ms, node) => ms + perNode + perReplica * (latest.get(node)?.partitions.seats ?? 0), 0)
  )
  return { unavailablePartitions }
}

/** The partitions whose replicas, or their order, have changed. */
function affectedPartitions(before: Placement, after: Placement): Set<number> {
  const affected = new Set<number>()
  for (let index = 0; index < before.partitions; index++) {
    const partition = index as Parameters<Placement['seats']>[0]
    if (before.seats(partition).join() !== after.seats(partition).join()) affected.add(index)
  }
  return affected
}
