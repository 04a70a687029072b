/**
 * The I/O shell around the pure membership machine: feeds it messages, link events and timer ticks, and performs its
 * effects.
 *
 * Inputs are applied in arrival order, and records are written in the order requested. A machine has one member ID. A
 * rejoining process gets a new machine, and anything addressed to the old machine is dropped.
 *
 * Owns: the transport's membership channel, its timers, and the disk writes.
 */
import { ADVICE } from './base/advice.ts'
import type { MemberStorage } from './view-change/storage.ts'
import { type MachineInput, type MachineComponents, MembershipMachine } from './member/machine.ts'
import type { StartMarks } from './model/start-marks.ts'
import { Counters } from './protocol/counters.ts'
import type { DurableRecord, MembershipEffect } from './protocol/effects.ts'
import type { DecodedConfigurationSnapshot } from './protocol/snapshot.ts'
import { CHANNELS, type Address, type CancelTimer, type Environment, type Remote } from './environment/environment.ts'
import { LogThrottle } from './environment/log-throttle.ts'
import { ResolutionMeter, timerResolutionMs } from './environment/timer-resolution.ts'
import { MembershipError } from './base/errors.ts'
import { type MembershipMessage, validateMessage, toWire } from './protocol/messages.ts'

/** Effects that the runner performs itself. */
type RunnerEffectKind = 'persist' | 'send' | 'send-to-all' | 'reply' | 'info' | 'warn' | 'wake'

/** An effect that the runner hands to `Membership`. */
export type ReportedEffect<State> = Exclude<MembershipEffect<State>, { kind: RunnerEffectKind }>

export interface MachineRunnerCallbacks<State> {
  report(effect: ReportedEffect<State>): void
  /** Called for each valid message from a process that listens. */
  heard(from: Address): void
  /** Called when it would be unsafe to continue. */
  halt(error: Error): void
}

export class MachineRunner<State> {
  readonly #environment: Pick<Environment, 'clock' | 'transport' | 'log'>
  /** Shared by all machines that this process runs. */
  readonly counters = new Counters()
  /** The latest configuration that was read from storage or is being written to it. */
  stored: DecodedConfigurationSnapshot<State> | undefined
  /** Passed to each machine. */
  marks: StartMarks | undefined
  readonly #storage: MemberStorage<State> | undefined
  readonly #callbacks: MachineRunnerCallbacks<State>
  readonly #lines: LogThrottle
  /** Also serves the other users of the clock. */
  readonly #resolution: ResolutionMeter
  #machine: MembershipMachine<State> | undefined
  /** Pending inputs. A listener that calls back during an input appends here instead of re-entering the machine. */
  readonly #inputs: { machine: MembershipMachine<State>; input: MachineInput }[] = []
  #running = false
  #stopped = false
  #cancelWake: CancelTimer = () => {}
  #removeLinkListener: () => void = () => {}
  /** Addresses with an open connection. Replayed to each new machine. */
  readonly #links = new Set<Address>()
  /** The tail of the write queue. Writes run one at a time. */
  #writes: Promise<void> = Promise.resolve()

  constructor(
    environment: Pick<Environment, 'clock' | 'transport' | 'log'>,
    storage: MemberStorage<State> | undefined,
    callbacks: MachineRunnerCallbacks<State>
  ) {
    this.#environment = environment
    this.#storage = storage
    this.#callbacks = callbacks
    this.#lines = new LogThrottle(environment)
    this.#resolution = new ResolutionMeter(environment.clock)
  }

  /** The current machine. Undefined before the start and while waiting to rejoin. */
  get machine(): MembershipMachine<State> | undefined {
    return this.#machine
  }

  /** Number of open connections, including those of clients. */
  get linksOpen(): number {
    return this.#links.size
  }

  get stopped(): boolean {
    return this.#stopped
  }

  /** Starts to listen to the transport. */
  attach(): void {
    const { transport } = this.#environment
    transport.receive(CHANNELS.membership, (message, remote) => {
      this.#receive(message, remote)
    })
    this.#removeLinkListener = transport.onLink(event => {
      this.counters.links[event.kind]++
      if (event.kind === 'opened') this.#links.add(event.address)
      else if (event.kind === 'closed') this.#links.delete(event.address)
      this.apply({ kind: 'link', event })
    })
  }

  /** Replaces the current machine by a new one. */
  run(components: MachineComponents<State>): void {
    const { transport } = this.#environment
    const sinceProgressMs = transport.sinceProgressMs?.bind(transport)
    this.#machine = new MembershipMachine({
      ...components,
      counters: this.counters,
      marks: this.marks,
      sinceProgressMs
    })
    for (const address of this.#links) this.apply({ kind: 'link', event: { kind: 'opened', address } })
  }

  /** Discards the current machine. `run` may start another. */
  drop(): void {
    this.#cancelWake()
    this.#machine = undefined
  }

  /** Stops permanently. Writes that have not started are skipped. */
  stop(): void {
    this.#stopped = true
    this.drop()
    this.#resolution.stop()
    this.#removeLinkListener()
  }

  /** Resolves when all writes requested so far have finished. */
  async written(): Promise<void> {
    await this.#writes
  }

  apply(input: MachineInput): void {
    if (this.#machine === undefined) return
    this.#inputs.push({ machine: this.#machine, input })
    if (this.#running) return
    this.#running = true
    try {
      for (let next = this.#inputs.shift(); next !== undefined; next = this.#inputs.shift()) {
        if (next.machine === this.#machine) this.#step(next.machine, next.input)
      }
    } finally {
      this.#running = false
      this.#inputs.length = 0
    }
  }

  #receive(raw: unknown, remote: Remote): void {
    let message: MembershipMessage
    try {
      message = validateMessage(raw)
    } catch (error) {
      if (!(error instanceof MembershipError)) throw error
      this.counters.messagesRefused++
      remote.reportInvalid?.()
      this.#lines.write(
        'warn',
        { from: remote.address, reason: error.message, next: ADVICE.matchVersions },
        'dropped an invalid message'
      )
      return
    }
    this.counters.messagesReceived[message.kind]++
    if (remote.address !== undefined) this.#callbacks.heard(remote.address)
    this.apply({ kind: 'message', peer: remote, message })
  }

  #step(machine: MembershipMachine<State>, input: MachineInput): void {
    let effects: MembershipEffect<State>[]
    try {
      effects = machine.apply(this.#environment.clock.now(), input)
    } catch (cause) {
      // An assertion failed, so the machine's state can no longer be trusted.
      this.#callbacks.halt(cause instanceof Error ? cause : new Error(String(cause)))
      return
    }
    for (const effect of effects) {
      if (this.#machine !== machine) return
      this.#perform(machine, effect)
    }
  }

  #perform(machine: MembershipMachine<State>, effect: MembershipEffect<State>): void {
    const { transport, clock, log } = this.#environment
    switch (effect.kind) {
      case 'persist':
        this.#persist(machine, effect.token, effect.record)
        break
      case 'send':
        this.counters.messagesSent[effect.message.kind]++
        transport.send(effect.to, CHANNELS.membership, toWire(effect.message))
        break
      case 'send-to-all':
        this.counters.messagesSent[effect.message.kind] += effect.to.length
        transport.sendToAll(effect.to, CHANNELS.membership, toWire(effect.message))
        break
      case 'reply':
        this.counters.messagesSent[effect.message.kind]++
        ;(effect.peer as Remote).reply(toWire(effect.message))
        break
      case 'info':
      case 'warn':
        log[effect.kind](effect.fields, effect.message)
        break
      case 'wake':
        this.#cancelWake()
        this.#cancelWake = clock.setTimer(Math.max(0, effect.atMs - clock.now()), () => {
          if (this.#machine !== machine) return
          this.#resolution.fired(clock.now() - effect.atMs)
          machine.timerResolutionMs = timerResolutionMs(clock)
          this.apply({ kind: 'tick' })
        })
        break
      default:
        this.#callbacks.report(effect)
    }
  }

  #persist(machine: MembershipMachine<State>, token: number, record: DurableRecord<State>): void {
    const storage = this.#storage
    if (record.kind === 'configuration') this.stored = record
    const done = (): void => {
      if (this.#machine === machine) this.apply({ kind: 'persisted', token })
    }
    if (storage === undefined) {
      done()
      return
    }
    this.#writes = this.#writes.then(async () => {
      if (this.#stopped) return
      try {
        await storage.write(record)
        this.counters.recordsWritten++
      } catch (cause) {
        this.#callbacks.halt(
          new MembershipError('MEMBERSHIP_STORAGE_FAILED', 'A membership record could not be written to disk.', {
            cause
          })
        )
        return
      }
      done()
    })
  }
}
