/**
 * Measures, in virtual time, how long a client waits while a partition changes leader. A handover must not wait for a
 * timer, a live store's lease, or a client's backoff, and it must not interrupt partitions whose leader stays.
 *
 * A message and a synced write each take about a millisecond here, so an undisturbed write takes up to 8 ms. A handover
 * adds no visible latency, because the next leader starts immediately.
 *
 * Mutations caught: the first leader of a generation requests promises; wake effects are ignored; the client does not
 * request the next view; leadership returns to a store that has just started.
 */
import { expect, test } from 'vitest'
import type { Ballot } from '../../../../store/protocol/records/log-position.ts'
import { compareBallots, NO_BALLOT } from '../../../../store/server/log/entries.ts'
import { readiness } from '../../../../store/http/reports/health.ts'
import { type NodeOptions, REPLICATION_DEFAULTS } from '../../../../store/server/node/setup/options.ts'
import { seedsToRun } from '../../../effort.ts'
import { type Gap, GapMeter } from '../harness/gap-meter.ts'
import { StoreCluster } from '../harness/cluster.ts'

const KEYS = 8
const PARTITIONS = 16
const SEEDS = seedsToRun(1)
/** The node that is drained, or crashes; it leads some of the keys. */
const VICTIM = 1
/** The warm-up time. It exceeds the lease that each new store assumes it has granted, so reads use leases by then. */
const WATCH_MS = 1000
/** The longest undisturbed operation. */
const UNDISTURBED_MS_MAX = 10
/** Limits for the gap during a planned leader change: for each run, and for the mean over runs. */
const YIELD_MS_MAX = 20
const HANDOVER_MEAN_MS_MAX = 9.5
/** The limit for the gap after a leader is killed, on top of the lease. It needs no view change. */
const TAKEOVER_MS_MAX = 40
/** By this time, the cluster has removed a killed node. */
const CRASH_MS_MAX = 1500

/** Each partition's leader and ballot. */
function ballots(cluster: StoreCluster): Ballot[] {
  return Array.from({ length: PARTITIONS }, (_, partition) => {
    const serving = [...cluster.nodes.values()]
      .flatMap(node => node.replicas.get(partition)?.leader ?? [])
      .filter(leader => leader.serving)
    return (
      serving
        .map(({ ballot }) => ballot)
        .sort(compareBallots)
        .at(-1) ?? NO_BALLOT
    )
  })
}

interface Gaps {
  /** The longest gap of each key whose partition's term has changed. */
  readonly affected: readonly Gap[]
  readonly others: readonly Gap[]
}

const longest = (gaps: readonly Gap[]): number => Math.max(...gaps.map(({ ms }) => ms))

interface Watched {
  readonly cluster: StoreCluster
  readonly meter: GapMeter
}

/** A cluster of five in which a client has put and got keys for a while. */
async function watched(seed: number, keys: number, replication: NodeOptions['replication'] = {}): Promise<Watched> {
  const cluster = await StoreCluster.formed({
    seed,
    size: 5,
    partitions: PARTITIONS,
    replication: { rereplicateAfterMs: 60_000, ...replication }
  })
  await cluster.rest()
  const meter = new GapMeter(cluster, keys)
  await cluster.simulation.runFor(WATCH_MS)
  return { cluster, meter }
}

/** Measures the gaps that an event causes in such a cluster. */
async function gapsOf({ cluster, meter }: Watched, happens: (cluster: StoreCluster) => Promise<void>): Promise<Gaps> {
  meter.reset()
  const before = ballots(cluster)
  await happens(cluster)
  await meter.stop()
  const after = ballots(cluster)
  const changed = (gap: Gap): boolean => {
    const partition = meter.partitionOf(gap)
    return compareBallots(before[partition]!, after[partition]!) !== 0
  }
  const gaps = { affected: meter.gaps.filter(changed), others: meter.gaps.filter(gap => !changed(gap)) }
  expect(gaps.affected, 'something happened to keys that are watched').not.toEqual([])
  return gaps
}

function join(joiners: readonly number[]) {
  return async (cluster: StoreCluster): Promise<void> => {
    for (const index of joiners) cluster.start(index)
    await cluster.simulation.settle(Promise.all(joiners.map(index => cluster.starts.get(index))))
    await cluster.rest()
  }
}

async function drain(cluster: StoreCluster): Promise<void> {
  const node = cluster.nodes.get(VICTIM)!
  await cluster.simulation.settle(node.drain())
  await cluster.simulation.settle(node.leave())
  cluster.nodes.delete(VICTIM)
}

/** Stops a node as SIGTERM does, and restarts it on its directory. */
async function restart(cluster: StoreCluster): Promise<void> {
  const { simulation } = cluster
  await simulation.settle(cluster.nodes.get(VICTIM)!.close())
  // The node has already closed. This only stops its process.
  cluster.crash(VICTIM)
  await simulation.runFor(CRASH_MS_MAX)
  cluster.start(VICTIM)
  await simulation.settle(cluster.starts.get(VICTIM)!)
  await cluster.rest()
}

const CHANGES = [
  ['a store joins', join([5])],
  ['ten stores join at once', join(Array.from({ length: 10 }, (_, index) => 5 + index))],
  ['a store is drained, and leaves', drain],
  ['a store is closed, and starts again', restart]
] as const

test('while stores join and drain, keys that change leader wait no longer than other keys', async () => {
  const handovers: number[] = []
  for (const [name, happens] of CHANGES) {
    for (const seed of SEEDS) {
      const { affected, others } = await gapsOf(await watched(seed, KEYS), happens)
      handovers.push(longest(affected))
      expect(longest(affected), `${name}, seed ${seed}, affected`).toBeLessThan(YIELD_MS_MAX)
      expect(longest(others), `${name}, seed ${seed}, others`).toBeLessThan(UNDISTURBED_MS_MAX)
    }
  }
  expect(
    handovers.reduce((sum, ms) => sum + ms, 0) / handovers.length,
    `handovers of ${handovers.map(Math.round).join()} ms`
  ).toBeLessThan(HANDOVER_MEAN_MS_MAX)
})

test('a rolling restart keeps no key waiting for leases', async () => {
  for (const seed of SEEDS) {
    const cluster = new StoreCluster({
      seed,
      size: 3,
      partitions: PARTITIONS,
      replication: { rereplicateAfterMs: 60_000 }
    })
    const { simulation, nodes, starts } = cluster
    const allReady = (): boolean => [...nodes.values()].every(node => readiness(node.status()).ok)
    await cluster.form()
    const meter = new GapMeter(cluster, 2 * KEYS)
    await simulation.runFor(WATCH_MS)
    meter.reset()
    for (const index of [0, 1, 2, 0]) {
      await simulation.settle(nodes.get(index)!.close())
      cluster.crash(index)
      await simulation.runFor(100)
      cluster.start(index)
      await simulation.settle(starts.get(index)!)
      await simulation.run({ untilMs: simulation.nowMs + CRASH_MS_MAX, until: allReady, everyMs: 5 })
    }
    await simulation.runFor(WATCH_MS)
    await meter.stop()
    expect(longest(meter.gaps), `seed ${seed}`).toBeLessThan(YIELD_MS_MAX)
  }
})

test('a closing node keeps its connections open until its promises to the next leaders are sent', async () => {
  const {
    cluster: { simulation, nodes },
    meter
  } = await watched(1, KEYS)
  await meter.stop()
  const { transport } = simulation.host(nodes.get(VICTIM)!.address).environment
  const [send, close] = [transport.send.bind(transport), transport.close.bind(transport)]
  let [leaving, lost] = [0, -1]
  Object.assign(transport, {
    send: (...message: Parameters<typeof send>) => {
      leaving++
      simulation.schedule(0, undefined, () => {
        leaving--
      })
      send(...message)
    },
    close: () => {
      lost = leaving
      return close()
    }
  })
  await simulation.settle(nodes.get(VICTIM)!.close())
  expect(lost).toBe(0)
})

// With one key, no other request can tell the client about the new leader.
test.each([KEYS, 1])('after a leader crashes, a client of %i keys waits only for the leases to expire', async keys => {
  const { leaseMs, leaseDriftPercent } = REPLICATION_DEFAULTS
  for (const seed of SEEDS) {
    for (const leases of [leaseMs, 0]) {
      const { cluster, meter } = await watched(seed, keys, { leaseMs: leases })
      const { simulation } = cluster
      const partition = meter.partitionOf(meter.gaps[0]!)
      const victim =
        keys > 1
          ? VICTIM
          : [...cluster.nodes].find(([, node]) => node.replicas.get(partition)?.leader?.serving === true)![0]
      const { affected, others } = await gapsOf({ cluster, meter }, async () => {
        cluster.crash(victim)
        await simulation.runFor(2 * CRASH_MS_MAX)
      })
      const name = `seed ${seed}, leases of ${leases} ms`
      expect(longest(affected), name).toBeLessThan(leases * (1 + leaseDriftPercent / 100) + TAKEOVER_MS_MAX)
      if (leases > 0) expect(longest(affected), `${name}: a node held a lease`).toBeGreaterThan(TAKEOVER_MS_MAX)
      if (others.length > 0) expect(longest(others), `${name}, others`).toBeLessThan(UNDISTURBED_MS_MAX)
    }
  }
})
