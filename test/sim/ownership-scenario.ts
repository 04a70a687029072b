/**
 * One random life of the core that decides who owns the partitions of a service, from one seed, without a store: a register answers reads and
 * conditional writes, each of which takes effect at one moment between question and answer, or long after the asker gave up.
 *
 * Processes hang, are suspended, cut off, crash and return with clocks that run at different rates. They hear of the members late, and are told wrong
 * ones. Somebody deletes the records. In every second life nobody has witnesses. At every moment at most one process that runs may own a partition,
 * and a state that is handed over is what the last owner left.
 */
import type { StoreId } from '../../membership/model/configuration.ts'
import type { Clock } from '../../membership/environment/environment.ts'
import { validateServiceMessage } from '../../store/protocol/service-messages.ts'
import type { Moment } from '../../store/service/lease.ts'
import { Ownership, type OwnershipEffect, type OwnershipInput } from '../../store/service/ownership.ts'
import { checkRecord, checkSession, type OwnerRecord, type Seen, type SessionRecord, type SessionSeen, type WriteResult } from '../../store/service/record.ts'
import type { SimulatedHost } from '../kit/world/host.ts'
import { Simulation } from '../kit/world/simulation.ts'
import { Acts, OwnerCode } from './simulated-owners.ts'

const PARTITIONS = 4
const PROCESSES = 4
const LEASE_MS = 2000
/** The longest time that the user's code takes to end. */
const ENDING_MS_MAX = 3000
const TICK_MS = LEASE_MS / 32

interface Entry { readonly version: number, readonly record: OwnerRecord, readonly state: Uint8Array | undefined }

/** The store: what happens to it happens at one moment. Records are checked as their readers would check them. */
class Register {
  readonly entries = new Map<number, Entry>()
  readonly sessions = new Map<StoreId, SessionSeen>()
  #version = 0

  seen (partition: number): Seen {
    const entry = this.entries.get(partition)
    return { version: entry?.version ?? 0, record: entry?.record }
  }

  writeSession (storeId: StoreId, record: SessionRecord, ifVersion?: number): WriteResult {
    if (ifVersion !== undefined && (this.sessions.get(storeId)?.version ?? 0) !== ifVersion) return 'conflict'
    this.sessions.set(storeId, { version: ++this.#version, record: checkSession(record) })
    return this.#version
  }

  write (partition: number, ifVersion: number, record: OwnerRecord, state: Uint8Array | undefined): WriteResult {
    if ((this.entries.get(partition)?.version ?? 0) !== ifVersion) return 'conflict'
    this.entries.set(partition, { version: ++this.#version, record: checkRecord(record), state })
    return this.#version
  }
}

/** One run of a process. */
class Process {
  readonly host: SimulatedHost
  readonly core: Ownership
  readonly #world: OwnershipWorld
  readonly #clock: Clock
  readonly #self: StoreId
  readonly #code: OwnerCode
  closed = false

  constructor (world: OwnershipWorld, host: SimulatedHost, leaseMs: number) {
    this.#world = world
    this.host = host
    this.#clock = host.environment.clock
    this.#code = new OwnerCode(world.acts, this.#clock, world.simulation.random, ENDING_MS_MAX, input => { this.apply(input) })
    this.#self = host.name as StoreId
    this.core = new Ownership({ self: this.#self, partitions: PARTITIONS, leaseMs })
    this.#tick()
  }

  get #moment (): Moment { return { now: this.#clock.now(), wall: this.#clock.wallNow() } }

  owns (partition: number): boolean { return this.core.owns(this.#moment, partition) }

  #tick (): void {
    this.apply({ kind: 'tick' })
    this.#code.act(partition => this.owns(partition))
    if (!this.closed) this.#clock.setTimer(TICK_MS, () => { this.#tick() })
  }

  apply (input: OwnershipInput): void {
    if (this.closed) return
    for (const effect of this.core.apply(this.#moment, input)) this.#carryOut(effect)
  }

  /** Asks the register, and hears the answer after a while, if ever. */
  #ask <T> (act: () => T, heard: (result: T | undefined) => void): void {
    const { simulation } = this.#world
    const { random } = simulation
    let waiting = true
    const hear = (result: T | undefined): void => {
      if (!waiting) return
      waiting = false
      heard(result)
    }
    const delay = (): number => random.chance(this.#world.slowness) ? random.between(100, 4 * LEASE_MS) : random.between(0.2, 4)
    this.#clock.setTimer(LEASE_MS, () => { hear(undefined) })
    simulation.schedule(delay(), undefined, () => {
      if (this.#world.cutOff.has(this.#self)) return
      const result = act()
      simulation.schedule(delay(), undefined, () => { this.#clock.setTimer(0, () => { hear(result) }) })
    })
  }

  #carryOut (effect: OwnershipEffect): void {
    const { register } = this.#world
    switch (effect.kind) {
      case 'register': {
        const session = this.#world.newSession()
        this.#ask(() => register.writeSession(this.#self, { id: session, witnesses: null }) as number, version => {
          if (version !== undefined) this.apply({ kind: 'registered', session, version })
        })
        return
      }
      case 'list-witnesses': {
        const { session, version, witnesses } = effect
        this.#ask(() => register.writeSession(this.#self, { id: session, witnesses }, version), result => {
          this.apply({ kind: 'witnesses-listed', session, result: result ?? 'unknown' })
        })
        return
      }
      case 'strike': {
        const { storeId, session, witness } = effect
        const struck = (result: number | 'unknown'): void => {
          this.apply({ kind: 'struck', storeId, session, result })
          for (const other of this.#world.processes.keys()) this.#world.send(other as StoreId, { kind: 'changed' })
        }
        this.#ask(() => register.sessions.get(storeId) ?? { version: 0, record: undefined }, seen => {
          if (seen?.record?.id !== session || seen.record.witnesses?.includes(witness) !== true) {
            struck(seen?.version ?? 'unknown')
            return
          }
          const witnesses = seen.record.witnesses.filter(other => other !== witness)
          this.#ask(() => register.writeSession(storeId, { id: session, witnesses }, seen.version), result => {
            struck(typeof result === 'number' ? result : 'unknown')
          })
        })
        return
      }
      case 'ask-witness': {
        const { to, request } = effect
        validateServiceMessage({ ...request, service: 'any', kind: 'ask-lease', storeId: this.#self, now: 0, wall: 0 })
        this.#world.send(to, { kind: 'lease-asked', from: this.#self, request })
        return
      }
      case 'grant': {
        const { to, session, witness, asked } = effect
        this.#world.send(to, { kind: 'lease-granted', session, witness, asked })
        return
      }
      case 'read': {
        const asked = this.#moment
        const all = effect.partitions === 'all'
        const partitions = effect.partitions === 'all' ? Array.from({ length: PARTITIONS }, (_, partition) => partition) : effect.partitions
        const act = (): OwnershipInput => {
          const records = partitions.map(partition => [partition, register.seen(partition)] as const)
          return { kind: 'read', asked, records, sessions: all ? new Map(register.sessions) : undefined }
        }
        this.#ask(act, input => { if (input !== undefined) this.apply(input) })
        return
      }
      case 'claim': {
        const { partition, record, hasState } = effect
        const asked = this.#moment
        // The state is read first, and the record is written then.
        this.#ask(() => hasState ? register.entries.get(partition) : undefined, entry => {
          if (hasState && entry?.version !== record.over) {
            this.apply({ kind: 'claimed', partition, asked, result: entry === undefined ? 'unknown' : 'conflict', state: undefined })
            return
          }
          this.#ask(() => register.write(partition, record.over, record, undefined), result => {
            this.apply({ kind: 'claimed', partition, asked, result: result ?? 'unknown', state: entry?.state })
          })
        })
        return
      }
      case 'free': {
        const { partition, token, record, state } = effect
        this.#ask(() => register.write(partition, token, record, state), result => {
          this.apply({ kind: 'freed', partition, result: result ?? 'unknown' })
        })
        return
      }
      case 'acquire': this.#code.begin(effect); return
      case 'release': this.#code.end(effect.partition); return
      case 'closed':
        this.closed = true
        register.sessions.delete(this.#self)
        return
      case 'tell': this.#world.send(effect.to, { kind: 'changed', partition: effect.partition }); return
      case 'stop': return
    }
  }
}

export class OwnershipWorld {
  readonly simulation: Simulation
  readonly register = new Register()
  readonly processes = new Map<string, Process>()
  /** Probability that the way to or from the register takes long. */
  slowness = 0
  /** Processes that neither the register nor others can hear. */
  readonly cutOff = new Set<StoreId>()
  readonly acts = new Acts(PARTITIONS, () => this.processes.values())
  #sessions = 0

  /** True if no process has witnesses: then the leases of the store are all that counts. */
  readonly #isUnwitnessed: boolean

  constructor (seed: number) {
    this.#isUnwitnessed = seed % 2 === 1
    this.simulation = new Simulation({ seed, synchronous: true })
    this.simulation.addInvariant(() => { this.acts.check() })
  }

  start (index: number): void {
    const { simulation } = this
    const name = `p${index}`
    // Rates differ by at most 4.9 %, half of what a lease allows.
    const host = simulation.host(name, { clockRate: 0.976 + 0.048 * (index / (PROCESSES - 1)) })
    const leaseMs = simulation.seed % 5 === 0 ? LEASE_MS + index * 501 : LEASE_MS
    this.processes.set(name, new Process(this, host, leaseMs))
  }

  newSession (): string { return `session ${++this.#sessions}` }

  /** Gives another process an input: soon, late or never, and perhaps after later ones. */
  send (to: StoreId, input: OwnershipInput): void {
    const { simulation, slowness } = this
    const { random } = simulation
    if (random.chance(slowness / 2) || this.cutOff.has(to) || (this.#isUnwitnessed && input.kind === 'lease-granted')) return
    simulation.schedule(random.chance(slowness) ? random.between(10, 2 * LEASE_MS) : random.between(0.2, 2), undefined, () => {
      const process = this.processes.get(to)
      if (process?.host.running === true) process.host.environment.clock.setTimer(0, () => { process.apply(input) })
    })
  }

  /** Tells every process who the members are; each hears it after a while. */
  announce (members: readonly string[], delayMaxMs: number): void {
    const { simulation } = this
    const input: OwnershipInput = { kind: 'members', members: members.map(storeId => ({ storeId: storeId as StoreId, incarnation: 0, weight: 1 })) }
    for (const process of this.processes.values()) {
      simulation.schedule(simulation.random.between(0, delayMaxMs), undefined, () => {
        if (!process.host.running || this.processes.get(process.host.name) !== process) return
        process.host.environment.clock.setTimer(0, () => { process.apply(input) })
      })
    }
  }
}

export interface OwnershipResult { readonly seed: number, readonly acts: number, readonly handedOver: number }

/** Runs one seed. @throws when two own one partition, a state is not the last one, or nobody owns a partition in the end */
export async function runOwnershipScenario (seed: number, durationMs = 60_000): Promise<OwnershipResult> {
  const world = new OwnershipWorld(seed)
  const { simulation, processes, register } = world
  const { random } = simulation
  const names = Array.from({ length: PROCESSES }, (_, index) => `p${index}`)
  for (const index of names.keys()) world.start(index)
  world.announce(names, 100)
  /** The cluster removes a process that does not answer, and takes it in again later. */
  const remove = (name: string): void => {
    simulation.clock.setTimer(random.between(0, 1500), () => { world.announce(names.filter(other => other !== name), 50) })
    simulation.clock.setTimer(random.between(1500, 5000), () => { world.announce(names, random.chance(0.5) ? 50 : 1000) })
  }
  while (simulation.nowMs < durationMs) {
    await simulation.runFor(random.between(50, 2500))
    const index = random.below(PROCESSES)
    const process = processes.get(names[index]!)!
    const { host } = process
    const choice = random.below(10)
    if (choice <= 2 && host.running && !host.paused) {
      const endMs = random.between(50, 8000)
      if (random.chance(0.4)) {
        // The cluster may have removed it before, and by mistake.
        const isFirst = random.chance(0.5)
        if (isFirst) world.announce(names.filter(name => name !== host.name), 20)
        if (isFirst) await simulation.runFor(random.between(5, 300))
        world.cutOff.add(host.name as StoreId)
        simulation.clock.setTimer(endMs, () => { world.cutOff.delete(host.name as StoreId) })
      } else {
        if (random.chance(0.5)) host.suspend()
        else host.pause()
        simulation.clock.setTimer(endMs, () => { host.resume() })
      }
      if (random.chance(0.7)) remove(host.name)
    } else if (choice === 3 && host.running) {
      host.crash()
      remove(host.name)
      simulation.clock.setTimer(random.between(10, 6000), () => {
        host.restart()
        world.start(index)
        world.announce(names, 500)
      })
    } else if (choice === 4 && host.running && !host.paused && !process.closed) {
      process.apply({ kind: 'close' })
      simulation.clock.setTimer(random.between(3000, 6000), () => {
        if (!host.running || processes.get(host.name) !== process || !process.closed) return
        world.start(index)
        world.announce(names, 500)
      })
    } else if (choice <= 7) {
      // Right or wrong: nothing but balance may depend on it.
      world.announce(names.filter(() => random.chance(0.7)), random.chance(0.5) ? 10 : 5000)
    } else if (choice === 8) {
      world.slowness = random.chance(0.5) ? 0 : random.next() ** 2 * 0.8
    } else if (seed % 5 !== 0 && random.chance(0.5)) {
      // With leases of different lengths nobody may delete records, since they say how long to wait.
      register.entries.clear()
      register.sessions.clear()
    }
  }
  world.slowness = 0
  world.cutOff.clear()
  await simulation.runFor(15_000)
  for (const [index, name] of names.entries()) if (processes.get(name)!.closed) world.start(index)
  world.announce(names, 10)
  await simulation.runFor(20_000)
  if (world.acts.owned().some(count => count !== PARTITIONS / PROCESSES)) {
    throw new Error(`seed ${seed}: in the end the processes own ${world.acts.owned().join()}\n${simulation.failureReport()}`)
  }
  return { seed, acts: world.acts.count, handedOver: world.acts.handedOver }
}
