/**
 * Benchmark: how long a key is unavailable to a client while nodes fail, stop, drain, join or restart.
 *
 * The affected node leads half of the keys. `undisturbedMs` is the longest gap (gap-meter.ts) before the event, `gapMs`
 * is the longest gap on any key, and `medianGapMs` is the median of each key's longest gap. With several runs, each
 * figure is the median.
 *
 * All nodes share one machine, so the load is kept light to leave them the CPU. For the same reason this process
 * requests a drain itself, since starting the CLI would cost half a second of CPU.
 */
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Address } from '../../../membership/environment/environment.ts'
import { partitionOf } from '../../../ring/index.ts'
import { decodeAgreedState } from '../../../store/protocol/agreed-state.ts'
import { requireStatuses } from '../../../store/cli/cluster/connection.ts'
import type { ClusterView } from '../../../store/protocol/client-messages.ts'
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/index.ts'
import { type ClusterOptions, ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { median, rounded } from '../samples.ts'
import { PARTITIONS } from '../partition-count.ts'
import { GapMeter } from './gap-meter.ts'
import { HangingVolume } from './hanging-volume.ts'

export interface FailoverRow {
  readonly scenario: 'kill' | 'vanish' | 'hang' | 'close' | 'drain' | 'join' | 'join20' | 'zone' | 'restart'
  readonly nodes: number
  readonly runs: number
  readonly gapMs: number
  readonly medianGapMs: number
  readonly undisturbedMs: number
  /** The replicas that were copied in full. */
  readonly copied: number
  /** Failed operations in all runs. Each failure lengthens a gap. */
  readonly failed: number
}

const NODES = 5
/** The node that fails, stops or drains. It leads half of the keys. */
const VICTIM = 1
const SURVIVORS = [0, 2, 3, 4]
const ZONES = ['a', 'b', 'c']
const KEYS = 8
const HANG_MS = 30_000
/** Long enough for the cluster to remove the zone's nodes, and within the grace period. */
const ZONE_DOWN_MS = 10_000
const UNDISTURBED_MS = 2000
/** The poll interval while a node drains. */
const POLL_INTERVAL_MS = 200
const SETTLE_TIMEOUT_MS = 60_000
const OPERATION_DEADLINE_MS = 30_000

/** Picks keys so that the node at `led` leads half of them. */
function keysToWatch({ addresses, state }: ClusterView, led: Address): string[] {
  const { placement, partitions } = decodeAgreedState(state)
  const leader = Object.keys(addresses).find(store => addresses[store] === led)
  const isLed = (key: string): boolean => placement!.seats(partitionOf(Buffer.from(key), partitions))[0] === leader
  const candidates = Array.from({ length: 100 * KEYS }, (_, index) => `watched-${index}`)
  return [candidates.filter(isLed), candidates.filter(key => !isLed(key))].flatMap(keys => keys.slice(0, KEYS / 2))
}

/** Drains a node and waits until it holds no replicas. */
async function drain(address: string): Promise<void> {
  const target = { nodes: [address], deadlineMs: OPERATION_DEADLINE_MS }
  let [status] = await requireStatuses(target, { kind: 'drain', drain: true })
  while (status!.drain!.state !== 'drained') {
    await delay(POLL_INTERVAL_MS)
    ;[status] = await requireStatuses(target)
  }
}

/** Kills nodes, and starts them again after a while. */
async function restart(cluster: ProcessCluster, nodes: readonly number[], downMs: number): Promise<void> {
  await Promise.all(nodes.map(index => cluster.node(index).kill()))
  await delay(downMs)
  await Promise.all(nodes.map(index => cluster.restart(index).event('ready')))
}

interface Scene {
  readonly cluster: ProcessCluster
  readonly client: Client
  /** The victim's disk, if the scenario can make it hang. */
  readonly volume: HangingVolume | undefined
}

interface Scenario {
  readonly scenario: FailoverRow['scenario']
  /** What differs from five nodes without zones, which rebuild a missing node's replicas at once. */
  readonly cluster?: Partial<ClusterOptions>
  /** Causes the event, and returns the nodes that remain. By default all do. */
  readonly run: (scene: Scene) => Promise<readonly number[] | void>
}

const SCENARIOS: readonly Scenario[] = [
  {
    scenario: 'kill',
    run: async ({ cluster }) => {
      await cluster.node(VICTIM).kill()
      return SURVIVORS
    }
  },
  {
    // A paused process neither responds nor closes its connections, like a machine without power.
    scenario: 'vanish',
    run: async ({ cluster }) => {
      await cluster.node(VICTIM).pause(SETTLE_TIMEOUT_MS)
      return SURVIVORS
    }
  },
  {
    scenario: 'hang',
    cluster: { waitsForMissingNodes: true },
    run: async ({ cluster, client, volume }) => {
      volume!.hang()
      try {
        await delay(HANG_MS)
        const [status] = await cluster.statuses(client, [VICTIM])
        if (status!.partitions.leading > 0)
          throw new Error(`the node still leads after its disk hung for ${HANG_MS} ms`)
      } finally {
        volume!.resume()
      }
    }
  },
  {
    scenario: 'close',
    run: async ({ cluster }) => {
      cluster.node(VICTIM).signal('SIGTERM')
      await cluster.node(VICTIM).exit()
      return SURVIVORS
    }
  },
  {
    scenario: 'drain',
    run: async ({ cluster }) => {
      await drain(cluster.address(VICTIM))
      cluster.node(VICTIM).signal('SIGTERM')
      await cluster.node(VICTIM).exit()
      return SURVIVORS
    }
  },
  { scenario: 'join', run: ({ cluster }) => cluster.grow(1) },
  { scenario: 'join20', run: ({ cluster }) => cluster.grow(20) },
  {
    scenario: 'zone',
    cluster: { nodes: 2 * ZONES.length, zones: ZONES, waitsForMissingNodes: true },
    run: ({ cluster }) => restart(cluster, [VICTIM, VICTIM + ZONES.length], ZONE_DOWN_MS)
  },
  { scenario: 'restart', run: ({ cluster }) => restart(cluster, [VICTIM, ...SURVIVORS], 0) }
]

type FailoverRun = Omit<FailoverRow, 'scenario' | 'runs'>

/** Runs a scenario once, on a new cluster. */
async function measure(scenario: Scenario): Promise<FailoverRun> {
  const volume = scenario.scenario === 'hang' ? new HangingVolume() : undefined
  try {
    volume?.mount()
    const directories = new Map(volume === undefined ? [] : [[VICTIM, join(volume.path, 'node')]])
    const options = { nodes: NODES, partitions: PARTITIONS, directories, ...scenario.cluster }
    const cluster = await ProcessCluster.form(options)
    const client = await connect(cluster.addresses, { deadlineMs: OPERATION_DEADLINE_MS })
    try {
      return { nodes: options.nodes, ...(await observe(scenario, { cluster, client, volume })) }
    } finally {
      await client.close()
      await cluster.close()
    }
  } finally {
    volume?.close()
  }
}

async function observe({ run }: Scenario, scene: Scene): Promise<Omit<FailoverRun, 'nodes'>> {
  const { cluster, client } = scene
  const [before] = await cluster.settled(client)
  const meter = new GapMeter(client, keysToWatch(client.view!, cluster.address(VICTIM)))
  try {
    await delay(UNDISTURBED_MS)
    // Discard the warm-up.
    meter.take()
    await delay(UNDISTURBED_MS)
    const undisturbedMs = Math.max(...meter.take())
    const statuses = await cluster.settled(client, (await run(scene)) ?? undefined, SETTLE_TIMEOUT_MS)
    await meter.waitForAllKeys(SETTLE_TIMEOUT_MS)
    const longest = meter.take()
    const copied = statuses
      .flatMap(({ rebalances }) => rebalances.filter(({ epoch }) => epoch > before!.epoch))
      .reduce((sum, { snapshots }) => sum + snapshots, 0)
    return { gapMs: Math.max(...longest), medianGapMs: median(longest), undisturbedMs, copied, failed: meter.failed }
  } finally {
    await meter.stop()
  }
}

export interface FailoverBenchOptions {
  /** The scenario to run. By default all run, except for `hang` if this process may not mount file systems. */
  readonly only?: string | undefined
  /**
   * Runs per scenario. One run of all scenarios takes about three minutes.
   * @default 1
   */
  readonly runs?: number | undefined
}

export async function failoverBench({ only, runs = 1 }: FailoverBenchOptions = {}): Promise<FailoverRow[]> {
  const canRun = ({ scenario }: Scenario): boolean => scenario !== 'hang' || HangingVolume.isAvailable
  const chosen = SCENARIOS.filter(only === undefined ? canRun : ({ scenario }) => scenario === only)
  if (chosen.length === 0)
    throw new UsageError(`--only must be one of ${SCENARIOS.map(({ scenario }) => scenario).join(', ')}, not ${only}`)
  if (!chosen.every(canRun)) throw new UsageError('--only hang needs root on Linux, mkfs.ext4 and fsfreeze')
  const rows: FailoverRow[] = []
  for (const scenario of chosen) {
    const results: FailoverRun[] = []
    for (let run = 0; run < runs; run++) results.push(await measure(scenario))
    const of = (name: keyof FailoverRun): number => rounded(median(results.map(result => result[name])))
    rows.push({
      scenario: scenario.scenario,
      nodes: of('nodes'),
      runs,
      gapMs: of('gapMs'),
      medianGapMs: of('medianGapMs'),
      undisturbedMs: of('undisturbedMs'),
      copied: of('copied'),
      failed: results.reduce((sum, { failed }) => sum + failed, 0)
    })
  }
  return rows
}
