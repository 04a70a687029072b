/**
 * The model of a service with data: which versions each row may have, and which machine is each partition's home.
 *
 * It learns only from the callers and from the user's callbacks, and never reads the record of homes. A violation fails
 * the simulation after the current event, because the service would swallow an error that a callback throws.
 */
import type { OwnershipContext } from '../../../../store/service/options.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { type Rows, UserStore } from './user-store.ts'

export interface Machine {
  readonly address: string
  readonly store: UserStore
}

/** One run of a program on a machine. */
export interface Server {
  readonly machine: Machine
  /** False while the process is paused, and once it has ended. */
  readonly isRunning: boolean
}

/** A row has one operation at a time, and the user's code ignores an operation whose caller has given up. */
export interface Operation {
  readonly id: number
  readonly partition: number
  readonly row: number
  readonly kind: 'put' | 'delete' | 'get'
  /** How often the partition had been lost when the operation ran. Undefined if it has not run. */
  losses?: number
}

/** One run of `export`, until its `import` has resolved. */
export interface Pass {
  readonly partition: number
  readonly isIncremental: boolean
  readonly startMs: number
  endMs: number
}

class Partition {
  /** The versions that each row may have, where undefined stands for an absent row. */
  readonly versions = new Map<number, Set<number | undefined>>()
  /** The machine that has last served or exported the partition, unless it has dropped it since. */
  home: Machine | undefined
  /** The machines that have completed an import from that home. */
  readonly arrivals = new Set<Machine>()
  latest: { readonly server: Server; readonly context: OwnershipContext } | undefined
  /** True if a machine that is given up may be the home. */
  mayBeLost = false
  losses = 0
  /** The machines that were given up while they were certainly the home. */
  readonly formerHomes = new Set<Machine>()

  /** Describes the first row that is wrong. */
  flawIn(rows: Rows): string | undefined {
    for (const row of new Set([...this.versions.keys(), ...rows.keys()])) {
      const allowed = this.versions.get(row) ?? new Set([undefined])
      if (!allowed.has(rows.get(row)))
        return `row ${row} is ${rows.get(row) ?? 'absent'}, not ${[...allowed].map(one => one ?? 'absent').join(' or ')}`
    }
    return undefined
  }
}

export const versionOf = ({ kind, id }: Operation): number | undefined => (kind === 'put' ? id : undefined)

export class HomesModel {
  readonly #simulation: Simulation
  readonly #partitions: Partition[]
  readonly #isToldOfLosses: boolean
  readonly #machines = new Map<string, Machine>()
  readonly #operations = new Map<number, Operation>()
  /** How often the operator has given up each machine. */
  readonly #giveUps = new Map<Machine, number>()
  #operationCount = 0
  #violation: Error | undefined
  readonly passes: Pass[] = []
  /** The number of times that a partition has changed its home with its data. */
  moves = 0

  /** @param isToldOfLosses true if the service has `acquire` */
  constructor(simulation: Simulation, partitions: number, isToldOfLosses: boolean) {
    this.#simulation = simulation
    this.#partitions = Array.from({ length: partitions }, () => new Partition())
    this.#isToldOfLosses = isToldOfLosses
    simulation.addInvariant(() => {
      if (this.#violation !== undefined) throw this.#violation
    })
  }

  fail(message: string): void {
    this.#violation ??= new Error(message)
  }

  machine(address: string): Machine {
    const machine = this.#machines.get(address) ?? { address, store: new UserStore(this.#partitions.length) }
    this.#machines.set(address, machine)
    return machine
  }

  get losses(): number {
    return this.#partitions.reduce((sum, { losses }) => sum + losses, 0)
  }

  // Callers

  /** Returns undefined if the row has an operation already. */
  begin(partition: number, row: number, kind: Operation['kind']): Operation | undefined {
    for (const other of this.#operations.values())
      if (other.partition === partition && other.row === row) return undefined
    const operation = { id: ++this.#operationCount, partition, row, kind }
    this.#operations.set(operation.id, operation)
    return operation
  }

  acknowledged(operation: Operation, answer: number | undefined): void {
    const { id, partition, row, kind, losses } = operation
    this.#operations.delete(id)
    const state = this.#partitions[partition]!
    if (losses === undefined) this.fail(`a ${kind} in partition ${partition} was acknowledged, and has not run`)
    if (losses !== state.losses) return
    if (!(state.versions.get(row) ?? new Set([undefined])).has(answer))
      this.fail(`row ${row} of partition ${partition} was read as ${answer ?? 'absent'}`)
    state.versions.set(row, new Set([answer]))
  }

  failed({ id, partition, kind, losses }: Operation, isDefinite: boolean): void {
    this.#operations.delete(id)
    if (isDefinite && losses !== undefined) this.fail(`a ${kind} in partition ${partition} ran, and failed as definite`)
  }

  // The user's code

  /** Returns the operation that a call is about to carry out, unless its caller has given up. */
  run(id: number): Operation | undefined {
    const operation = this.#operations.get(id)
    if (operation === undefined) return undefined
    const { partition, row, kind } = operation
    const { versions, losses } = this.#partitions[partition]!
    if (operation.losses !== undefined) this.fail(`a ${kind} in partition ${partition} ran twice`)
    operation.losses = losses
    if (kind !== 'get') versions.set(row, (versions.get(row) ?? new Set([undefined])).add(versionOf(operation)))
    return operation
  }

  acquires(server: Server, partition: number, context: OwnershipContext, isLost: boolean): void {
    if (context.signal.aborted) return
    const { machine } = server
    if (isLost && !this.#partitions[partition]!.mayBeLost)
      this.fail(`${machine.address} is told that partition ${partition} is lost, but its home was not given up`)
    if (isLost) this.#lose(machine, partition)
    this.#serves(server, partition, context)
  }

  calls(server: Server, partition: number, context: OwnershipContext): void {
    if (context.signal.aborted) return
    const { machine } = server
    const state = this.#partitions[partition]!
    const rows = machine.store.rows(partition)
    const startsEmpty = rows.size === 0 && state.flawIn(rows) !== undefined
    if (!this.#isToldOfLosses && state.mayBeLost && startsEmpty) this.#lose(machine, partition)
    this.#serves(server, partition, context)
    state.mayBeLost = this.#giveUps.has(machine)
  }

  #lose(machine: Machine, partition: number): void {
    const state = this.#partitions[partition]!
    const { home, arrivals } = state
    if (home !== undefined && home !== machine && arrivals.size === 0 && this.#giveUps.has(home))
      state.formerHomes.add(home)
    state.losses++
    state.versions.clear()
    state.home = undefined
  }

  #serves(server: Server, partition: number, context: OwnershipContext): void {
    const { address, store } = server.machine
    const state = this.#partitions[partition]!
    const { latest } = state
    if (latest !== undefined) {
      const isOther = latest.server !== server
      const other = latest.server.machine.address
      if (context.token < latest.context.token + Number(isOther))
        this.fail(
          `${address} serves partition ${partition} with token ${context.token}, after ${other} with ${latest.context.token}`
        )
      if (isOther && latest.server.isRunning && !latest.context.signal.aborted)
        this.fail(`two processes serve partition ${partition}: ${other} and ${address}`)
    }
    state.latest = { server, context }
    const flaw = state.flawIn(store.rows(partition))
    if (flaw !== undefined) this.fail(`${address} serves partition ${partition}, whose ${flaw}`)
    this.#isHome(server.machine, state)
  }

  #isHome(machine: Machine, state: Partition): void {
    if (state.home === machine) return
    if (state.arrivals.has(machine)) this.moves++
    state.home = machine
    state.arrivals.clear()
  }

  exports(machine: Machine, partition: number, isIncremental: boolean): void {
    const state = this.#partitions[partition]!
    this.passes.push({ partition, isIncremental, startMs: this.#simulation.nowMs, endMs: Infinity })
    // A machine that was given up may not know it yet.
    if (this.#giveUps.has(machine) || state.mayBeLost) return
    if (state.home !== machine && !state.arrivals.has(machine))
      this.fail(`a completed move runs again: ${machine.address} exports partition ${partition}, which has left it`)
    this.#isHome(machine, state)
  }

  imports({ address, store }: Machine, partition: number, isIncremental: boolean): void {
    if (!isIncremental && store.rows(partition).size + store.durableRows(partition).size > 0)
      this.fail(`${address} imports partition ${partition} on top of old rows`)
  }

  imported(machine: Machine, partition: number): void {
    const state = this.#partitions[partition]!
    state.arrivals.add(machine)
    state.mayBeLost ||= this.#giveUps.has(machine)
    const pass = this.passes.findLast(one => one.partition === partition)
    if (pass !== undefined) pass.endMs = this.#simulation.nowMs
  }

  drops(machine: Machine, partition: number): void {
    const state = this.#partitions[partition]!
    if (state.formerHomes.delete(machine) && this.#giveUps.get(machine) === 1)
      this.fail(`${machine.address} was given up, and drops partition ${partition} without the operator`)
    const isComplete = ({ store }: Machine): boolean => state.flawIn(store.durableRows(partition)) === undefined
    if (!state.mayBeLost && ![...this.#machines.values()].some(other => other !== machine && isComplete(other)))
      this.fail(`${machine.address} drops the only complete copy of partition ${partition}`)
    if (state.home === machine) state.home = undefined
    state.arrivals.delete(machine)
  }

  // The operator

  givesUp(machine: Machine): void {
    this.#giveUps.set(machine, (this.#giveUps.get(machine) ?? 0) + 1)
    for (const state of this.#partitions) state.mayBeLost ||= state.home === machine || state.arrivals.has(machine)
  }

  /** Describes a machine that holds rows of a partition whose home is another. */
  stray(): string | undefined {
    for (const [partition, { home }] of this.#partitions.entries()) {
      for (const machine of this.#machines.values()) {
        const { address, store } = machine
        if (machine !== home && store.rows(partition).size + store.durableRows(partition).size > 0)
          return `${address} holds rows of partition ${partition}, whose home is ${home?.address}`
      }
    }
    return undefined
  }
}
