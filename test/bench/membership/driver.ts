/**
 * A lightweight deterministic driver that runs thousands of membership state machines in virtual time.
 *
 * The full simulator runs the production shells, with their promises, and copies every message. This driver instead
 * feeds inputs directly to `MembershipMachine` and executes its effects. Records are durable immediately, and messages
 * are passed by reference without validation. It throws if two processes ever see different configurations for one
 * epoch.
 *
 * Owns: virtual time, the processes, and a record of the configurations that each saw.
 */
import { createHash } from 'node:crypto'
import type { BroadcasterFactory } from '../../../membership/dissemination/broadcaster.ts'
import type { ClusterId, Configuration, Member, MemberId, StoreId } from '../../../membership/model/configuration.ts'
import type { DetectorFactory } from '../../../membership/detection/detector.ts'
import { windowedPing } from '../../../membership/detection/windowed-ping.ts'
import type { MembershipEffect } from '../../../membership/protocol/effects.ts'
import type { LinkEvent } from '../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { gossip } from '../../../membership/dissemination/gossip.ts'
import { type MachineInput, MembershipMachine } from '../../../membership/member/machine.ts'
import type { ConsensusMessage } from '../../../membership/protocol/consensus-messages.ts'
import type { MembershipMessage, PackedConsensus } from '../../../membership/protocol/messages.ts'
import { type MembershipTuning, resolveOptions } from '../../../membership/model/options.ts'
import type { Explanation, ViewChange } from '../../../membership/protocol/view-change.ts'
import { EventQueue, type SimulatedEvent } from '../../../store/testing/world/event-queue.ts'
import { type Host, Links } from './links.ts'
import { Traffic } from './traffic.ts'

export interface DriverOptions {
  readonly seed: number
  /** The initial cluster size. */
  readonly nodes: number
  /**
   * The maximum number of processes, including later joiners.
   * @default nodes
   */
  readonly processes?: number
  readonly tuning?: Partial<MembershipTuning>
  /** How many of the first processes vote. The rest are agents. By default all vote. */
  readonly voters?: number
  /** @default gossip */
  readonly broadcaster?: BroadcasterFactory
  /** @default windowedPing, as in the paper, regardless of membership's own default */
  readonly detector?: DetectorFactory
  /**
   * Whether all pairs are connected from the start.
   * @default false
   */
  readonly meshed?: boolean
  /**
   * Whether to encode messages in order to count their bytes, which costs about as much as handling them. @default
   * false
   */
  readonly countBytes?: boolean
}

/** Records that a process installed a configuration. */
export interface Sighting {
  readonly atMs: number
  readonly process: number
  readonly epoch: number
  readonly size: number
}

/** The view change of one epoch. */
export interface Step {
  readonly epoch: number
  readonly configuration: Configuration
  readonly joined: readonly Member[]
  readonly removed: readonly Member[]
  /** When the first process, and the latest so far, installed it. */
  readonly firstMs: number
  lastMs: number
  /** How many processes have installed it. */
  seen: number
  /** The explanation from the first process that installed it. */
  readonly reason: Explanation
}

export class Process implements Host {
  readonly index: number
  readonly address: string
  readonly self: Member
  readonly core: MembershipMachine<undefined>
  readonly paused = false
  readonly held: SimulatedEvent[] = []
  alive = true
  dark = false
  ingressLoss = 0
  egressLoss = 0
  configuration: Configuration | undefined
  /** Set once the process learns that it has been removed. */
  removed = false
  wake: SimulatedEvent | undefined
  readonly #driver: Driver
  readonly tick: () => void

  constructor(driver: Driver, index: number, self: Member, core: MembershipMachine<undefined>) {
    this.#driver = driver
    this.index = index
    this.self = self
    this.address = self.address
    this.core = core
    this.tick = () => {
      driver.feed(this, { kind: 'tick' })
    }
  }

  deliver(from: Host, message: MembershipMessage): void {
    this.#driver.feed(this, { kind: 'message', peer: (from as Process).peer, message })
  }

  linkEvent(kind: LinkEvent['kind'], peer: Host): void {
    this.#driver.feed(this, { kind: 'link', event: { kind, address: peer.address } })
  }

  /** How other state machines identify this process. */
  get peer(): { readonly address: string; readonly connectionId: number } {
    return (this.#peer ??= { address: this.address, connectionId: this.index })
  }

  #peer: { readonly address: string; readonly connectionId: number } | undefined
}

/** Restores the fields that `packed-messages.ts` omits from votes. In production, message validation does this. */
function restored(message: MembershipMessage | PackedConsensus): MembershipMessage {
  return message.kind === 'consensus'
    ? { ...message, message: { ...message.position, ...message.message } as ConsensusMessage }
    : message
}

export class Driver {
  readonly random: SeededRandom
  readonly traffic: Traffic
  readonly processes: Process[] = []
  readonly sightings: Sighting[] = []
  /** By epoch. */
  readonly steps = new Map<number, Step>()
  /** Warnings from the state machines, for debugging. */
  readonly warnings: string[] = []
  nowMs = 0
  eventCount = 0
  readonly #options: DriverOptions
  readonly #queue = new EventQueue()
  readonly #links: Links
  readonly #byAddress = new Map<string, Process>()
  readonly #digest = createHash('sha256')
  readonly #ids: SeededRandom

  constructor(options: DriverOptions) {
    this.#options = options
    const root = new SeededRandom(options.seed)
    this.random = root.fork('scenario')
    this.#ids = root.fork('ids')
    this.traffic = new Traffic(options.processes ?? options.nodes)
    this.#links = new Links(this, this.#queue, root.fork('network'), this.traffic, options.meshed ?? false)
  }

  /** SHA-256 over the time, process and configuration of every view change so far. */
  get digest(): string {
    return this.#digest.copy().digest('hex')
  }

  /** Schedules a callback at `timeMs`, or now if that has passed. */
  at(timeMs: number, run: () => void): void {
    this.#queue.add(Math.max(timeMs, this.nowMs), undefined, run)
  }

  /**
   * Starts a process that either bootstraps the cluster or joins through `seed`.
   * @param expect see MembershipOptions.expect
   */
  start(role: 'found' | 'join', expect?: number, seed = this.processes[0]): Process {
    const index = this.processes.length
    const { tuning = {}, broadcaster = gossip, detector = windowedPing, voters = Infinity } = this.#options
    const address = `10.${index >> 16}.${(index >> 8) & 255}.${index & 255}:7000`
    const id = this.#ids.id()
    const self: Member = {
      id: id as MemberId,
      address,
      storeId: id as StoreId,
      incarnation: 1,
      metadata: { zone: '', weight: 1, tags: {} },
      metadataVersion: 0,
      ...(index < voters ? {} : { role: 'agent' as const })
    }
    const seeds = role === 'found' ? [] : [seed!.address]
    const options = resolveOptions({
      joinTimeoutMs: 3_600_000,
      ...tuning,
      clusterName: 'bench',
      seeds,
      found: role === 'found',
      ...(expect === undefined ? {} : { expect })
    })
    const core = new MembershipMachine<undefined>({ self, options, fold: undefined, detector, broadcaster })
    const process = new Process(this, index, self, core)
    this.processes.push(process)
    this.#byAddress.set(address, process)
    if (role === 'found') this.feed(process, { kind: 'found', clusterId: this.#ids.id() as ClusterId, seeds })
    else this.feed(process, { kind: 'join', clusterId: undefined, seeds, timeoutMs: options.joinTimeoutMs })
    return process
  }

  /**
   * Kills a process.
   * @param silent simulates a power failure, so that peers see no connection close
   */
  crash(process: Process, silent = false): void {
    process.alive = false
    process.dark = silent
    this.#links.abandon(process)
  }

  /** Runs until `untilMs`, or until `until` returns true. Returns whether it did. */
  run(untilMs: number, until?: () => boolean, everyMs = 5): boolean {
    let nextPollMs = this.nowMs
    for (;;) {
      const next = this.#queue.peek()
      if (until !== undefined && (next === undefined || next.timeMs >= nextPollMs)) {
        if (until()) return true
        nextPollMs = (next?.timeMs ?? this.nowMs) + everyMs
      }
      if (next === undefined || next.timeMs > untilMs) {
        this.nowMs = untilMs
        return false
      }
      this.#queue.pop()
      if (next.run === undefined || next.owner?.alive === false) continue
      this.nowMs = next.timeMs
      this.eventCount++
      next.run()
    }
  }

  /** Returns whether all the processes have the same configuration, with exactly `size` members. */
  agreed(processes: readonly Process[], size: number): boolean {
    const first = processes[0]?.configuration
    return first?.members.length === size && processes.every(({ configuration }) => configuration?.id === first.id)
  }

  /** Applies an input, then the inputs that its effects produce, in order. */
  feed(process: Process, input: MachineInput): void {
    const inputs: MachineInput[] = [input]
    for (let next = inputs.shift(); next !== undefined; next = inputs.shift()) {
      for (const effect of process.core.apply(this.nowMs, next)) this.#perform(process, effect, inputs)
    }
  }

  #perform(process: Process, effect: MembershipEffect<undefined>, inputs: MachineInput[]): void {
    switch (effect.kind) {
      case 'persist':
        inputs.push({ kind: 'persisted', token: effect.token })
        break
      case 'send':
        this.#send(process, effect.to, effect.message, this.#encode(effect.message, false))
        break
      case 'reply':
        this.#send(process, effect.peer.address!, effect.message, this.#encode(effect.message, false))
        break
      case 'send-to-all': {
        const encoded = this.#encode(effect.message, true)
        const message = restored(effect.message)
        for (const to of effect.to) this.#send(process, to, message, encoded)
        break
      }
      case 'wake':
        if (process.wake !== undefined) process.wake.run = undefined
        process.wake = this.#queue.add(effect.atMs, process, process.tick)
        break
      case 'view-change':
        this.#saw(process, effect.change)
        break
      case 'removed':
        process.removed = true
        break
      case 'info':
        break
      case 'warn':
        this.warnings.push(`${process.address} ${effect.message} ${JSON.stringify(effect.fields)}`)
        break
      case 'refused':
      case 'spent':
      case 'halt':
        throw new Error(`${process.address} stopped at ${this.nowMs} ms: ${effect.error.message}`, {
          cause: effect.error
        })
      case 'proposal':
      case 'confirmed':
      case 'status':
      case 'updated':
      case 'left':
        break
    }
  }

  #encode(message: MembershipMessage | PackedConsensus, shared: boolean): Uint8Array | undefined {
    return this.#options.countBytes === true ? this.traffic.encode(message, shared) : undefined
  }

  #send(from: Process, to: string, message: MembershipMessage, encoded: Uint8Array | undefined): void {
    const target = this.#byAddress.get(to)
    if (target === undefined) return
    const bytes = encoded === undefined ? 0 : this.traffic.bytesBetween(from.index, target.index, encoded)
    this.#links.send(from, target, message, bytes)
  }

  #saw(process: Process, { configuration, joined, removed, reason }: ViewChange<undefined>): void {
    const { epoch, id, members } = configuration
    process.configuration = configuration
    this.sightings.push({ atMs: this.nowMs, process: process.index, epoch, size: members.length })
    this.#digest.update(`${this.nowMs} ${process.index} ${epoch} ${id}\n`)
    const step = this.steps.get(epoch)
    if (step === undefined) {
      this.steps.set(epoch, {
        epoch,
        configuration,
        joined,
        removed,
        firstMs: this.nowMs,
        lastMs: this.nowMs,
        seen: 1,
        reason
      })
    } else {
      if (step.configuration.id !== id)
        throw new Error(
          `two configurations in epoch ${epoch}: ${step.configuration.id} and ${id} at ${process.address}`
        )
      step.lastMs = this.nowMs
      step.seen++
    }
  }
}
