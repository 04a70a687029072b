/**
 * A seeded random scenario for a service on standalone memberships. Processes hang, are suspended, are cut off in one
 * or both directions, crash, restart with or without a disk, join, leave, and replace their tags.
 *
 * The user code acts continuously, and a checker with access to the true time throws as soon as a partition has two
 * owners. Each partition has an in-memory counter. A new owner must receive either the previous owner's counter or
 * nothing.
 */
import { MembershipError } from '../../../membership/base/errors.ts'
import { StoreError } from '../../../store/base/errors.ts'
import type { ServiceOptions } from '../../../store/service/options.ts'
import { createService } from '../../../store/service/create-service.ts'
import type { Service } from '../../../store/service/service.ts'
import { addressOf, MembershipCluster } from '../membership/harness.ts'
import { OwnerWatch } from './owner-checker.ts'

export const MEMBER_PARTITIONS = 8

interface Counter {
  count: number
}

interface Run {
  readonly host: string
  service: Service<Counter, 'add', number> | undefined
}

export class MemberServiceCluster {
  readonly cluster: MembershipCluster
  readonly watch: OwnerWatch
  readonly runs = new Map<string, Run>()
  /** The previous owner's count for each partition. */
  readonly #counts = new Array<number>(MEMBER_PARTITIONS).fill(0)
  /** The number of new owners that received a state, and the number that did not. */
  states = 0
  lost = 0
  readonly size: number
  /** Whether memberships keep their records on disks. */
  readonly isDurable: boolean
  #error: unknown

  constructor(seed: number, size: number, isDurable = false) {
    this.size = size
    this.isDurable = isDurable
    this.cluster = new MembershipCluster({ seed })
    const { simulation } = this.cluster
    // Clock rates differ by at most 8%, and leases allow for 10%.
    for (let index = 0; index < size + 3; index++)
      simulation.host(addressOf(index), { clockRate: 1 + 0.04 * Math.cos(index * 2) })
    this.watch = new OwnerWatch(simulation, MEMBER_PARTITIONS, () => this.runs.values())
    simulation.addInvariant(() => {
      if (this.#error !== undefined) throw this.#error as Error
    }, 5)
  }

  async form(): Promise<void> {
    const { simulation } = this.cluster
    const started = Array.from({ length: this.size }, (_, index) =>
      this.cluster.start(addressOf(index), index === 0 ? { found: true, expect: this.size } : {}, this.isDurable)
    )
    await simulation.settle(Promise.all(started.map(process => process.started)))
    await simulation.settle(Promise.all(started.map(({ address }) => this.serve(address))))
    await this.allOwned()
  }

  get ownedCount(): number {
    return [...this.runs.values()].reduce((sum, { service }) => sum + (service?.owned.size ?? 0), 0)
  }

  async allOwned(limitMs = 60_000): Promise<void> {
    const { simulation } = this.cluster
    const end = await simulation.run({
      untilMs: simulation.nowMs + limitMs,
      until: () => this.ownedCount === MEMBER_PARTITIONS,
      everyMs: 5
    })
    if (end !== 'condition')
      throw new Error(`only ${this.ownedCount} partitions have an owner\n${simulation.failureReport()}`)
  }

  /** Runs the service on a member. */
  async serve(address: string): Promise<void> {
    const run: Run = { host: address, service: undefined }
    this.runs.set(address, run)
    run.service = await createService<Counter, 'add', number>(
      this.cluster.processes.get(address)!.membership,
      this.#options(address)
    )
  }

  #options(address: string): ServiceOptions<Counter, 'add', number> {
    const { clock } = this.cluster.simulation.host(address).environment
    return {
      name: 'counters',
      partitions: MEMBER_PARTITIONS,
      acquire: (partition, acquisition) => {
        this.watch.actAs(clock, partition, acquisition)
        const state = acquisition.state as Counter | undefined
        if (state === undefined) {
          this.lost++
          this.#counts[partition] = 0
          return { count: 0 }
        }
        this.states++
        if (state.count !== this.#counts[partition]) {
          this.#error ??= new Error(
            `partition ${partition} begins with a count of ${state.count}, and it was ${this.#counts[partition]}`
          )
        }
        return state
      },
      release: (_partition, { held }) => held,
      call: (_message, { key, held, signal }) => {
        signal.throwIfAborted()
        const partition = this.runs.get(address)!.service!.partitionOf(key)
        return (this.#counts[partition] = ++held.count)
      }
    }
  }

  crash(address: string, silent = false): void {
    this.runs.delete(address)
    this.cluster.crash(address, silent)
  }

  pause(address: string, suspended: boolean, ms: number): void {
    const { simulation } = this.cluster
    const host = simulation.host(address)
    if (suspended) host.suspend()
    else host.pause()
    simulation.clock.setTimer(ms, () => {
      host.resume()
    })
  }
}

export interface MemberServiceResult {
  readonly seed: number
  readonly traceDigest: string
  readonly acts: number
  readonly calls: number
  readonly states: number
  readonly lost: number
  readonly faults: Readonly<Record<string, number>>
  readonly unownedMs: number
  readonly longestGapMs: number
}

/**
 * Runs one seed.
 * @throws if an invariant is violated
 */
export async function runMemberServiceScenario(seed: number, durationMs = 20_000): Promise<MemberServiceResult> {
  const world = new MemberServiceCluster(seed, 3 + (seed % 4), seed % 2 === 0)
  const { cluster, runs, size, watch } = world
  const { simulation } = cluster
  const {
    random,
    network: { faults }
  } = simulation
  await world.form()
  watch.resetGaps()
  const counts: Record<string, number> = {}
  const note = (what: string): void => {
    counts[what] = (counts[what] ?? 0) + 1
  }
  let [calls, stopped] = [0, false]
  const expected = (error: unknown): void => {
    if (error instanceof StoreError || error instanceof MembershipError) simulation.trace('test', String(error))
    else cluster.violations.push(String(error))
  }
  const work = async (): Promise<void> => {
    while (!stopped) {
      await new Promise<void>(resolve => {
        simulation.clock.setTimer(random.between(20, 200), resolve)
      })
      const present = [...runs.values()].filter(({ service }) => service !== undefined)
      if (present.length === 0) continue
      // A call from a process that crashes never settles.
      random
        .pick(present)
        .service!.call(`key ${random.below(40)}`, 'add', { deadlineMs: 5000 })
        .then(() => {
          calls++
        }, expected)
    }
  }
  void work()
  const serve = (address: string): void => {
    world.serve(address).catch(expected)
  }
  /** Starts a process, and its service as soon as it is a member. */
  const start = (address: string): void => {
    const process = cluster.start(address, {}, world.isDurable)
    process.started.then(() => {
      serve(address)
    }, expected)
  }
  const end = simulation.nowMs + durationMs
  let freeAt = 0
  let joined = size
  while (simulation.nowMs < end) {
    await simulation.runFor(random.between(100, 2000))
    const choice = random.below(12)
    const up = [...runs.values()].filter(({ service, host }) => service !== undefined && !simulation.host(host).paused)
    if (up.length === 0) continue
    const victim = random.pick(up)
    const { host } = victim
    // Only one process is down at a time, so that a majority remains.
    const mayFail = simulation.nowMs > freeAt && up.length >= 3
    if (choice <= 2 && mayFail) {
      note('crash')
      world.crash(host, random.chance(0.3))
      const downMs = random.between(50, 5000)
      freeAt = simulation.nowMs + downMs + 4000
      simulation.clock.setTimer(downMs, () => {
        start(host)
      })
    } else if (choice <= 5 && mayFail) {
      const suspended = random.chance(0.4)
      note(suspended ? 'suspended' : 'hang')
      const ms = random.between(100, 9000)
      freeAt = simulation.nowMs + ms + 2000
      world.pause(host, suspended, ms)
    } else if (choice <= 7 && mayFail) {
      note('cut off')
      const others = [...cluster.processes.keys()].filter(address => address !== host)
      const ms = random.between(100, 9000)
      freeAt = simulation.nowMs + ms + 2000
      if (random.chance(0.5)) faults.partition([host], others)
      else if (random.chance(0.5)) faults.block(others, [host])
      else faults.block([host], others)
      simulation.clock.setTimer(ms, () => {
        faults.heal()
      })
    } else if (choice === 8 && joined < size + 3) {
      note('join')
      start(addressOf(joined++))
    } else if (choice === 9) {
      note('closed and opened')
      const { service } = victim
      victim.service = undefined
      service!.close().then(() => {
        if (runs.get(host) === victim) serve(host)
      }, expected)
    } else if (choice === 10) {
      note('tags replaced')
      cluster.processes
        .get(host)!
        .membership.update({ weight: 1 + random.below(3), tags: { own: String(seed) } })
        .catch(expected)
    } else if (choice === 11 && mayFail && up.length > 3) {
      note('left')
      runs.delete(host)
      freeAt = simulation.nowMs + 3000
      const { membership } = cluster.processes.get(host)!
      victim
        .service!.close()
        .then(() => membership.leave())
        .then(() => {
          cluster.processes.delete(host)
        })
        .catch(expected)
    }
  }
  faults.heal()
  await simulation.runFor(15_000)
  stopped = true
  await world.allOwned()
  cluster.finish()
  return {
    seed,
    traceDigest: simulation.traceDigest,
    acts: watch.acts,
    calls,
    states: world.states,
    lost: world.lost,
    faults: counts,
    unownedMs: watch.unownedMs,
    longestGapMs: Math.max(...watch.gaps)
  }
}
