/**
 * One run that checks progress while faults last, like TigerBeetle's liveness mode. After random faults (faults.ts), a
 * core of nodes heals (liveness-core.ts), and the others get faults that never do (lasting-faults.ts). After a settling
 * time, no operation (liveness-probes.ts) may fail, at most 1% may take over a second, and a node must be able to join
 * (join-check.ts). In one random run of seven, all nodes heal instead, and two groups of them are cut apart.
 *
 * Nodes and clients have their default timing. The oracle checks safety throughout, and a second client's history must
 * be linearizable.
 */
import type { Durability } from '../../../../store/server/replication/protocol/effects.ts'
import { checkHistory } from '../../../../store/testing/verify/checker.ts'
import { runWorkload, type WorkloadResult } from '../../../../store/testing/verify/workload.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { clockErrorsOf } from './clock-faults.ts'
import { StoreFaults } from './faults.ts'
import {
  cutGroups,
  GROUP_CUTS,
  type GroupCut,
  inflict,
  isDiskFault,
  isGroupCut,
  LASTING_FAULTS,
  type LastingFault
} from './lasting-faults.ts'
import { soakCommand } from './soak-command.ts'
import { JoinCheck } from '../oracles/join-check.ts'
import { Core } from '../oracles/liveness-core.ts'
import { isSlow, LivenessProbes, type Probe } from '../oracles/liveness-probes.ts'
import { LivenessReport } from '../oracles/liveness-report.ts'
import { formWithPast } from '../oracles/past.ts'

export interface LivenessOptions {
  /** Skips the random faults, and causes only this one. @default random faults on as many nodes as is fair */
  readonly fault?: LastingFault | GroupCut
  /** At least 3. @default 9 with a cut, 3 with another `fault`, otherwise 3, 5 or 12, depending on the seed */
  readonly nodes?: number
  /** The time under random faults. @default 20,000 */
  readonly durationMs?: number
  /** The time after the lasting faults begin in which operations may still fail. @default 45,000 */
  readonly settleMs?: number
  /** Gives the sick nodes weight 0 first. A failure that remains is not due to their leading. @default false */
  readonly control?: boolean
  /** Judges about 40 operations instead of 350, to save CPU time. @default false */
  readonly brief?: boolean
  /** @default 'sync' */
  readonly durability?: Durability
}

export interface LivenessResult {
  readonly traceDigest: string
  readonly virtualMs: number
  readonly events: number
  readonly faults: Readonly<Record<string, number>>
  /** The number of operations after the settling time, and of those that were slow. */
  readonly operations: number
  readonly slow: number
}

/** Three nodes that no other node joins during the random faults, so that any two of them may become the core. */
const TRIO = { size: 3 }
/** The clusters of random runs. Shared zones and five replicas allow several sick nodes. */
const SHAPES = [{ size: 3 }, { size: 5, zones: 4 }, { size: 12, zones: 4 }, TRIO, { size: 5, replicas: 5 }]

/** Without `zones`, each node has its own, so that a cut cannot be ended by removing one. */
const CUT_SHAPES = [{ size: 9 }, { size: 9, zones: 3 }]

const SETTLE_MS = 45_000
/**
 * A node that starts with its fault may join late. A disk may have no work until it gets its first replica, and no
 * reads until its node first leads. Only then can the cluster begin to notice the fault.
 */
const LATE_SETTLE_MS = 30_000
/** A flapping link may be noticed only in its third outage, so it needs the whole settling time after the join. */
const lateSettleMsOf = (fault: LastingFault): number => (fault === 'link-flaps' ? SETTLE_MS : LATE_SETTLE_MS)
const SLOW_SHARE_MAX = 0.01
/**
 * The pauses between operations before and after the settling time, and how long operations are judged. The join comes
 * late, because it may take a sick node's partitions away.
 */
const FULL = { earlyPauseMs: 400, judgedPauseMs: 100, beforeJoinMs: 25_000, afterJoinMs: 6000 }
const BRIEF = { earlyPauseMs: 2000, judgedPauseMs: 350, beforeJoinMs: 12_000, afterJoinMs: 500 }
/** Twice the deadline of a call. */
const OPERATION_MS_MAX = 20_000
/** Twice the grace period, after which a group replaces a node that has left without a drain. */
const RECOVERY_MS_MAX = 120_000
/** How long sick nodes stay down although the core lacks a majority. */
const RESTART_AFTER_MS = 10_000

function replayCommand(seed: number, { durationMs: duration, settleMs: settle, ...rest }: LivenessOptions): string {
  return soakCommand({ scenario: 'liveness', seed, duration, settle, ...rest })
}

class LivenessScenario {
  readonly #options: LivenessOptions
  readonly #cluster: StoreCluster
  readonly #faults: StoreFaults
  readonly #core: Core
  readonly #joins: JoinCheck
  readonly #pace: typeof FULL
  readonly #isTrio: boolean
  readonly #cut: GroupCut | undefined
  #sickness: readonly string[] = []
  /** The settling times that began when a sick node first joined, or when a sick disk without work got some. */
  readonly #lateSettling: { readonly fromMs: number; readonly toMs: number }[] = []
  #pauseMs: number
  #isStopped = false

  constructor(seed: number, options: LivenessOptions) {
    const { fault } = options
    const shapes = fault === undefined ? SHAPES : isGroupCut(fault) ? CUT_SHAPES : SHAPES.slice(0, 1)
    const shape = shapes[seed % shapes.length]!
    const randomCut = fault === undefined && seed % 7 === 6 ? GROUP_CUTS[seed % GROUP_CUTS.length] : undefined
    this.#cut = isGroupCut(fault) ? fault : randomCut
    const { nodes: size = shape.size, durability = 'sync' } = options
    this.#options = options
    this.#pace = options.brief === true ? BRIEF : FULL
    this.#pauseMs = this.#pace.earlyPauseMs
    this.#cluster = new StoreCluster({
      ...(size >= 5 && shape),
      seed,
      size,
      // Enough for every node to lead one, also after a few joins.
      partitions: 2 ** Math.ceil(Math.log2(size + (options.fault === undefined ? 3 : 1))),
      durability,
      clockErrorMs: clockErrorsOf(seed),
      segmentFiles: seed % 7 < 5,
      replay: replayCommand(seed, options)
    })
    this.#isTrio = shape === TRIO && size === TRIO.size
    this.#faults = new StoreFaults(this.#cluster, !this.#isTrio)
    this.#core = new Core(this.#cluster, this.#faults.victims)
    this.#joins = new JoinCheck(this.#cluster)
  }

  async run(): Promise<LivenessResult> {
    try {
      return await this.#run()
    } catch (error) {
      const { size, replicas = 3, replay } = this.#cluster.options
      const sickness = this.#sickness.join('; ') || 'no lasting fault yet'
      throw new Error(`${size} nodes, ${replicas} replicas; ${sickness}\n  ${replay}\n  ${(error as Error).message}`, {
        cause: error
      })
    }
  }

  async #run(): Promise<LivenessResult> {
    const cluster = this.#cluster
    const { simulation } = cluster
    const { clock, random } = simulation
    await formWithPast(cluster)
    await cluster.rest()
    const probes = new LivenessProbes(cluster, await cluster.connect(), await cluster.connect())
    await probes.start()
    const work = runWorkload(
      { clock, random: random.fork('workload') },
      {
        clients: [await cluster.connect()],
        workers: 2,
        operationsPerWorker: Infinity,
        thinkMs: 5 * this.#pauseMs,
        stopped: () => this.#isStopped
      }
    )
    this.#keepProbing(probes)
    const { fault } = this.#options
    if (fault === undefined) {
      await this.#disturb()
      await (this.#cut === undefined ? this.#healCore() : this.#healAll())
    } else await simulation.runFor(random.between(3000, 5000))
    if (this.#cut !== undefined) {
      this.#faults.victims.count(`lasting ${this.#cut}`)
      this.#sickness = [cutGroups(cluster, this.#cut)]
    } else {
      if (fault !== undefined) this.#core.sick = [simulation.seed % cluster.options.size]
      await this.#sicken(probes, fault as LastingFault | undefined)
    }
    const counts = await this.#checkProgress(probes, work)
    return {
      traceDigest: simulation.traceDigest,
      virtualMs: simulation.nowMs,
      events: simulation.eventCount,
      faults: this.#faults.victims.counts,
      ...counts
    }
  }

  #keepProbing(probes: LivenessProbes): void {
    if (this.#isStopped) return
    probes.startNext()
    this.#cluster.simulation.clock.setTimer(this.#pauseMs, () => this.#keepProbing(probes))
  }

  async #runUntil(until: () => boolean, limitMs: number): Promise<void> {
    const { simulation } = this.#cluster
    await simulation.run({ untilMs: simulation.nowMs + limitMs, until, everyMs: 100 })
  }

  async #disturb(): Promise<void> {
    const { simulation } = this.#cluster
    const { durationMs = 20_000 } = this.#options
    this.#core.observe()
    for (const endMs = simulation.nowMs + durationMs; simulation.nowMs < endMs;) {
      this.#faults.disturb()
      await simulation.runFor(simulation.random.between(200, 2000))
    }
    const { victims } = this.#faults
    if (!this.#isTrio || victims.up.length < TRIO.size) return
    // The core may then depend on a node that has been removed.
    victims.crash(simulation.random.pick(victims.up))
    await simulation.runFor(simulation.random.between(0, 3000))
  }

  /** Returns as soon as the core can do without the sick nodes, which may be long before the cluster is at rest. */
  async #healCore(): Promise<void> {
    const core = this.#core
    const { victims } = this.#faults
    const isReady = (): boolean => core.obstacle() === undefined
    core.pickSick()
    this.#faults.heal(core.sick)
    await this.#runUntil(isReady, RESTART_AFTER_MS)
    if (core.missingMajority() !== undefined) for (const index of victims.down) victims.restart(index)
    await this.#runUntil(isReady, RECOVERY_MS_MAX)
    if (victims.unexpected !== undefined) throw victims.unexpected
    if (!isReady()) throw new Error(`the random faults have ended, but ${core.obstacle()}`)
  }

  /**
   * A cut leaves no connected majority to a group that lacks a member, so it begins only at rest. A cluster with fewer
   * nodes than replicas never gets there, so it first gets a new node for each one that is missing.
   */
  async #healAll(): Promise<void> {
    const { nodes, options } = this.#cluster
    const { victims } = this.#faults
    this.#faults.heal([])
    while (nodes.size - victims.leaving.size < (options.replicas ?? 3)) victims.join()
    await this.#cluster.rest(2 * RECOVERY_MS_MAX)
  }

  async #sicken(probes: LivenessProbes, fault: LastingFault | undefined): Promise<void> {
    const { simulation, nodes } = this.#cluster
    const { sick, indexes: core } = this.#core
    const weight = this.#options.control === true ? 0 : 1
    const random = simulation.random.fork('lasting faults')
    const plan = sick.map(index => ({ index, core, weight, fault: fault ?? random.pick(LASTING_FAULTS) }))
    if (weight === 0) {
      const running = sick.flatMap(index => nodes.get(index) ?? [])
      // A node that the random faults have removed must rejoin before it can change its weight.
      await simulation.runFor(10_000)
      await simulation.settle(Promise.all(running.map(node => node.update({ weight }))))
      await simulation.runFor(5000)
    }
    for (const { fault } of plan) this.#faults.victims.count(`lasting ${fault}`)
    // The manual says that a client must reach every node to take a snapshot.
    if (plan.some(({ fault }) => fault === 'cut-from-clients')) probes.skipped.add('snapshot')
    const down = sick.filter(index => !simulation.host(this.#cluster.addressOf(index)).running)
    this.#sickness = inflict(this.#cluster, plan)
    const settleFromNow = (index: number): void => {
      const [fromMs, { fault }] = [simulation.nowMs, plan.find(sick => sick.index === index)!]
      this.#lateSettling.push({ fromMs, toMs: fromMs + lateSettleMsOf(fault) })
    }
    const late = new Set(down)
    nodes.get(core[0]!)!.on('view-change', ({ joined }) => {
      for (const index of late)
        if (joined.some(({ address }) => address === this.#cluster.addressOf(index)) && late.delete(index))
          settleFromNow(index)
    })
    const holdsReplica = (index: number): boolean =>
      [...(nodes.get(index)?.replicas.values() ?? [])].some(({ isMember }) => isMember)
    for (const { index } of plan.filter(({ fault }) => isDiskFault(fault))) {
      let isUsed = holdsReplica(index)
      simulation.addInvariant(() => {
        if (!isUsed && holdsReplica(index)) settleFromNow(index)
        isUsed = holdsReplica(index)
      }, 100)
    }
    const leads = (index: number): boolean =>
      nodes
        .get(index)
        ?.replicas.values()
        .some(it => it.isLeading) === true
    const unread = new Set(plan.flatMap(({ index, fault }) => (fault === 'reads-slow' && !leads(index) ? index : [])))
    simulation.addInvariant(() => {
      for (const index of unread) if (leads(index) && unread.delete(index)) settleFromNow(index)
    }, 100)
  }

  async #checkProgress(
    probes: LivenessProbes,
    work: Promise<WorkloadResult>
  ): Promise<Pick<LivenessResult, 'operations' | 'slow'>> {
    const { simulation } = this.#cluster
    const report = new LivenessReport(this.#cluster)
    report.observe()
    await simulation.runFor(this.#options.settleMs ?? SETTLE_MS)
    const settledMs = simulation.nowMs
    probes.isSettled = true
    const meetsLateJoin = ({ startMs, dueMs, tookMs = Infinity }: Probe): boolean =>
      this.#lateSettling.some(({ fromMs, toMs }) => dueMs + tookMs >= fromMs && startMs < toMs)
    const judged = (): Probe[] => probes.records.filter(probe => probe.startMs >= settledMs && !meetsLateJoin(probe))
    this.#pauseMs = this.#pace.judgedPauseMs
    probes.killOwner()
    await simulation.runFor(this.#pace.beforeJoinMs)

    const [joinMs, joiner] = [simulation.nowMs, this.#faults.victims.join()]
    const joinProblem = await this.#joins.run(this.#cluster.nodes.get(joiner)!)
    const join = `node ${joiner} started at ${report.time(joinMs)}, and ${joinProblem ?? 'had its replicas'} at ${report.time(simulation.nowMs)}`
    await simulation.runFor(this.#pace.afterJoinMs)
    this.#isStopped = true
    await this.#runUntil(() => judged().every(({ tookMs }) => tookMs !== undefined), OPERATION_MS_MAX)
    this.#checkSafety(await simulation.settle(work))

    const all = judged()
    for (const probe of all) if (probe.tookMs === undefined) probe.error = 'never ended'
    const bad = all.filter(probe => probe.error !== undefined || isSlow(probe))
    const slow = bad.filter(({ error }) => error === undefined).length
    const failed = bad.length - slow
    if (failed + probes.ended.length === 0 && slow <= SLOW_SHARE_MAX * all.length && joinProblem === undefined)
      return { operations: all.length, slow }
    const missing = this.#core.missingMajority()
    const lines = [
      `of ${all.length} operations from ${report.time(settledMs)} on, ${failed} failed and ${slow} were slow`,
      join,
      ...(missing === undefined ? [] : [`the core has lost its majority of ${missing}`]),
      ...probes.ended,
      ...report.leaders(bad[0]?.startMs ?? joinMs),
      ...report.operations(bad)
    ]
    throw new Error(lines.join('\n  '))
  }

  #checkSafety({ history }: WorkloadResult): void {
    const check = checkHistory(history)
    if (!check.ok) throw new Error(`key ${check.key} is not linearizable: ${check.reason}`)
    for (const { storeId, replicas } of this.#core.nodes)
      for (const [partition, { data }] of replicas)
        if (data !== undefined) this.#cluster.oracle.checkData(partition, storeId)
  }
}

/**
 * Runs one seed.
 * @throws if any check fails
 */
export const runLivenessScenario = (seed: number, options: LivenessOptions = {}): Promise<LivenessResult> =>
  new LivenessScenario(seed, options).run()
