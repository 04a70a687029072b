/**
 * A seeded random scenario for the ownership protocol, without a real membership or store. A list of configurations
 * grows, and each process learns of them after a delay. A quorum confirmation reflects the state at some moment between
 * request and response.
 *
 * Processes have different leases and clock rates. They open and close their services, hang, are suspended, and are cut
 * off in one or both directions. Messages are lost, duplicated and delayed. With `crashes`, processes also crash, miss
 * configurations, and are removed, sometimes by mistake.
 *
 * Invariants: at most one running process owns a partition at any moment, and a state that arrives is the state that
 * the previous owner released. Without `crashes`, every state arrives.
 */
import { wire, type Moment } from '../../../membership/base/index.ts'
import type { Address, Clock } from '../../../membership/environment/environment.ts'
import type { Configuration, Member, MemberId, StoreId } from '../../../membership/model/configuration.ts'
import { invalidServiceMessage, OwnershipMessage } from '../../../store/protocol/service/ownership-messages.ts'
import { computeAssignment, instanceId, tagValue } from '../../../store/service/assignment.ts'
import {
  type ReleasedState,
  type LoadResult,
  OwnershipProtocol,
  type OwnershipEffect,
  type OwnershipInput
} from '../../../store/service/ownership-protocol.ts'
import type { SimulatedHost } from '../../../store/testing/world/host.ts'
import { Simulation } from '../../../store/testing/world/simulation.ts'
import { Acts, OwnerCode } from './simulated-owners.ts'

const validateOwnershipMessage = wire.codec(OwnershipMessage, invalidServiceMessage).decode

const PARTITIONS = 8
const PROCESSES = 5
const TAG = 'service.test'
const LEASE_MS = 2000
/** The longest time that user code takes to stop. */
const ENDING_MS_MAX = 5000
/** The interval between an owner's actions. */
const ACT_MS = 60
/** The interval between ownership checks. Every action is checked too. */
const CHECK_MS = 5

type View = Pick<Configuration, 'epoch' | 'members'>

/** One run of a process, with successive instances of the service. */
class Process {
  readonly host: SimulatedHost
  readonly #world: OwnershipWorld
  readonly #clock: Clock
  #core!: OwnershipProtocol
  #code!: OwnerCode
  #instance = 0
  #leaseMs = LEASE_MS
  #wakeMs = Infinity
  #view: View | undefined
  /** Changes with each join. */
  id: MemberId
  /** The latest epoch that the process knows. */
  epoch = 0
  isClosing = false
  /** False while it has no service. */
  hasInstance = true

  constructor(world: OwnershipWorld, host: SimulatedHost, id: MemberId) {
    this.#world = world
    this.host = host
    this.id = id
    this.#clock = host.environment.clock
    this.open()
    this.#act()
  }

  get #moment(): Moment {
    return { now: this.#clock.now(), wall: this.#clock.wallNow() }
  }

  get tag(): string {
    return tagValue({
      hasData: false,
      partitions: PARTITIONS,
      leaseMs: this.#leaseMs,
      instance: String(this.#instance),
      isClosing: this.isClosing
    })
  }

  /** Starts another instance of the service. */
  open(): void {
    const {
      acts,
      simulation: { random }
    } = this.#world
    this.#instance++
    this.#leaseMs = this.#world.nextLeaseMs()
    this.hasInstance = true
    this.isClosing = false
    const core = (this.#core = new OwnershipProtocol(this.#leaseMs))
    this.#code = new OwnerCode(acts, this.#clock, random, ENDING_MS_MAX, input => {
      this.apply(input, core)
    })
    if (this.#view !== undefined) this.#enter(this.#view, false)
  }

  owns(partition: number): boolean {
    return this.#core.owns(this.#moment, partition)
  }

  #act(): void {
    this.#code.act(partition => this.owns(partition))
    this.#clock.setTimer(ACT_MS, () => {
      this.#act()
    })
  }

  /** @param core the instance that the input is for */
  apply(input: OwnershipInput, core = this.#core): void {
    if (core !== this.#core) return
    for (const effect of core.apply(this.#moment, input)) this.#carryOut(effect)
    if (core.nextAtMs < this.#wakeMs) {
      const wakeMs = (this.#wakeMs = core.nextAtMs)
      this.#clock.setTimer(Math.max(1, wakeMs - this.#clock.now()), () => {
        if (this.#wakeMs !== wakeMs) return
        this.#wakeMs = Infinity
        this.apply({ kind: 'tick' })
      })
    }
    const isAgreed = this.#view?.members.find(({ id }) => id === this.id)?.metadata.tags[TAG] === this.tag
    if (!this.hasInstance || !this.isClosing || !isAgreed || !core.isIdle) return
    this.hasInstance = false
    this.#world.decide()
  }

  /** Delivers a configuration to the process. */
  enter(view: View, follows: boolean): void {
    if (view.epoch <= this.epoch) return
    this.epoch = view.epoch
    this.#view = view
    this.#enter(view, follows)
  }

  #enter(view: View, follows: boolean): void {
    const self = { id: instanceId(this.id, String(this.#instance)), storeId: this.host.name as StoreId }
    this.apply({ kind: 'view', assignment: computeAssignment(view, TAG, PARTITIONS), self, follows })
  }

  /** Simulates a store request, whose response arrives after a delay. */
  #ask(request: () => OwnershipInput): void {
    const [core, input] = [this.#core, request()]
    const { random } = this.#world.simulation
    this.#clock.setTimer(random.between(1, random.chance(0.1) ? 3000 : 10), () => {
      this.apply(input, core)
    })
  }

  #confirm(requested: Moment): void {
    const { simulation } = this.#world
    const { random } = simulation
    const core = this.#core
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
          this.#clock.setTimer(0, () => {
            this.apply({ kind: 'confirmed', requested, epoch }, core)
          })
        })
      })
    }
    ask()
  }

  #carryOut(effect: OwnershipEffect): void {
    switch (effect.kind) {
      case 'confirm':
        this.#confirm(this.#moment)
        return
      case 'send':
        this.#world.send(this.host.name, effect.to, effect.message)
        return
      case 'acquire':
        this.#code.begin(effect)
        return
      case 'release':
        this.#code.end(effect.partition)
        return
      case 'load':
        this.#ask(() => ({ ...effect, kind: 'loaded', found: this.#world.take(effect) }))
        return
      case 'discard':
        this.#world.take(effect)
        return
      case 'save':
        this.#ask(() => {
          this.#world.save(effect)
          return { ...effect, kind: 'saved' }
        })
        return
      case 'lost':
      case 'stop':
    }
  }
}

export class OwnershipWorld {
  readonly simulation: Simulation
  readonly processes = new Map<string, Process>()
  /** Every configuration, at index epoch - 1. */
  readonly #chain: View[] = []
  /** Probability that a message is late or lost. */
  slowness = 0
  /**
   * The probability that a confirmation request or response is delayed. If all of an owner's granters are waiting, the
   * owner has to stop.
   */
  slowVoters = 0.05
  /** `mute` processes cannot send, and `deaf` processes cannot receive. */
  readonly mute = new Set<string>()
  readonly deaf = new Set<string>()
  readonly acts = new Acts(PARTITIONS, () => this.processes.values())
  /** The members of the next configuration. */
  readonly present = new Set<string>()
  /** By partition, the record in the store. */
  readonly #records = new Map<number, { readonly firstEpoch: number; readonly saved?: ReleasedState }>()
  /** Probability that a process misses configurations. */
  readonly #gapProbability: number
  readonly #hasMixedLeases: boolean
  #leaseMs = 500
  #ids = 0

  constructor(seed: number, crashes: boolean) {
    this.#gapProbability = crashes ? 0.02 : 0
    this.simulation = new Simulation({ seed, synchronous: true })
    this.#hasMixedLeases = seed % 3 === 0
    this.simulation.addInvariant(() => {
      this.acts.check()
    }, CHECK_MS)
  }

  get latest(): View {
    return this.#chain.at(-1)!
  }

  isCut(name: string): boolean {
    return this.mute.has(name) || this.deaf.has(name)
  }

  /** Leases differ, but never get shorter from one instance to the next. See the assumptions of the protocol. */
  nextLeaseMs(): number {
    if (!this.#hasMixedLeases) return LEASE_MS
    return (this.#leaseMs = Math.min(this.#leaseMs + 150, 3000))
  }

  take({ partition, firstEpoch }: { readonly partition: number; readonly firstEpoch: number }): LoadResult {
    const record = this.#records.get(partition)
    if (record !== undefined && record.firstEpoch >= firstEpoch) return 'unsaved'
    this.#records.set(partition, { firstEpoch })
    return record === undefined ? 'none' : (record.saved ?? 'unsaved')
  }

  save({ partition, firstEpoch, from, state }: OwnershipEffect & { readonly kind: 'save' }): void {
    if ((this.#records.get(partition)?.firstEpoch ?? 0) <= firstEpoch)
      this.#records.set(partition, { firstEpoch, saved: { from, state } })
  }

  newId(): MemberId {
    return `run ${++this.#ids}` as MemberId
  }

  start(index: number): void {
    // Clock rates differ by at most 9.9%, the most that leases allow for.
    const host = this.simulation.host(`p${index}`, { clockRate: 0.953 + 0.094 * (index / (PROCESSES - 1)) })
    this.processes.set(host.name, new Process(this, host, this.newId()))
  }

  /** Decides a configuration. Its members learn of it, and removed processes may. */
  decide(): void {
    const { random } = this.simulation
    const epoch = this.#chain.length + 1
    const members = [...this.present]
      .map((name): Member => {
        const { id, hasInstance, tag } = this.processes.get(name)!
        const metadata = { zone: '', weight: 1, tags: hasInstance ? { [TAG]: tag } : {} }
        return { id, address: name, storeId: name as StoreId, incarnation: 1, metadata, metadataVersion: 0 }
      })
      .sort((a, b) => (a.id < b.id ? -1 : 1))
    this.#chain.push({ epoch, members })
    for (const process of this.processes.values())
      this.#tell(process, random.chance(0.1) ? random.between(0, 2000) : random.between(0, 8))
  }

  /** Delivers the configurations that a process has not seen, in order. */
  #tell(process: Process, delayMs: number): void {
    const { simulation } = this
    simulation.schedule(delayMs, undefined, () => {
      if (
        !process.host.running ||
        this.processes.get(process.host.name) !== process ||
        process.epoch >= this.latest.epoch
      )
        return
      if (this.isCut(process.host.name)) {
        this.#tell(process, 100)
        return
      }
      process.host.environment.clock.setTimer(0, () => {
        const isMember = ({ members }: View): boolean => members.some(({ id }) => id === process.id)
        const isBeginning = process.epoch === 0 || !isMember(this.#chain[process.epoch - 1]!)
        const misses = !isBeginning && simulation.random.chance(this.#gapProbability)
        const next = isBeginning
          ? this.#chain.find(isMember)
          : this.#chain[misses ? this.latest.epoch - 1 : process.epoch]
        if (next !== undefined) process.enter(next, !isBeginning && next.epoch === process.epoch + 1)
        if (next !== undefined) this.#tell(process, simulation.random.between(0, 1))
      })
    })
  }

  send(from: string, to: Address, message: OwnershipMessage): void {
    const { simulation, slowness } = this
    const { random } = simulation
    const copies = random.chance(slowness / 4) ? 2 : 1
    for (let copy = 0; copy < copies; copy++) {
      if (random.chance(slowness / 2) || this.mute.has(from)) continue
      simulation.schedule(
        random.chance(slowness) ? random.between(10, 2 * LEASE_MS) : random.between(0.2, 2),
        undefined,
        () => {
          const process = this.processes.get(to)
          if (process?.host.running !== true || this.deaf.has(to)) return
          process.host.environment.clock.setTimer(0, () => {
            process.apply({ kind: 'message', from, message: validateOwnershipMessage(message) })
          })
        }
      )
    }
  }
}

export interface OwnershipResult {
  readonly seed: number
  readonly acts: number
  readonly handedOver: number
  readonly lost: number
}

/**
 * Runs one seed.
 * @throws if a partition has two owners, a state is stale, or a partition has no stable owner after the faults have
 * stopped
 */
export async function runOwnershipScenario(
  seed: number,
  crashes: boolean,
  durationMs = 40_000
): Promise<OwnershipResult> {
  const world = new OwnershipWorld(seed, crashes)
  const { simulation, processes, present } = world
  const { random } = simulation
  const names = Array.from({ length: PROCESSES }, (_, index) => `p${index}`)
  for (const [index, name] of names.entries()) {
    world.start(index)
    present.add(name)
  }
  const decide = (): void => {
    world.decide()
  }
  decide()
  /** Removes a process from the cluster, and later readmits it under a new ID. */
  const remove = (name: string, afterMs: number): void => {
    if (!crashes) return
    simulation.clock.setTimer(afterMs, () => {
      if (present.size === 1 || !present.delete(name)) return
      decide()
      const admit = (): void => {
        const process = processes.get(name)!
        if (!process.host.running || process.host.paused || world.isCut(name)) {
          simulation.clock.setTimer(200, admit)
          return
        }
        // A process cannot rejoin until it knows that it was removed.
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
    const process = processes.get(name)!
    const { host } = process
    const choice = random.below(12)
    // A longer silence would count as a crash.
    const faultMsMax = crashes ? 8000 : 1500
    if (choice <= 2 && host.running && !host.paused) {
      const endMs = random.between(50, faultMsMax)
      if (random.chance(0.4)) host.suspend()
      else host.pause()
      if (random.chance(0.7)) remove(name, random.between(0, 1500))
      simulation.clock.setTimer(endMs, () => {
        host.resume()
      })
    } else if (choice === 3 && host.running && crashes) {
      host.crash()
      remove(name, random.between(300, 1500))
      simulation.clock.setTimer(random.between(1500, 6000), () => {
        if (host.running || present.has(name)) return
        host.restart()
        world.start(index)
      })
    } else if (choice <= 5) {
      for (const set of random.chance(0.5) ? [world.mute, world.deaf] : [random.chance(0.5) ? world.mute : world.deaf])
        set.add(name)
      if (random.chance(0.6)) remove(name, random.between(300, 2000))
      simulation.clock.setTimer(random.between(50, faultMsMax), () => {
        for (const set of [world.mute, world.deaf]) set.delete(name)
      })
    } else if (choice === 6) {
      // A false positive of the failure detector.
      remove(name, 0)
    } else if (choice <= 10) {
      // Closes the service on one member or on all members, or reopens it.
      if (!host.running || host.paused) continue
      if (!process.hasInstance) process.open()
      else for (const closing of choice === 10 ? processes.values() : [process]) closing.isClosing = true
      decide()
    } else {
      world.slowness = random.chance(0.5) ? 0 : random.next() ** 2 * (crashes ? 0.6 : 0.3)
    }
  }
  world.slowness = 0
  world.slowVoters = 0
  for (const set of [world.mute, world.deaf]) set.clear()
  await simulation.runFor(15_000)
  for (const [index, name] of names.entries()) {
    const process = processes.get(name)!
    if (process.host.running) continue
    process.host.restart()
    world.start(index)
  }
  for (const name of names) present.add(name)
  decide()
  const isClosing = (): boolean => [...processes.values()].some(process => process.hasInstance && process.isClosing)
  await simulation.run({ untilMs: simulation.nowMs + 100_000, until: () => !isClosing(), everyMs: 100 })
  if (isClosing()) throw new Error(`seed ${seed}: a service never finishes closing\n${simulation.failureReport()}`)
  for (const process of processes.values()) if (!process.hasInstance) process.open()
  decide()
  await simulation.runFor(15_000)
  // Without faults, every partition has an owner, and no owner is interrupted.
  const begun = world.acts.handedOver + world.acts.lost
  await simulation.runFor(2 * LEASE_MS)
  const owned = world.acts.owned()
  const restarts = world.acts.handedOver + world.acts.lost - begun
  if (owned.reduce((sum, count) => sum + count, 0) !== PARTITIONS || Math.min(...owned) === 0 || restarts > 0) {
    throw new Error(
      `seed ${seed}: in the end the processes own ${owned.join()}, and ${restarts} owners began again\n${simulation.failureReport()}`
    )
  }
  if (!crashes && world.acts.lost > 0)
    throw new Error(`seed ${seed}: ${world.acts.lost} states were lost without a crash\n${simulation.failureReport()}`)
  return { seed, acts: world.acts.count, handedOver: world.acts.handedOver, lost: world.acts.lost }
}
