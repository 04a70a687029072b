/**
 * One random life of the core that decides who owns the partitions of a service without a store, from one seed, and without a real membership: a
 * list of configurations grows, and processes hear of each after a while, or miss some. A question whether a configuration is the latest one is
 * answered as of one moment between question and answer.
 *
 * Processes hang, are suspended, cut off in one direction or both, crash and come back with clocks that run at different rates. They are removed
 * rightly or wrongly, and messages are lost, doubled and late. At every moment at most one process that runs may own a partition, and a state that is
 * handed over is what the last owner left.
 */
import type { Address, Clock } from '../../membership/environment/environment.ts'
import type { Configuration, Member, MemberId, StoreId } from '../../membership/model/configuration.ts'
import { divide, tagOf, tagValue } from '../../store/service/division.ts'
import type { Moment } from '../../store/service/lease.ts'
import { Tenures, type TenuresEffect, type TenuresInput } from '../../store/service/tenures.ts'
import { type TenureMessage, validateTenureMessage } from '../../store/protocol/tenure-messages.ts'
import type { SimulatedHost } from '../kit/world/host.ts'
import { Simulation } from '../kit/world/simulation.ts'
import { Acts, OwnerCode } from './simulated-owners.ts'

const PARTITIONS = 8
const PROCESSES = 5
const TERMS = Object.freeze({ partitions: PARTITIONS, leaseMs: 2000 })
/** The longest time that the user's code takes to end. */
const ENDING_MS_MAX = 5000
const TICK_MS = TERMS.leaseMs / 32
/** Time between two looks at who owns what. Besides, everybody who acts says so. */
const CHECK_MS = 2

type View = Pick<Configuration, 'epoch' | 'members'>

/** One run of a process. */
class Process {
  readonly host: SimulatedHost
  readonly core = new Tenures(TERMS)
  readonly #world: TenuresWorld
  readonly #clock: Clock
  readonly #code: OwnerCode
  /** Another one each time that it joins. */
  id: MemberId
  /** The latest configuration that it has heard of. */
  epoch = 0
  closed = false

  constructor (world: TenuresWorld, host: SimulatedHost, id: MemberId) {
    this.#world = world
    this.host = host
    this.id = id
    this.#clock = host.environment.clock
    this.#code = new OwnerCode(world.acts, this.#clock, world.simulation.random, ENDING_MS_MAX, input => { this.apply(input) })
    this.#tick()
  }

  get #moment (): Moment { return { now: this.#clock.now(), wall: this.#clock.wallNow() } }

  owns (partition: number): boolean { return this.core.owns(this.#moment, partition) }

  #tick (): void {
    this.apply({ kind: 'tick' })
    this.#code.act(partition => this.owns(partition))
    if (this.closed) return
    const untilNext = this.core.nextAtMs - this.#clock.now()
    this.#clock.setTimer(Math.min(TICK_MS, Math.max(1, untilNext)), () => { this.#tick() })
  }

  apply (input: TenuresInput): void {
    if (this.closed) return
    for (const effect of this.core.apply(this.#moment, input)) this.#carryOut(effect)
  }

  /** It hears of a configuration. */
  enter (view: View, follows: boolean): void {
    if (view.epoch <= this.epoch) return
    this.epoch = view.epoch
    const self = { id: this.id, storeId: this.host.name as StoreId }
    this.apply({ kind: 'view', division: divide(view, 'test', TERMS), self, follows })
  }

  #confirm (asked: Moment): void {
    const { simulation } = this.#world
    const { random } = simulation
    const delay = (): number => random.between(0.2, random.chance(this.#world.slowVoters) ? 1500 : 3)
    const ask = (): void => {
      simulation.schedule(delay(), undefined, () => {
        const isLatest = this.epoch === this.#world.latest.epoch && !this.#world.isCut(this.host.name)
        if (!isLatest) {
          this.#clock.setTimer(20, ask)
          return
        }
        const { epoch } = this
        simulation.schedule(delay(), undefined, () => {
          this.#clock.setTimer(0, () => { this.apply({ kind: 'confirmed', asked, epoch }) })
        })
      })
    }
    ask()
  }

  #carryOut (effect: TenuresEffect): void {
    switch (effect.kind) {
      case 'confirm': this.#confirm(this.#moment); return
      case 'send': this.#world.send(this.host.name, effect.to, effect.message); return
      case 'acquire': this.#code.begin(effect); return
      case 'release': this.#code.end(effect.partition); return
      case 'closed': this.closed = true; return
      case 'stop': return
    }
  }
}

export class TenuresWorld {
  readonly simulation: Simulation
  readonly processes = new Map<string, Process>()
  /** Every configuration, by its epoch less one. */
  readonly #chain: View[] = []
  /** Probability that a message is late or lost. */
  slowness = 0
  /** Probability that a question to the voters, or their answer, is late. If all keepers of an owner wait for one, the owner has to stop. */
  slowVoters = 0.05
  /** Processes that others do not hear, and those that hear nobody. */
  readonly mute = new Set<string>()
  readonly deaf = new Set<string>()
  readonly acts = new Acts(PARTITIONS, () => this.processes.values())
  #ids = 0

  constructor (seed: number) {
    this.simulation = new Simulation({ seed, synchronous: true })
    this.simulation.addInvariant(() => { this.acts.check() }, CHECK_MS)
  }

  get latest (): View { return this.#chain.at(-1)! }

  isCut (name: string): boolean { return this.mute.has(name) || this.deaf.has(name) }

  newId (): MemberId { return `run ${++this.#ids}` as MemberId }

  start (index: number): void {
    // Rates differ by at most 9.9 %, which is what a lease allows.
    const host = this.simulation.host(`p${index}`, { clockRate: 0.953 + 0.094 * (index / (PROCESSES - 1)) })
    this.processes.set(host.name, new Process(this, host, this.newId()))
  }

  /** A configuration is decided. Its members hear of it, and those that it removes may. */
  decide (names: readonly string[], servers: readonly string[] = names): void {
    const { random } = this.simulation
    const epoch = this.#chain.length + 1
    const members = names.map((name): Member => {
      const tags: Record<string, string> = servers.includes(name) ? { [tagOf('test')]: tagValue(TERMS, '') } : {}
      const metadata = { zone: '', weight: 1, tags }
      return { id: this.processes.get(name)!.id, address: name, storeId: name as StoreId, incarnation: 1, metadata, metadataVersion: 0 }
    }).sort((a, b) => a.id < b.id ? -1 : 1)
    this.#chain.push({ epoch, members })
    for (const process of this.processes.values()) this.#tell(process, random.chance(0.1) ? random.between(0, 2000) : random.between(0, 8))
  }

  /** Tells a process what it has missed, one configuration after the other. */
  #tell (process: Process, delayMs: number): void {
    const { simulation } = this
    simulation.schedule(delayMs, undefined, () => {
      if (!process.host.running || this.processes.get(process.host.name) !== process || process.epoch >= this.latest.epoch) return
      if (this.isCut(process.host.name)) {
        this.#tell(process, 100)
        return
      }
      process.host.environment.clock.setTimer(0, () => {
        const isMember = ({ members }: View): boolean => members.some(({ id }) => id === process.id)
        const isBeginning = process.epoch === 0 || !isMember(this.#chain[process.epoch - 1]!)
        const misses = !isBeginning && simulation.random.chance(0.02)
        const next = isBeginning ? this.#chain.find(isMember) : this.#chain[misses ? this.latest.epoch - 1 : process.epoch]
        if (next !== undefined) process.enter(next, !isBeginning && next.epoch === process.epoch + 1)
        if (next !== undefined) this.#tell(process, simulation.random.between(0, 1))
      })
    })
  }

  send (from: string, to: Address, message: TenureMessage): void {
    const { simulation, slowness } = this
    const { random } = simulation
    const copies = random.chance(slowness / 4) ? 2 : 1
    for (let copy = 0; copy < copies; copy++) {
      if (random.chance(slowness / 2) || this.mute.has(from)) continue
      simulation.schedule(random.chance(slowness) ? random.between(10, 2 * TERMS.leaseMs) : random.between(0.2, 2), undefined, () => {
        const process = this.processes.get(to)
        if (process?.host.running !== true || this.deaf.has(to)) return
        process.host.environment.clock.setTimer(0, () => { process.apply({ kind: 'message', from, message: validateTenureMessage(message) }) })
      })
    }
  }
}

export interface TenuresResult { readonly seed: number, readonly acts: number, readonly handedOver: number, readonly lost: number }

/** Runs one seed. @throws when two own one partition, a state is not the last one, or a partition has no steady owner once the faults end */
export async function runTenuresScenario (seed: number, durationMs = 60_000): Promise<TenuresResult> {
  const world = new TenuresWorld(seed)
  const { simulation, processes } = world
  const { random } = simulation
  const names = Array.from({ length: PROCESSES }, (_, index) => `p${index}`)
  for (const index of names.keys()) world.start(index)
  const present = new Set(names)
  const servers = new Set(names)
  const decide = (): void => { if (present.size > 0) world.decide([...present], [...servers]) }
  decide()
  /** The cluster removes a process, and takes it in again later under another id. */
  const remove = (name: string, afterMs: number): void => {
    simulation.clock.setTimer(afterMs, () => {
      if (present.size === 1 || !present.delete(name)) return
      decide()
      const admit = (): void => {
        const process = processes.get(name)!
        if (!process.host.running || process.host.paused || world.isCut(name) || process.closed) {
          simulation.clock.setTimer(200, admit)
          return
        }
        // A process that has not heard that it was removed cannot join again.
        process.id = world.newId()
        present.add(name)
        decide()
      }
      simulation.clock.setTimer(random.between(100, 4000), admit)
    })
  }
  while (simulation.nowMs < durationMs) {
    await simulation.runFor(random.between(20, random.chance(0.3) ? 100 : 2000))
    const index = random.below(PROCESSES)
    const name = names[index]!
    const { host } = processes.get(name)!
    const choice = random.below(10)
    if (choice <= 2 && host.running && !host.paused) {
      const endMs = random.between(50, 8000)
      if (random.chance(0.4)) host.suspend()
      else host.pause()
      if (random.chance(0.7)) remove(name, random.between(0, 1500))
      simulation.clock.setTimer(endMs, () => { host.resume() })
    } else if (choice === 3 && host.running) {
      host.crash()
      remove(name, random.between(300, 1500))
      simulation.clock.setTimer(random.between(1500, 6000), () => {
        if (host.running || present.has(name)) return
        host.restart()
        world.start(index)
      })
    } else if (choice <= 5) {
      for (const set of random.chance(0.5) ? [world.mute, world.deaf] : [random.chance(0.5) ? world.mute : world.deaf]) set.add(name)
      if (random.chance(0.6)) remove(name, random.between(300, 2000))
      simulation.clock.setTimer(random.between(50, 6000), () => { for (const set of [world.mute, world.deaf]) set.delete(name) })
    } else if (choice === 6) {
      // By mistake.
      remove(name, 0)
    } else if (choice <= 8) {
      // The service ends at a member, or begins there.
      if (servers.has(name)) servers.delete(name)
      else servers.add(name)
      decide()
    } else {
      world.slowness = random.chance(0.5) ? 0 : random.next() ** 2 * 0.6
    }
  }
  world.slowness = 0
  world.slowVoters = 0
  for (const set of [world.mute, world.deaf]) set.clear()
  await simulation.runFor(15_000)
  for (const name of names) servers.add(name)
  for (const [index, name] of names.entries()) {
    const { host } = processes.get(name)!
    if (host.running) continue
    host.restart()
    world.start(index)
  }
  await simulation.runFor(5000)
  for (const name of names) present.add(name)
  decide()
  await simulation.runFor(15_000)
  // Without faults, every partition has an owner, and no owner is interrupted.
  const begun = world.acts.handedOver + world.acts.lost
  await simulation.runFor(2 * TERMS.leaseMs)
  const owned = world.acts.owned()
  const restarts = world.acts.handedOver + world.acts.lost - begun
  if (owned.reduce((sum, count) => sum + count, 0) !== PARTITIONS || Math.min(...owned) === 0 || restarts > 0) {
    throw new Error(`seed ${seed}: in the end the processes own ${owned.join()}, and ${restarts} owners began again\n${simulation.failureReport()}`)
  }
  return { seed, acts: world.acts.count, handedOver: world.acts.handedOver, lost: world.acts.lost }
}
