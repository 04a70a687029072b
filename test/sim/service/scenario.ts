/**
 * A seeded random scenario for a service on nodes. Processes hang, are suspended, are cut off, crash, join and leave.
 *
 * The user code acts continuously. A checker with access to the true time throws as soon as a partition has two owners,
 * or an owner acts after its successor has started. Each partition has a counter that is kept in the store, as in the
 * example `counters`. At the end, the counter must include every acknowledged increment and no increment that was
 * never requested.
 */
import type { Client } from '../../../store/client/client.ts'
import { StoreError } from '../../../store/base/errors.ts'
import { createService } from '../../../store/service/create-service.ts'
import type { Service } from '../../../store/service/service.ts'
import { OwnerWatch } from './owner-checker.ts'
import { keysOf } from './hosts.ts'
import { StoreCluster } from '../store/harness/cluster.ts'

const SERVICE_PARTITIONS = 8
const LEASE_MS = 2000

/** The `held` value of a partition. */
interface Counter {
  count: number
  version: number
  certain: boolean
}

interface Run {
  readonly index: number
  readonly host: string
  readonly clientHost: string
  readonly client: Client
  service: Service<Counter, 'add' | 'read', number> | undefined
}

export interface ServiceResult {
  readonly seed: number
  readonly traceDigest: string
  readonly acts: number
  readonly acknowledged: number
  readonly failedDefinite: number
  readonly failedIndefinite: number
  readonly faults: Readonly<Record<string, number>>
  /** The virtual time that partitions had no owner: the total, and the longest single gap. */
  readonly unownedMs: number
  readonly longestGapMs: number
}

class ServiceCluster {
  readonly cluster: StoreCluster
  readonly runs = new Map<number, Run>()
  readonly watch: OwnerWatch
  #clients = 0

  constructor(seed: number) {
    this.cluster = new StoreCluster({ seed, size: 3 + (seed % 3), partitions: 4, driftPercent: 4 })
    this.watch = new OwnerWatch(this.cluster.simulation, SERVICE_PARTITIONS, () => this.runs.values())
  }

  async form(): Promise<void> {
    await this.cluster.form()
    await this.cluster.simulation.settle(Promise.all([...this.cluster.nodes.keys()].map(index => this.serve(index))))
    await this.#allOwned()
  }

  async #allOwned(): Promise<void> {
    const { simulation } = this.cluster
    const owned = (): number =>
      [...this.runs.values()].reduce((sum, { service }) => sum + (service?.owned.size ?? 0), 0)
    const end = await simulation.run({
      untilMs: simulation.nowMs + 60_000,
      until: () => owned() === SERVICE_PARTITIONS,
      everyMs: 5
    })
    if (end !== 'condition') throw new Error(`only ${owned()} partitions have an owner\n${simulation.failureReport()}`)
    this.watch.resetGaps()
  }

  /** Runs the service on a node. */
  async serve(index: number): Promise<void> {
    const { cluster } = this
    const client = cluster.client(LEASE_MS)
    const run: Run = {
      index,
      host: cluster.addressOf(index),
      clientHost: `client ${++this.#clients}`,
      client,
      service: undefined
    }
    this.runs.set(index, run)
    await client.open()
    await this.serveAgain(run)
  }

  async serveAgain(run: Run): Promise<void> {
    const { cluster } = this
    const node = cluster.nodes.get(run.index)!
    const { clock } = cluster.simulation.host(run.host).environment
    const keyOf = (partition: number): string => `counter ${partition}`
    const load = async (partition: number): Promise<Counter> => {
      for (;;) {
        const entry = await run.client.getEntry(keyOf(partition))
        const count = Number(entry?.value ?? 0)
        try {
          // Rewrite the counter to fence off any write that an earlier owner still has in flight.
          const condition = entry === undefined ? { ifAbsent: true } : { ifVersion: entry.version }
          const version = await run.client.putEntry(keyOf(partition), String(count), condition)
          return { count, version, certain: true }
        } catch (error) {
          if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
        }
      }
    }
    const service: Service<Counter, 'add' | 'read', number> = await createService<Counter, 'add' | 'read', number>(
      node,
      {
        name: 'counters',
        partitions: SERVICE_PARTITIONS,
        leaseMs: LEASE_MS,
        client: run.client,
        serial: true,
        acquire: async (partition, acquisition) => {
          this.watch.actAs(clock, partition, acquisition)
          return (acquisition.state as Counter | undefined) ?? (await load(partition))
        },
        release: (_partition, { held }) => (held.certain ? held : undefined),
        call: async (message, { key, held }) => {
          const partition = service.partitionOf(key)
          if (!held.certain) Object.assign(held, await load(partition))
          if (message === 'read') return held.count
          const count = held.count + 1
          held.certain = false
          const version = await run.client.putEntry(keyOf(partition), String(count), { ifVersion: held.version })
          Object.assign(held, { count, version, certain: true })
          return count
        }
      }
    )
    run.service = service
  }

  crash(index: number, silent = false): void {
    const run = this.runs.get(index)
    this.runs.delete(index)
    if (run !== undefined) this.cluster.simulation.host(run.clientHost).crash({ silent })
    this.cluster.crash(index, silent)
  }

  /** Pauses a process together with its client. */
  pause(index: number, suspended: boolean, ms: number): void {
    const { simulation } = this.cluster
    const run = this.runs.get(index)!
    const hosts = [run.host, run.clientHost].map(name => simulation.host(name))
    for (const host of hosts) {
      if (suspended) host.suspend()
      else host.pause()
    }
    simulation.clock.setTimer(ms, () => {
      for (const host of hosts) host.resume()
    })
  }
}

/**
 * Runs one seed.
 * @throws if an invariant is violated
 */
export async function runServiceScenario(seed: number, durationMs = 20_000): Promise<ServiceResult> {
  const world = new ServiceCluster(seed)
  const { cluster, runs } = world
  const { simulation } = cluster
  const {
    random,
    network: { faults }
  } = simulation
  await world.form()
  const keys = keysOf([...runs.values()][0]!.service!, SERVICE_PARTITIONS)
  const counts: Record<string, number> = {}
  const added = keys.map(() => ({ least: 0, most: 0 }))
  let [acknowledged, failedDefinite, failedIndefinite] = [0, 0, 0]
  let stopped = false
  const work = async (): Promise<void> => {
    while (!stopped) {
      await new Promise<void>(resolve => {
        simulation.clock.setTimer(random.between(20, 200), resolve)
      })
      const present = [...runs.values()].filter(({ service }) => service !== undefined)
      if (present.length === 0) continue
      const partition = random.below(SERVICE_PARTITIONS)
      const total = added[partition]!
      // A call from a process that crashes never settles.
      total.most++
      try {
        await random.pick(present).service!.call(keys[partition]!, 'add', { deadlineMs: 5000 })
        total.least++
        acknowledged++
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        if (error.definite) {
          total.most--
          failedDefinite++
        } else failedIndefinite++
      }
    }
  }
  const workers = Array.from({ length: 4 }, () => work())
  const failed = Promise.all(workers)
  failed.catch((error: unknown) => {
    simulation.trace('test', `a worker failed: ${String(error)}`)
  })
  const note = (what: string): void => {
    counts[what] = (counts[what] ?? 0) + 1
  }
  const end = simulation.nowMs + durationMs
  const withoutService = (error: unknown): void => {
    simulation.trace('test', `no service: ${String(error)}`)
  }
  const serveOnceStarted = (index: number): void => {
    cluster.starts
      .get(index)!
      .then(() => world.serve(index))
      .catch(withoutService)
  }
  let freeAt = 0
  let joined = cluster.options.size
  while (simulation.nowMs < end) {
    await simulation.runFor(random.between(200, 2500))
    const choice = random.below(9)
    const up = [...runs.values()].filter(({ service, host }) => service !== undefined && !simulation.host(host).paused)
    if (up.length === 0) continue
    const victim = random.pick(up)
    // Only one node is down at a time, so that the store stays available.
    const mayFail = simulation.nowMs > freeAt && up.length >= 3
    if (choice <= 1 && mayFail) {
      note('crash')
      world.crash(victim.index, random.chance(0.3))
      const { index } = victim
      const downMs = random.between(200, 5000)
      freeAt = simulation.nowMs + downMs + 4000
      simulation.clock.setTimer(downMs, () => {
        cluster.start(index)
        serveOnceStarted(index)
      })
    } else if (choice <= 4 && mayFail) {
      const suspended = random.chance(0.4)
      note(suspended ? 'suspended' : 'hang')
      const ms = random.between(100, 9000)
      freeAt = simulation.nowMs + ms + 2000
      world.pause(victim.index, suspended, ms)
    } else if (choice <= 6 && mayFail) {
      note('cut off')
      const others = [...runs.values()].filter(run => run !== victim).map(({ host }) => host)
      const ms = random.between(100, 7000)
      freeAt = simulation.nowMs + ms + 2000
      const mine = random.chance(0.7) ? [victim.host, victim.clientHost] : [victim.clientHost]
      if (random.chance(0.6)) faults.partition(mine, others)
      else faults.block(others, mine)
      simulation.clock.setTimer(ms, () => {
        faults.heal()
      })
    } else if (choice === 7 && joined < cluster.options.size + 2) {
      note('join')
      const index = joined++
      cluster.start(index)
      serveOnceStarted(index)
    } else if (choice === 8) {
      note('closed and opened')
      const service = victim.service!
      victim.service = undefined
      service
        .close()
        .then(() => world.serveAgain(victim))
        .catch(withoutService)
    }
  }
  faults.heal()
  await simulation.runFor(8000)
  stopped = true
  // Calls from crashed processes never settle. All other calls have a deadline.
  await simulation.runFor(6000)
  for (const [partition, key] of keys.entries()) {
    const count = await simulation.settle(
      [...runs.values()].find(({ service }) => service !== undefined)!.service!.call(key, 'read')
    )
    const { least, most } = added[partition]!
    if (count < least || count > most) {
      throw new Error(
        `seed ${seed}: counter ${partition} has ${count}; ${least} were acknowledged, at most ${most} asked for\n${simulation.failureReport()}`
      )
    }
  }
  return {
    seed,
    traceDigest: simulation.traceDigest,
    acts: world.watch.acts,
    acknowledged,
    failedDefinite,
    failedIndefinite,
    faults: counts,
    unownedMs: world.watch.unownedMs,
    longestGapMs: Math.max(...world.watch.gaps)
  }
}
