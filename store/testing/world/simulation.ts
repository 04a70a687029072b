/**
 * A deterministic simulation of a whole cluster in one process, with virtual time, a simulated network and simulated
 * disks.
 *
 * All promises that an event resolves run before the next event, so asynchronous code behaves as it does in production.
 * The same seed and the same program produce a byte-identical trace.
 *
 * Owns: virtual time, all hosts, and the trace.
 */
import {
  type Address,
  type CancelTimer,
  type Clock,
  type Environment,
  nextTurn,
  afterMicrotasks,
  SeededRandom
} from '../../../membership/environment/index.ts'
import { Disk, DISK_DEFAULTS, type DiskOptions } from './disk.ts'
import { EventQueue, type EventOwner, type SimulatedEvent } from './event-queue.ts'
import { FaultTable, type LinkFaults } from './faults.ts'
import { SimulatedHost, type HostOptions } from './host.ts'
import { SimulatedNetwork } from './network.ts'
import { Trace } from './trace.ts'

export interface SimulationOptions {
  /** Determines every random choice. */
  readonly seed: number
  /** The initial faults of the whole network. Change them later through `network.faults`. */
  readonly network?: Partial<LinkFaults>
  /** The speed and faults of every disk. */
  readonly disk?: Partial<DiskOptions>
  /** @default 3000 */
  readonly connectTimeoutMs?: number
  /**
   * Whether a silent connection is replaced transparently, as the production transport does. Other transports need not.
   * @default true
   */
  readonly renewsConnections?: boolean
  /**
   * Runs events back to back without letting promises run in between. This is faster, but is only valid if the
   * simulated code never awaits.
   * @default false
   */
  readonly synchronous?: boolean
  /**
   * The command that replays this simulation, printed on failure.
   * @default a vitest command with the seed in TEST_SEED
   */
  readonly replay?: string
  /**
   * How many recent trace lines to keep. Infinity keeps all.
   * @default 200
   */
  readonly traceLines?: number
}

interface SimulationRunOptions {
  /**
   * Stops before virtual time passes this.
   * @default Infinity
   */
  readonly untilMs?: number
  /** Stops when this returns true. It is polled every `everyMs` of virtual time. */
  readonly until?: () => boolean
  /** @default 1 */
  readonly everyMs?: number
  /**
   * The run fails after this many events.
   * @default 20,000,000
   */
  readonly maxEvents?: number
}

/** Why a run stopped: `until` returned true, `untilMs` was reached, or no events were left. */
type RunEnd = 'condition' | 'time' | 'idle'

const EVENTS_MAX = 20_000_000
const SETTLE_LIMIT_MS = 600_000
/** Yield to the real event loop after this many events, so that the test runner's timeouts can fire. */
const EVENTS_PER_TURN = 1000

export class Simulation {
  readonly seed: number
  /** Randomness for the test itself, such as which host to crash and when. */
  readonly random: SeededRandom
  /** True time, which no host can see. */
  readonly clock: Clock
  readonly network: SimulatedNetwork
  readonly #trace: Trace
  readonly #replay: string
  readonly #events = new EventQueue()
  readonly #hosts = new Map<string, SimulatedHost>()
  readonly #invariants: { readonly check: () => void; readonly everyMs: number; dueMs: number }[] = []
  readonly #synchronous: boolean
  readonly #diskOptions: DiskOptions
  readonly #diskRandom: SeededRandom
  readonly #hostRandom: SeededRandom
  #nowMs = 0
  #count = 0

  constructor(options: SimulationOptions) {
    this.seed = options.seed
    const root = new SeededRandom(options.seed)
    this.random = root.fork('test')
    this.#diskRandom = root.fork('disks')
    this.#hostRandom = root.fork('hosts')
    this.#replay =
      options.replay ?? `TEST_SEED=${options.seed} npx vitest run <this test's file> -t '<this test's name>'`
    this.#trace = new Trace(options.traceLines ?? 200)
    this.#synchronous = options.synchronous ?? false
    this.#diskOptions = { ...DISK_DEFAULTS, ...options.disk }
    const { connectTimeoutMs = 3000, renewsConnections = true } = options
    this.network = new SimulatedNetwork(
      this,
      root.fork('network'),
      new FaultTable(options.network ?? {}),
      connectTimeoutMs,
      renewsConnections
    )
    this.clock = {
      now: () => this.#nowMs,
      wallNow: () => this.#nowMs,
      setTimer: (delayMs, callback, slackMs = 0): CancelTimer => {
        const event = this.#events.add(this.#nowMs + Math.max(0, delayMs) + slackMs, undefined, callback)
        return () => {
          event.run = undefined
        }
      }
    }
  }

  get nowMs(): number {
    return this.#nowMs
  }

  get eventCount(): number {
    return this.#count
  }

  /**
   * Runs a callback after a delay in true time. It is dropped if the owner has died, and held while the owner is
   * paused.
   */
  schedule(delayMs: number, owner: EventOwner | undefined, run: () => void): SimulatedEvent {
    return this.#events.add(this.#nowMs + delayMs, owner, run)
  }

  /** Returns the host with the given name, which is also its address. Creates it on first use. */
  host(name: Address, options: HostOptions = {}): SimulatedHost {
    let host = this.#hosts.get(name)
    if (host === undefined) {
      host = new SimulatedHost(
        name,
        {
          scheduler: this,
          release: process => this.#events.release(process),
          network: this.network,
          random: this.#hostRandom,
          createDisk: name => new Disk(name, this.#diskOptions, this, this.#diskRandom.fork(name))
        },
        options
      )
      this.#hosts.set(name, host)
    }
    return host
  }

  /** All hosts, in order of creation. */
  get hosts(): SimulatedHost[] {
    return [...this.#hosts.values()]
  }

  /** Returns the environment of a host's process, starting the process if necessary. */
  environment(name: Address, options: HostOptions = {}): Environment {
    return this.host(name, options).environment
  }

  /** Returns the environment of a process that does not listen. */
  client(name: string): Environment {
    return this.host(name, { listen: false }).environment
  }

  disk(name: Address, directory: string): Disk {
    return this.host(name).disk(directory)
  }

  /** Calls `check` after every event, or at most once per `everyMs`. The run fails if it throws. */
  addInvariant(check: () => void, everyMs = 0): void {
    this.#invariants.push({ check, everyMs, dueMs: this.#nowMs })
  }

  trace(host: string, what: string): void {
    this.#trace.add(this.#nowMs, host, what)
  }

  /** SHA-256 of the whole trace so far. */
  get traceDigest(): string {
    return this.#trace.digest()
  }

  /** The last lines of the trace. */
  get log(): string[] {
    return this.#trace.lines()
  }

  /**
   * Runs events in order of virtual time.
   * @throws {Error} with replay instructions, and the original error as its cause, if an event or an invariant throws
   */
  async run(options: SimulationRunOptions = {}): Promise<RunEnd> {
    const { untilMs = Infinity, until, everyMs = 1, maxEvents = EVENTS_MAX } = options
    const lastCount = this.#count + maxEvents
    let nextPollMs = this.#nowMs
    // Let any asynchronous work that the caller started run first.
    await nextTurn()
    for (;;) {
      const next = this.#events.peek()
      if (until !== undefined && (next === undefined || next.timeMs >= nextPollMs)) {
        if (until()) return 'condition'
        nextPollMs = (next?.timeMs ?? this.#nowMs) + everyMs
      }
      if (next === undefined || next.timeMs > untilMs) {
        if (untilMs !== Infinity) this.#nowMs = Math.max(this.#nowMs, untilMs)
        return next === undefined ? 'idle' : 'time'
      }
      if (this.#count >= lastCount) throw this.#failure(new Error(`The run did not finish within ${maxEvents} events`))
      this.#events.pop()
      const { owner } = next
      if (next.run === undefined || owner?.alive === false) continue
      if (owner?.paused === true) {
        owner.held.push(next)
        continue
      }
      this.#nowMs = next.timeMs
      this.#count++
      try {
        next.run()
        if (this.#count % EVENTS_PER_TURN === 0) await nextTurn()
        else if (!this.#synchronous) await afterMicrotasks()
        if (this.#invariants.length > 0) this.#checkInvariants()
      } catch (error) {
        throw this.#failure(error)
      }
    }
  }

  #checkInvariants(): void {
    for (const invariant of this.#invariants) {
      if (this.#nowMs < invariant.dueMs) continue
      invariant.dueMs = this.#nowMs + invariant.everyMs
      invariant.check()
    }
  }

  async runFor(durationMs: number): Promise<void> {
    await this.run({ untilMs: this.#nowMs + durationMs })
  }

  /**
   * Runs until a promise settles, and returns its result.
   * @param limitMs the virtual time after which an unsettled promise is an error
   */
  async settle<Result>(promise: Promise<Result>, limitMs = SETTLE_LIMIT_MS): Promise<Result> {
    let settled = false
    const done = (): void => {
      settled = true
    }
    promise.then(done, done)
    const end = await this.run({ untilMs: this.#nowMs + limitMs, until: () => settled, everyMs: 0 })
    if (!settled)
      throw this.#failure(
        new Error(
          end === 'idle'
            ? 'No events are left, but the promise has not settled'
            : `The promise has not settled after ${limitMs} ms`
        )
      )
    return await promise
  }

  #failure(cause: unknown): Error {
    const what = cause instanceof Error ? cause.message : String(cause)
    return new Error(`${what}\n${this.failureReport()}`, { cause })
  }

  /** Returns the last events and the command that replays this seed. */
  failureReport(): string {
    const lines = this.log.slice(-40).map(line => `  ${line}`)
    return [
      `Simulation with seed ${this.seed} at ${this.#nowMs.toFixed(3)} ms, after ${this.#count} events. Replay it:`,
      `  ${this.#replay}`,
      'Last events:',
      ...lines
    ].join('\n')
  }
}
