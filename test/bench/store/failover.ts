/**
 * Benchmark: how long a key is unavailable to a client while nodes are killed, closed, drained, added or restarted.
 *
 * The affected node leads half of the keys. Each key has its own loop that alternates puts and gets, with a short
 * delay. A gap is the time between two consecutive successes, so even an undisturbed gap is one delay plus one
 * operation. `undisturbedMs` is the longest gap before the event, `gapMs` is the longest gap on any key, and
 * `medianGapMs` is the median of each key's longest gap. With several runs, each figure is the median.
 *
 * All nodes share one machine, so the load is kept light to leave them the CPU. For the same reason this process
 * requests a drain itself, since starting the CLI would cost half a second of CPU.
 */
import { setTimeout as delay } from 'node:timers/promises'
import type { Address } from '../../../membership/environment/environment.ts'
import { partitionOf } from '../../../ring/index.ts'
import { decodeAgreedState } from '../../../store/protocol/agreed-state.ts'
import { requireStatuses } from '../../../store/cli/connection.ts'
import type { ClusterView } from '../../../store/protocol/client-messages.ts'
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/index.ts'
import { eventually } from '../../../store/testing/verify/eventually.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { median, rounded } from '../samples.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface FailoverRow {
  readonly scenario: 'kill' | 'close' | 'drain' | 'join' | 'join20' | 'restart'
  readonly nodes: number
  readonly runs: number
  readonly gapMs: number
  readonly medianGapMs: number
  readonly undisturbedMs: number
  /** Failed operations in all runs. Each failure lengthens a gap. */
  readonly failed: number
}

const NODES = 5
/** The node that is killed, closed or drained. It leads half of the keys. */
const VICTIM = 1
const KEYS = 8
const PAUSE_MS = 20
const UNDISTURBED_MS = 2000
/** The poll interval while a node drains. */
const POLL_INTERVAL_MS = 200
const SETTLE_TIMEOUT_MS = 60_000
const OPERATION_DEADLINE_MS = 30_000

/** Measures the gaps on a set of keys until it is stopped. */
class GapMeter {
  readonly #client: Client
  readonly #keys: readonly string[]
  readonly #longest = new Array<number>(KEYS).fill(0)
  readonly #successes = new Array<number>(KEYS).fill(0)
  readonly #loops: Promise<void>[]
  #stopped = false
  failed = 0

  constructor(client: Client, keys: readonly string[]) {
    this.#client = client
    this.#keys = keys
    this.#loops = this.#longest.map((_, index) => this.#watch(index))
  }

  async #watch(index: number): Promise<void> {
    const key = this.#keys[index]!
    let succeededMs = performance.now()
    for (let turn = 0; !this.#stopped; turn++) {
      try {
        if (turn % 2 === 0) await this.#client.put(key, `value ${turn}`)
        else if ((await this.#client.get(key)) !== `value ${turn - 1}`)
          throw new Error(`${key} does not have the value that was written`)
        const now = performance.now()
        this.#longest[index] = Math.max(this.#longest[index]!, now - succeededMs)
        succeededMs = now
        this.#successes[index]!++
      } catch (error) {
        if (!('code' in (error as object))) throw error
        this.failed++
      }
      await delay(PAUSE_MS)
    }
  }

  /**
   * Resolves when every key has had a success that started after this call. A gap is only known once it ends, which for
   * some keys may be much later than for others.
   */
  async waitForAllKeys(): Promise<void> {
    // Wait for two, since the first may already be in flight.
    const wanted = this.#successes.map(count => count + 2)
    await eventually(SETTLE_TIMEOUT_MS, () => {
      const waiting = this.#keys.filter((_, index) => this.#successes[index]! < wanted[index]!)
      return Promise.resolve(waiting.length === 0 ? undefined : `no operation succeeds for ${waiting.join(', ')}`)
    })
  }

  /** Returns each key's longest gap since the previous call. */
  take(): number[] {
    return this.#longest.splice(0, KEYS, ...new Array<number>(KEYS).fill(0))
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#loops)
  }
}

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

const SCENARIOS: readonly {
  readonly scenario: FailoverRow['scenario']
  readonly run: (cluster: ProcessCluster, client: Client) => Promise<void>
}[] = [
  {
    scenario: 'kill',
    run: async (cluster, client) => {
      await cluster.node(VICTIM).kill()
      await cluster.settled(client, [0, 2, 3, 4], SETTLE_TIMEOUT_MS)
    }
  },
  {
    scenario: 'close',
    run: async (cluster, client) => {
      cluster.node(VICTIM).signal('SIGTERM')
      await cluster.node(VICTIM).exit()
      await cluster.settled(client, [0, 2, 3, 4], SETTLE_TIMEOUT_MS)
    }
  },
  {
    scenario: 'drain',
    run: async (cluster, client) => {
      await drain(cluster.address(VICTIM))
      const node = cluster.node(VICTIM)
      node.signal('SIGTERM')
      await node.exit()
      await cluster.settled(client, [0, 2, 3, 4], SETTLE_TIMEOUT_MS)
    }
  },
  {
    scenario: 'join',
    run: async (cluster, client) => {
      await cluster.grow(1)
      await cluster.settled(client, undefined, SETTLE_TIMEOUT_MS)
    }
  },
  {
    scenario: 'join20',
    run: async (cluster, client) => {
      await cluster.grow(20)
      await cluster.settled(client, undefined, SETTLE_TIMEOUT_MS)
    }
  },
  {
    scenario: 'restart',
    run: async (cluster, client) => {
      const all = Array.from({ length: NODES }, (_, index) => index)
      await Promise.all(all.map(index => cluster.node(index).kill()))
      const nodes = all.map(index => cluster.restart(index))
      await Promise.all(nodes.map(node => node.event('ready')))
      await cluster.settled(client, undefined, SETTLE_TIMEOUT_MS)
    }
  }
]

type FailoverRun = Pick<FailoverRow, 'gapMs' | 'medianGapMs' | 'undisturbedMs' | 'failed'>

/** Runs a scenario once, on a new cluster. */
async function measure({ run }: (typeof SCENARIOS)[number]): Promise<FailoverRun> {
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS })
  const client = await connect(cluster.addresses, { deadlineMs: OPERATION_DEADLINE_MS })
  try {
    await cluster.settled(client)
    const keys = keysToWatch(client.view!, cluster.address(VICTIM))
    const meter = new GapMeter(client, keys)
    try {
      await delay(UNDISTURBED_MS)
      // Discard the warm-up.
      meter.take()
      await delay(UNDISTURBED_MS)
      const undisturbedMs = Math.max(...meter.take())
      await run(cluster, client)
      await meter.waitForAllKeys()
      const longest = meter.take()
      return { gapMs: Math.max(...longest), medianGapMs: median(longest), undisturbedMs, failed: meter.failed }
    } finally {
      await meter.stop()
    }
  } finally {
    await client.close()
    await cluster.close()
  }
}

export interface FailoverBenchOptions {
  /** The scenario to run. By default all run. */
  readonly only?: string | undefined
  /**
   * Runs per scenario. One run of all scenarios takes about a minute.
   * @default 1
   */
  readonly runs?: number | undefined
}

export async function failoverBench({ only, runs = 1 }: FailoverBenchOptions = {}): Promise<FailoverRow[]> {
  const chosen = SCENARIOS.filter(({ scenario }) => only === undefined || scenario === only)
  if (chosen.length === 0)
    throw new UsageError(`--only must be one of ${SCENARIOS.map(({ scenario }) => scenario).join(', ')}, not ${only}`)
  const rows: FailoverRow[] = []
  for (const scenario of chosen) {
    const results: FailoverRun[] = []
    for (let run = 0; run < runs; run++) results.push(await measure(scenario))
    const of = (name: keyof FailoverRun): number => rounded(median(results.map(result => result[name])))
    rows.push({
      scenario: scenario.scenario,
      nodes: NODES,
      runs,
      gapMs: of('gapMs'),
      medianGapMs: of('medianGapMs'),
      undisturbedMs: of('undisturbedMs'),
      failed: results.reduce((sum, { failed }) => sum + failed, 0)
    })
  }
  return rows
}
