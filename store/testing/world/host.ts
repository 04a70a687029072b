/**
 * A simulated host: a name, a clock, disks that outlive its processes, and at most one running process.
 *
 * Owns: its disks and its process.
 */
import type {
  CancelTimer,
  Clock,
  Database,
  Environment,
  Log,
  SeededRandom,
  Transport
} from '../../../membership/environment/index.ts'
import type { Disk } from './disk.ts'
import { SimulatedLevel } from './database.ts'
import type { EventOwner, SimulatedEvent } from './event-queue.ts'
import { SimulatedMachine } from './machine.ts'
import type { Scheduler, SimulatedNetwork } from './network.ts'
import { SimulatedTransport } from './transport.ts'

/**
 * Each process's monotonic clock starts at a random value below this, which exposes code that compares the clocks of
 * different processes.
 */
const CLOCK_ORIGIN_MAX_MS = 1_000_000

export interface HostOptions {
  /**
   * Whether the host's transport listens, with the host's name as its address.
   * @default true
   */
  readonly listen?: boolean
  /**
   * How fast the host's clock runs. At 1.01 it gains 10 ms per second.
   * @default 1
   */
  readonly clockRate?: number
  /**
   * Another host's machine, whose clocks and boot ID this host shares. Reboot it only by crashing all its hosts.
   * @default a machine of its own
   */
  readonly machine?: SimulatedMachine
}

export interface CrashOptions {
  /**
   * Simulates a power failure: peers see no connection close, and the host does not respond until it restarts.
   * @default false
   */
  readonly silent?: boolean
  /**
   * Whether the machine reboots, so that unsynced writes may be lost. False simulates a killed process on a machine
   * that keeps running.
   * @default true
   */
  readonly losesUnsynced?: boolean
}

interface HostComponents {
  readonly scheduler: Scheduler
  /** Drops the pending events of a dead process. */
  readonly release: (process: EventOwner) => void
  readonly network: SimulatedNetwork
  readonly random: SeededRandom
  readonly createDisk: (name: string) => Disk
}

/** A process on a host, from its start to its crash. */
class SimulatedProcess implements EventOwner {
  alive = true
  paused = false
  /** The true time at which the machine was suspended. Its monotonic clock is stopped until it resumes. */
  suspendedAtMs: number | undefined
  /** The total time spent suspended. */
  suspendedMs = 0
  readonly held: SimulatedEvent[] = []
  /** That of the environment, and those of the clients in this process. */
  readonly transports: SimulatedTransport[]
  /** Dropped at the crash. The network may keep a dead process, whose clock keeps the work of its last turn. */
  environment: Environment | undefined

  constructor(host: SimulatedHost, { scheduler, network, random }: HostComponents) {
    const { name, listens } = host
    const address = listens ? name : undefined
    const transport = new SimulatedTransport({ name, host: name, address }, this, network, scheduler)
    this.transports = [transport]
    this.environment = {
      clock: this.#clock(host, scheduler, random.below(CLOCK_ORIGIN_MAX_MS)),
      random,
      transport,
      // The cast is needed because abstract-level's types are invariant in the database's own class.
      storage: directory => new SimulatedLevel(host.disk(directory), this) as unknown as Database,
      log: this.#log(host.name, scheduler)
    }
  }

  #clock(host: SimulatedHost, scheduler: Scheduler, originMs: number): Clock {
    const startedAtMs = scheduler.nowMs
    const rate = host.clockRate
    /**
     * The latest deadline whose timer has fired. `now` never returns less, because code that saw an earlier time would
     * re-arm its timer forever without true time advancing.
     */
    let firedMs = -Infinity
    const now = (): number =>
      Math.max(firedMs, originMs + ((this.suspendedAtMs ?? scheduler.nowMs) - startedAtMs - this.suspendedMs) * rate)
    const afterTurn = (callback: () => void): void => {
      if (this.alive) scheduler.schedule(0, this, callback)
    }
    return {
      now,
      wallNow: () => host.machine.wallMs,
      uptimeMs: () => host.machine.uptimeMs,
      afterTurn,
      afterTask: afterTurn,
      // A timer with slack always fires as late as it is allowed to.
      setTimer: (delayMs, callback, slackMs = 0): CancelTimer => {
        if (!this.alive) return () => {}
        const dueMs = now() + Math.max(0, delayMs) + slackMs
        let event: SimulatedEvent
        const arm = (): void => {
          event = scheduler.schedule((dueMs - now()) / rate, this, fire)
          event.isTimer = true
        }
        // Re-arm if the clock was suspended in the meantime, but not for a rounding error.
        const fire = (): void => {
          if (now() < dueMs - 1e-3) {
            arm()
            return
          }
          firedMs = Math.max(firedMs, dueMs)
          callback()
        }
        arm()
        return () => {
          event.run = undefined
        }
      }
    }
  }

  #log(name: string, scheduler: Scheduler): Log {
    const at =
      (level: string): Log['info'] =>
      (fields, message) => {
        if (this.alive) scheduler.trace(name, `${level}: ${message} ${describe(fields)}`)
      }
    return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  }
}

/** Formats the fields of a log line. Omits error stacks, whose file paths would make the trace machine-dependent. */
function describe(fields: Readonly<Record<string, unknown>>): string {
  return JSON.stringify(fields, (_name, value: unknown) => {
    if (value instanceof Error) return `${value.name}: ${value.message}`
    return typeof value === 'bigint' ? value.toString() : value
  })
}

export class SimulatedHost {
  readonly name: string
  readonly listens: boolean
  readonly machine: SimulatedMachine
  readonly #components: HostComponents
  readonly #disks = new Map<string, Disk>()
  #process: SimulatedProcess | undefined
  #runs = 0
  #clients = 0

  constructor(name: string, components: HostComponents, options: HostOptions) {
    this.name = name
    this.listens = options.listen ?? true
    this.machine = options.machine ?? new SimulatedMachine(name, components.scheduler, options.clockRate ?? 1)
    this.#components = components
  }

  get running(): boolean {
    return this.#process !== undefined
  }

  get paused(): boolean {
    return this.#process?.paused ?? false
  }

  get clockRate(): number {
    return this.machine.clockRate
  }

  /** The offset of the wall clock from true time. */
  get wallOffsetMs(): number {
    return this.machine.wallOffsetMs
  }

  /** Changes after each crash that may lose unsynced writes. */
  get bootId(): string {
    return this.machine.bootId
  }

  /** The environment of the running process. Starts a process if none is running. */
  get environment(): Environment {
    return (this.#process ?? this.#startProcess()).environment!
  }

  #startProcess(): SimulatedProcess {
    const { scheduler, network, random } = this.#components
    this.#runs++
    network.setPoweredOff(this.name, false)
    scheduler.trace(this.name, `start ${this.#runs}`)
    this.#process = new SimulatedProcess(this, {
      ...this.#components,
      random: random.fork(`${this.name} run ${this.#runs}`)
    })
    return this.#process
  }

  /**
   * Starts a new process on the same disks.
   * @throws {Error} if a process is running
   */
  restart(): Environment {
    if (this.#process !== undefined) throw new Error(`${this.name} is already running`)
    return this.#startProcess().environment!
  }

  /**
   * Returns a function that creates transports for clients in the running process. They share the host's network
   * faults, and pause and die with that process.
   */
  clientTransports(): () => Transport {
    const { scheduler, network } = this.#components
    const process = this.#process ?? this.#startProcess()
    return () => {
      const identity = { name: `${this.name} client ${++this.#clients}`, host: this.name, address: undefined }
      const transport = new SimulatedTransport(identity, process, network, scheduler)
      process.transports.push(transport)
      return transport
    }
  }

  /** Kills the process immediately. Its timers, messages and storage operations never complete. */
  crash(options: CrashOptions = {}): void {
    const process = this.#process
    if (process === undefined) return
    const { scheduler, network } = this.#components
    const silent = options.silent ?? false
    scheduler.trace(this.name, silent ? 'loses power' : 'crash')
    if (silent) network.setPoweredOff(this.name, true)
    process.alive = false
    process.held.length = 0
    process.environment = undefined
    this.#process = undefined
    for (const transport of process.transports) transport.die(silent)
    const losesUnsynced = options.losesUnsynced ?? true
    if (losesUnsynced) this.machine.reboot()
    for (const disk of this.#disks.values()) disk.crash(losesUnsynced)
    this.#components.release(process)
  }

  /** Holds the process's timers, messages and storage operations until `resume`. Its clock keeps running. */
  pause(): void {
    if (this.#process === undefined || this.#process.paused) return
    this.#components.scheduler.trace(this.name, 'pause')
    this.#process.paused = true
  }

  /** Like `pause`, but also stops the monotonic clock, as when a machine sleeps. */
  suspend(): void {
    const process = this.#process
    if (process === undefined || process.paused) return
    const { scheduler } = this.#components
    scheduler.trace(this.name, 'suspend')
    process.paused = true
    process.suspendedAtMs = scheduler.nowMs
  }

  /** Steps the wall clock to the given offset from true time. */
  setWallClock(offsetMs: number): void {
    this.#components.scheduler.trace(this.name, `wall clock off by ${offsetMs.toFixed(0)} ms`)
    this.machine.wallOffsetMs = offsetMs
  }

  /** Ends a pause. As in Node.js, the overdue timers run before the process reads its sockets or finishes disk work. */
  resume(): void {
    const process = this.#process
    if (process === undefined || !process.paused) return
    const { scheduler } = this.#components
    scheduler.trace(this.name, 'resume')
    process.paused = false
    if (process.suspendedAtMs !== undefined) process.suspendedMs += scheduler.nowMs - process.suspendedAtMs
    process.suspendedAtMs = undefined
    for (const event of process.held.splice(0).sort((a, b) => Number(b.isTimer) - Number(a.isTimer)))
      scheduler.schedule(0, process, () => event.run?.()).isTimer = event.isTimer
  }

  /** Has the running process write to a directory's disk without changing its database. */
  writeScratch(directory: string, sync: boolean): Promise<void> {
    return this.disk(directory).write(this.#process!, [], sync)
  }

  /** Returns the disk for a directory, creating it on first use. */
  disk(directory: string): Disk {
    return this.#disks.getOrInsertComputed(directory, () => this.#components.createDisk(`${this.name}:${directory}`))
  }

  /**
   * Attaches a disk from another host.
   * @throws {Error} if a process is running
   */
  mount(directory: string, disk: Disk): void {
    if (this.#process !== undefined) throw new Error(`${this.name} is still running`)
    this.#disks.set(directory, disk)
  }

  /**
   * Detaches a disk so that another host can mount it.
   * @throws {Error} if a process is running
   */
  unmount(directory: string): Disk {
    if (this.#process !== undefined) throw new Error(`${this.name} is still running`)
    const disk = this.disk(directory)
    this.#disks.delete(directory)
    return disk
  }

  /**
   * Discards all disks, as if the machine had been replaced.
   * @throws {Error} if a process is running
   */
  wipe(): void {
    if (this.#process !== undefined) throw new Error(`${this.name} is still running`)
    this.#disks.clear()
  }

  /** Resets the connections to one host, or to all hosts. */
  breakLinks(to?: string): void {
    const { network } = this.#components
    for (const end of this.#process?.transports.flatMap(transport => transport.connections()) ?? [])
      if (to === undefined || end.peerHost === to) network.reset(end)
  }
}
