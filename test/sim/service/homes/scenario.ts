/**
 * One random run of a service with the option `data`, from one seed. Callers write and read rows throughout, and
 * model.ts judges every answer and every callback.
 *
 * Nodes first join and restart without faults, where the number of moves and the waits of calls are exact. Faults then
 * hit the steps of further moves. Finally they heal, and the service must come to rest with every row in one place.
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { HomesFaults } from './faults.ts'
import type { Pass } from './model.ts'
import { FOUNDERS, HomesScene } from './scene.ts'
import type { ServiceShape } from './user-code.ts'
import { type FinishedCall, SMALL_ROWS } from './workload.ts'

export interface HomesScenarioResult {
  readonly operations: number
  readonly failedDefinite: number
  readonly failedIndefinite: number
  readonly virtualMs: number
  readonly events: number
  readonly faults: Readonly<Record<string, number>>
  readonly homesMoved: number
  readonly homesLost: number
}

const JOINS = ['one', 'four', 'paused', 'announced', 'one'] as const
/** What a call may take without faults, apart from the last pass of its partition. */
const CALL_MS_MAX = 700
/** A full pass of the first join takes longer than that. */
const SLOW_ROW_MS = (2 * CALL_MS_MAX) / SMALL_ROWS

function shapeOf(seed: number): ServiceShape {
  const random = new SeededRandom(seed).fork('shape')
  return {
    partitions: random.pick([8, 16, 16, 32]),
    leaseMs: random.pick([1000, 2000]),
    deadlineMs: random.pick([2000, 4000]),
    hasMark: seed % 3 !== 0,
    hasAcquire: seed % 4 !== 3,
    largeRowBytes: random.pick([1000, 300_000, 1_500_000])
  }
}

/** The fewest moves after which `size` nodes have equal shares, rounded up or down. */
function fewestMoves(counts: readonly number[], size: number): number {
  const total = counts.reduce((sum, count) => sum + count)
  const surpluses = counts.map(count => count - Math.floor(total / size)).filter(surplus => surplus > 0)
  return surpluses.reduce((sum, surplus) => sum + surplus, 0) - Math.min(total % size, surpluses.length)
}

function waitOutside({ startMs, endMs }: FinishedCall, pass: Pass | undefined): number {
  const overlapMs = pass === undefined ? 0 : Math.min(endMs, pass.endMs) - Math.max(startMs, pass.startMs)
  return endMs - startMs - Math.max(0, overlapMs)
}

class HomesScenario {
  readonly #scene: HomesScene
  readonly #faults: HomesFaults
  readonly #random: SeededRandom

  constructor(seed: number) {
    this.#scene = new HomesScene(seed, shapeOf(seed))
    this.#faults = new HomesFaults(this.#scene.processes)
    this.#random = new SeededRandom(seed).fork('homes')
  }

  async run(durationMs: number): Promise<HomesScenarioResult> {
    const { model, workload, cluster } = this.#scene
    const { simulation } = cluster
    await this.#scene.begin()
    await this.#join(JOINS[simulation.seed % JOINS.length]!)
    await this.#restart()
    await this.#disturb(durationMs)
    await this.#heal()
    await this.#scene.finish()
    const errors = workload.calls.flatMap(({ error }) => error ?? [])
    return {
      operations: workload.calls.length - errors.length,
      failedDefinite: errors.filter(({ definite }) => definite).length,
      failedIndefinite: errors.filter(({ definite }) => !definite).length,
      virtualMs: simulation.nowMs,
      events: simulation.eventCount,
      faults: this.#faults.victims.counts,
      homesMoved: model.moves,
      homesLost: model.losses
    }
  }

  /** Nodes join without faults. The fewest partitions move, once each, and calls wait only for their own. */
  async #join(how: (typeof JOINS)[number]): Promise<void> {
    const { processes, model, workload } = this.#scene
    const [{ passes }, { calls }] = [model, workload]
    const { simulation } = this.#scene.cluster
    const { leaseMs, hasMark } = processes.shape
    const counts = processes.all.map(({ service }) => service!.owned.size)
    const [firstPass, firstCall] = [passes.length, calls.length]
    processes.conditions.rowMs = SLOW_ROW_MS
    processes.startDelayMs = () => this.#random.between(0, 3 * leaseMs)
    if (how === 'paused') await this.#scene.configure({ kind: 'pauseRebalance' })
    if (how === 'announced') await this.#scene.configure({ kind: 'announce', nodes: FOUNDERS + 2, timeoutMs: 600_000 })
    for (let joiners = how === 'four' ? 4 : 1; joiners > 0; joiners--) this.#faults.victims.join()
    if (how === 'paused' || how === 'announced') {
      await simulation.runFor(7 * leaseMs)
      this.#scene.check(passes.length === firstPass, `a partition has moved although the rebalance was ${how}`)
      if (how === 'paused') await this.#scene.configure({ kind: 'resumeRebalance' })
      else this.#faults.victims.join()
    }
    await this.#scene.rest()
    const made = passes.slice(firstPass)
    const moves = made.filter(({ isIncremental }) => !isIncremental).length
    const fewest = fewestMoves(counts, processes.all.length)
    this.#scene.check(moves === fewest, `a join has moved ${moves} partitions, and the minimum is ${fewest}`)
    this.#scene.checkSuccess(calls.slice(firstCall))
    for (const call of calls.slice(firstCall)) {
      const last = made.findLast(
        ({ partition, isIncremental }) => partition === call.partition && isIncremental === hasMark
      )
      const waitMs = Math.round(waitOutside(call, last))
      this.#scene.check(
        waitMs <= CALL_MS_MAX,
        `a call has waited ${waitMs} ms, and not for partition ${call.partition}`
      )
    }
  }

  /** A node or its service stops, for up to longer than any wait of the planner. Nothing moves. */
  async #restart(): Promise<void> {
    const [processes, random, { victims }] = [this.#scene.processes, this.#random, this.#faults]
    const { simulation } = this.#scene.cluster
    const homes = (): string =>
      String(processes.all.map(one => `${one.index}: ${[...one.service!.owned].sort()}`).sort())
    const [before, passes] = [homes(), this.#scene.model.passes.length]
    const process = random.pick(processes.all)
    const forMs = random.between(0, 8 * processes.shape.leaseMs)
    const choice = random.below(3)
    if (choice === 0) await simulation.settle(process.recreateService(forMs))
    else {
      if (choice === 1) await simulation.settle(process.node.close())
      victims.crash(process.index)
      await simulation.runFor(forMs)
      victims.restart(process.index)
    }
    await this.#scene.rest()
    this.#scene.check(
      this.#scene.model.passes.length === passes && homes() === before,
      'a restart has moved a partition'
    )
  }

  async #disturb(durationMs: number): Promise<void> {
    const [processes, faults, random] = [this.#scene.processes, this.#faults, this.#random]
    const { simulation } = this.#scene.cluster
    Object.assign(processes.conditions, { rowMs: random.pick([0, 5, 30]), mischief: random.pick([0, 0.01, 0.04]) })
    processes.startDelayMs = () => random.pick([0, random.between(0, 3000)])
    const endMs = simulation.nowMs + durationMs
    let giveUpMs = simulation.seed % 2 === 0 ? simulation.nowMs + random.between(0, durationMs / 2) : Infinity
    while (simulation.nowMs < endMs) {
      if (simulation.nowMs >= giveUpMs && faults.giveUpNode()) giveUpMs = Infinity
      if (random.chance(0.06)) faults.disturb()
      if (random.chance(0.004)) faults.discardReturned()
      faults.aim()
      await simulation.runFor(random.between(20, 100))
    }
  }

  async #heal(): Promise<void> {
    const [processes, faults] = [this.#scene.processes, this.#faults]
    const { simulation } = this.#scene.cluster
    const { victims } = faults
    faults.heal()
    processes.conditions.mischief = 0
    await this.#scene.waitOut(() => {
      faults.tidy()
      return victims.busy.size > 0 ? `node ${[...victims.busy][0]} is still busy` : this.#scene.cluster.unrest()
    })
    if (victims.unexpected !== undefined) throw victims.unexpected
    await simulation.settle(Promise.all(processes.all.map(({ node }) => node.update({ weight: 1 }))))
    await this.#scene.waitOut(() => {
      faults.tidy()
      return this.#scene.unrest()
    })
  }
}

/**
 * Runs one seed.
 * @throws if any check fails
 */
export const runHomesScenario = (seed: number, durationMs: number): Promise<HomesScenarioResult> =>
  new HomesScenario(seed).run(durationMs)
