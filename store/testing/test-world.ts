/**
 * The public interface to the simulator: a whole cluster in one process, with a simulated clock, network and disks, and
 * faults that a test injects.
 *
 * Virtual time advances only inside `run`, as fast as the CPU allows. The same seed and the same program always produce
 * the same run.
 *
 * Owns: the simulation, and the nodes and clients that it creates.
 */
import {
  type Environment,
  guardedLog,
  isAddress,
  type Log,
  type Transport
} from '../../membership/environment/index.ts'
import { describeValue } from '../../membership/base/index.ts'
import { callSignal, optionChecks } from '../base/validation.ts'
import { StoreError } from '../base/errors.ts'
import { foreignOptions, refuseUnknownOptions } from '../client/base/options.ts'
import { Client } from '../client/client.ts'
import type { AnyCommands } from '../client/requests/commands.ts'
import type { ConnectOptions } from '../client/connect.ts'
import { waitOnNode } from '../launch/node-wait.ts'
import { hostInOwnThread } from '../server/indexes/declared/host.ts'
import { StoreNode } from '../server/node/node.ts'
import type { NodeOptions } from '../server/node/setup/options.ts'
import { checkPlugins, type NodeComponents, type StartPlugins } from '../server/node/setup/plugins.ts'
import { ReadinessProbe } from '../http/reports/health.ts'
import { OwnClient } from '../http/own-client.ts'
import { type CoterieNode, resolveFold, TRANSPORT_OPTIONS } from '../launch/start.ts'
import { type Disk, DISK_DEFAULTS, type DiskOptions } from './world/disk.ts'
import { type LinkFaults, type LinkShape, NO_FAULTS } from './world/faults.ts'
import type { SimulatedHost } from './world/host.ts'
import type { SharedLink } from './world/link.ts'
import { IndexFiles, refuseIndexModules } from './world/index-files.ts'
import { Simulation } from './world/simulation.ts'

/** Options for `createTestWorld`. */
export interface TestWorldOptions {
  /**
   * Latency and faults for the whole network.
   * @default 0.5 to 1 ms of latency, and no faults
   */
  readonly network?: Partial<LinkFaults> | undefined
  /**
   * The speed of all disks.
   * @default a synced write takes 0.5 to 1.5 ms
   */
  readonly disk?: Partial<DiskOptions> | undefined
}

/** Options for `TestWorld.crash`. */
export interface CrashKind {
  /**
   * Simulates a power failure instead of killing the process. Peers see no connection close, and unsynced writes may be
   * lost.
   * @default false
   */
  readonly power?: boolean | undefined
}

/** A machine of a test world: its name, or a client that runs on it. */
export type Machine = string | Pick<Client, 'view' | 'close'>

/** The options of `connect` that abstract-level handles. */
const LEVEL_OPTIONS = ['keyEncoding', 'valueEncoding', 'createIfMissing', 'errorIfExists', 'passive']

const PORT = 7000
const DIRECTORY = 'data'
const LIMIT_MS = 600_000

/** The process in which a client runs. */
interface ClientProcess extends Pick<Environment, 'clock' | 'random'> {
  readonly machine: string
  readonly seeds: readonly string[]
  readonly transport: Transport | (() => Transport)
  /** Writes to the world's trace. */
  readonly trace: Log
  /** The user's log, unless the client has its own. */
  readonly log?: Log | undefined
}

const addressOf = (name: string): string => `${name}:${PORT}`

/** True once a node has begun to close, which it also does after it has left. */
const isClosed = (node: CoterieNode): boolean => node.stopped.aborted && node.status().state === 'closed'

/** @throws {StoreError} STORE_INVALID_OPTIONS */
function checkName(name: unknown): void {
  if (typeof name !== 'string' || !isAddress(addressOf(name)))
    optionChecks.fail(`a machine name must be a valid host name, such as node-1, not ${describeValue(name)}`)
}

/** Returns a log that writes to the world's trace, and to the user's log if there is one. */
function bothLogs(trace: Log, own: Log | undefined): Log {
  if (own === undefined) return trace
  const logs = [trace, guardedLog(own)]
  const at =
    (level: keyof Log): Log['info'] =>
    (fields, message) => {
      for (const log of logs) log[level](fields, message)
    }
  return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
}

/** Checks that the settings have the same names and types as their defaults, and drops undefined settings. */
function checkSettings<Settings extends object>(
  given: Partial<Settings>,
  defaults: Settings,
  what: string
): Partial<Settings> {
  optionChecks.names(given ?? null, Object.keys(defaults), 'option', `${what}.`)
  const known = Object.entries(given).filter(([, value]) => value !== undefined)
  for (const [name, value] of known) {
    if (typeof defaults[name as keyof Settings] === 'boolean') optionChecks.boolean(value, `${what}.${name}`)
    else optionChecks.number(value, `${what}.${name}`, 0, name.endsWith('Probability') ? 1 : Infinity)
  }
  return Object.fromEntries(known) as Partial<Settings>
}

const checkFaults = (faults: Partial<LinkFaults>, what: string): Partial<LinkFaults> =>
  checkSettings(faults, NO_FAULTS, what)

/**
 * A deterministic simulation of machines, a network and disks. It runs in virtual time, and lets a test inject faults.
 * Create it with `createTestWorld`.
 */
export class TestWorld {
  readonly #simulation: Simulation
  readonly #nodes = new Map<string, CoterieNode>()
  /** The names of all machines used so far. */
  readonly #machines = new Set<string>()
  /** The environments of the processes in which a node has been started. */
  readonly #usedProcesses = new WeakSet<Environment>()
  /** The `directory` with which each machine's node was last started. */
  readonly #directories = new Map<string, string>()
  /** The directories that belong to a cluster, whose number of partitions a restart must not contradict. */
  readonly #joined = new Set<string>()
  readonly #clientHosts = new Map<string, SimulatedHost>()
  readonly #clientNames = new WeakMap<object, string>()
  readonly #warnedSettings = new Set<string>()
  readonly #indexFiles = new IndexFiles()
  #running = false

  /** @internal */
  constructor(seed: number, { network = {}, disk = {} }: TestWorldOptions) {
    this.#simulation = new Simulation({
      seed,
      network: checkFaults(network, 'network'),
      disk: checkSettings(disk, DISK_DEFAULTS, 'disk'),
      replay: `createTestWorld(${seed})`
    })
  }

  // Time and randomness

  /** Milliseconds of virtual time since the world was created. */
  get now(): number {
    return this.#simulation.nowMs
  }

  /**
   * Returns a random number in [0, 1), determined by the seed. Use it instead of `Math.random` to keep runs
   * reproducible.
   */
  random(): number {
    return this.#simulation.random.next()
  }

  /** Resolves after `ms` milliseconds of virtual time. */
  sleep(ms: number): Promise<void> {
    optionChecks.number(ms, 'ms', -Infinity)
    return new Promise(resolve => {
      this.#simulation.clock.setTimer(ms, resolve)
    })
  }

  /**
   * Advances virtual time until `work` settles, and returns its result. Time stands still outside `run`, so await
   * nodes, clients and `sleep` only inside `work`.
   * @param limitMs the virtual time after which the run fails; ten minutes by default
   * @throws the error that `work` throws, or an error with the seed and the last events if the run hangs or an
   * invariant fails
   */
  async run<Result>(work: () => Promise<Result>, limitMs = LIMIT_MS): Promise<Result> {
    optionChecks.callable(work, 'work', 'returns a promise')
    optionChecks.number(limitMs, 'limitMs', 0)
    if (this.#running) throw new Error('the world is already running: await each run() before starting the next')
    this.#running = true
    try {
      return await this.#simulation.settle(Promise.resolve(work()), limitMs)
    } finally {
      this.#running = false
    }
  }

  /** Registers an invariant. `check` is called after every event, and the run fails if it throws. */
  always(check: () => void): void {
    optionChecks.callable(check, 'check', 'throws if something is wrong')
    this.#simulation.addInvariant(check)
  }

  /** The most recent events, one line each. */
  get trace(): readonly string[] {
    return this.#simulation.log
  }

  /** A hash of all events so far. Two runs are identical if their digests are equal. */
  get digest(): string {
    return this.#simulation.traceDigest
  }

  // Processes

  /**
   * Starts a node on the machine `name`, or restarts it there with its existing disk. If no node is running, the node
   * bootstraps a cluster. Otherwise it joins the running nodes. A restart follows a crash, a `close()` or a failed
   * start, and is always a new process, so your own code in the machine's `environment` stops.
   *
   * The clients from the node's `connect` run in its process. They share its network faults, except on the way to the
   * node itself, and pause and crash with it.
   * @param options the same as for `startNode` from `coterie`. The options of the real network, such as `http`, have
   * nothing to act on here, and cause a warning.
   * @param plugins the same as for `startNode`. `tls` only causes a warning. A `storage` or `transport` replaces the
   * simulated disk or network, so it must not wait for real I/O, and faults do not reach it.
   * @throws {StoreError} STORE_INVALID_OPTIONS if `name` is not a valid host name, or its node is already running
   */
  async startNode(name: string, options: Partial<NodeOptions> = {}, plugins: StartPlugins = {}): Promise<CoterieNode> {
    optionChecks.record(options, 'options')
    const { signal, ...nodePlugins } = optionChecks.record(plugins, 'plugins') as StartPlugins
    // Whatever is not named here goes to StoreNode, which rejects unknown components. So nothing is dropped.
    const { storage, transport, log, tls, placement, fold, ...components } = checkPlugins(nodePlugins)
    const agreedState = resolveFold({ fold, placement })
    refuseIndexModules(components.indexes)
    const host = this.#host(name)
    const previous = this.#nodes.get(name)
    if (previous !== undefined && isClosed(previous)) await previous.close()
    const running = [...this.#nodes].filter(([, node]) => !isClosed(node)).map(([name]) => name)
    if (running.includes(name)) optionChecks.fail(`node ${name} is already running`)
    const others = running.map(addressOf)
    // A node closes the transport of its process, so the next node needs a new process.
    if (host.running && this.#usedProcesses.has(host.environment)) host.crash({ losesUnsynced: false })
    const simulated = host.running ? host.environment : host.restart()
    const environment = {
      ...simulated,
      storage: storage ?? simulated.storage,
      transport: transport ?? simulated.transport,
      log: bothLogs(simulated.log, log)
    }
    const unused = TRANSPORT_OPTIONS.filter(option => options[option] !== undefined && options[option] !== false)
    this.#warnUnused([...unused, ...(tls === undefined ? [] : ['tls'])], log)
    const { directory = DIRECTORY } = options
    const writeScratch = storage === undefined ? host.writeScratch.bind(host) : undefined
    const indexDirectory = (path: string): string => this.#indexFiles.pathOf(path, name)
    const { clock, random, log: trace } = simulated
    const ownTransport = host.clientTransports()
    const connect = async <K, V, C>(given: ConnectOptions<K, V> = {}): Promise<Client<K, V, C>> => {
      if (isClosed(node)) throw new StoreError('STORE_CLOSED', 'the node is closed')
      this.#checkClientOptions(given)
      const seeds = [addressOf(name)]
      return await this.#openClient({ machine: name, seeds, clock, random, transport: ownTransport, trace, log }, given)
    }
    const probe = new ReadinessProbe(
      async () => {
        const client = new OwnClient({
          clock: environment.clock,
          status: () => node.status(),
          connect: () => connect()
        })
        return (await client.report().finally(() => client.close())).partitionStates
      },
      () => node.checkDisk()
    )
    const location = `${name}:${directory}`
    const founding = this.#joined.has(location) ? { found: true } : { found: true, partitions: 16 }
    const node: CoterieNode = Object.assign(
      new StoreNode(
        {
          environment,
          bootId: host.bootId,
          writeScratch,
          indexDirectory,
          indexHost: hostInOwnThread,
          fold: agreedState,
          ...components
        } as NodeComponents,
        {
          ...(others.length === 0 ? founding : { seeds: others }),
          ...options,
          ...Object.fromEntries(unused.map(option => [option, undefined])),
          directory,
          listen: addressOf(name)
        }
      ),
      {
        connect,
        readiness: () => probe.check(node.status()),
        waitFor: (...args: Parameters<CoterieNode['waitFor']>) => waitOnNode(node, environment.clock, ...args),
        kill: async () => {
          if (this.#nodes.get(name) === node) this.crash(name)
        }
      }
    )
    node.on('view-change', ({ state }) => {
      this.#joined.add(location)
      probe.changeView(state.placement)
    })
    this.#usedProcesses.add(simulated)
    this.#nodes.set(name, node)
    this.#directories.set(name, directory)
    try {
      await node.start(signal)
    } catch (error) {
      if (this.#nodes.get(name) === node) this.#nodes.delete(name)
      throw error
    }
    return node
  }

  /** Warns once about each setting that configures the real network. */
  #warnUnused(settings: readonly string[], log: Log | undefined): void {
    for (const setting of settings) {
      if (this.#warnedSettings.has(setting)) continue
      this.#warnedSettings.add(setting)
      const message = `${setting} has no effect in a test world, whose network is simulated`
      if (log === undefined) process.emitWarning(message, 'StoreWarning')
      else guardedLog(log).warn({}, message)
    }
  }

  /**
   * Bootstraps a cluster with one node on each of the named machines.
   * @param options apply to the first node only
   * @param plugins apply to every node
   */
  async startCluster(
    names: readonly string[],
    options: Partial<NodeOptions> = {},
    plugins: StartPlugins = {}
  ): Promise<CoterieNode[]> {
    optionChecks.list(names, 'names', Infinity, checkName)
    if (names.length === 0) optionChecks.fail('names is empty: name at least one node')
    const first = this.startNode(
      names[0]!,
      { expect: names.length, replicas: Math.min(3, names.length), ...options },
      plugins
    )
    return await Promise.all([first, ...names.slice(1).map(name => this.startNode(name, {}, plugins))])
  }

  /**
   * Connects a client on a new machine. Client machines are named `client-1`, `client-2` and so on.
   * @param options the same as for `connect` from `coterie`. The options of the real network, such as `tls`, only cause
   * a warning.
   */
  async connect<K = string, V = string, C = AnyCommands>(options: ConnectOptions<K, V> = {}): Promise<Client<K, V, C>> {
    this.#checkClientOptions(options)
    const machine = `client-${this.#clientHosts.size + 1}`
    const host = this.#simulation.host(machine, { listen: false })
    this.#clientHosts.set(machine, host)
    const { clock, random, transport, log: trace } = host.environment
    const seeds = [...this.#nodes.keys()].map(addressOf)
    return await this.#openClient({ machine, seeds, clock, random, transport, trace }, options)
  }

  #checkClientOptions<K, V>(options: ConnectOptions<K, V>): void {
    refuseUnknownOptions(options)
    callSignal(options)
    const { transport: _transport, log, signal: _signal, ...rest } = options
    this.#warnUnused(
      Object.keys(foreignOptions(rest)).filter(
        option => !LEVEL_OPTIONS.includes(option) && Reflect.get(rest, option) !== undefined
      ),
      log
    )
  }

  async #openClient<K, V, C>(where: ClientProcess, options: ConnectOptions<K, V>): Promise<Client<K, V, C>> {
    const { machine, seeds, clock, random, trace } = where
    const { transport = where.transport, log = where.log, signal: _, ...rest } = options
    const signal = callSignal(options)
    const client = new Client<K, V, C>(
      { transport, clock, random, log: bothLogs(trace, log), signal },
      { ...rest, seeds }
    )
    this.#clientNames.set(client, machine)
    await client.open()
    return client
  }

  /**
   * Returns a machine's simulated clock, random generator, transport, storage and log, for running your own code on it.
   */
  environment(name: string): Environment {
    return this.#host(name).environment
  }

  #host(name: string): SimulatedHost {
    checkName(name)
    const client = this.#clientHosts.get(name)
    if (client !== undefined) return client
    this.#machines.add(name)
    return this.#simulation.host(addressOf(name))
  }

  /**
   * Returns a machine that has been used before, so that a misspelt name is an error rather than a fault without
   * effect.
   */
  #existingHost(machine: Machine): SimulatedHost {
    const name = this.#nameOf(machine)
    const known = [...this.#machines, ...this.#clientHosts.keys()]
    if (!known.includes(name))
      optionChecks.fail(`there is no machine '${name}' yet; known machines: ${known.join(', ') || 'none'}`)
    return this.#host(name)
  }

  #nameOf(machine: Machine): string {
    if (machine instanceof Client)
      return this.#clientNames.get(machine) ?? optionChecks.fail('the client is not from this world')
    checkName(machine)
    return machine as string
  }

  // Faults

  /**
   * Kills the process of a node or a client immediately. Use `startNode` to restart a node on the same disk. A crashed
   * client sends nothing more and releases no locks, and its operations never settle, so do not await them.
   */
  crash(machine: Machine, kind: CrashKind = {}): void {
    optionChecks.names(kind ?? null, ['power'])
    const { power = false } = kind
    optionChecks.boolean(power, 'power')
    const host = this.#existingHost(machine)
    this.#nodes.delete(this.#nameOf(machine))
    host.crash({ silent: power, losesUnsynced: power })
  }

  /**
   * Suspends the process of a node or a client until `resume`, like SIGSTOP or a blocked event loop. As in Node.js, its
   * overdue timers then run before the messages and disk results that have arrived meanwhile.
   */
  pause(machine: Machine): void {
    this.#existingHost(machine).pause()
  }

  /**
   * Resumes a process that `pause` suspended. As in Node.js, its overdue timers run before it receives the messages
   * that have arrived meanwhile.
   */
  resume(machine: Machine): void {
    this.#existingHost(machine).resume()
  }

  /**
   * Partitions the network: drops all messages between the groups, in both directions. Groups may include client names.
   * Machines that are in no group are unaffected.
   */
  partition(...groups: readonly (readonly string[])[]): void {
    for (const group of groups) optionChecks.list(group, 'a group', Infinity, checkName)
    this.#simulation.network.faults.partition(...groups.map(names => names.map(name => this.#networkName(name))))
  }

  /**
   * Injects network faults such as latency or loss. By default they apply to all messages.
   * @param from limits the faults to messages that this machine sends
   * @param to limits the faults to messages that this machine receives
   */
  disturb(faults: Partial<LinkFaults>, from?: string, to?: string): void {
    const known = checkFaults(faults, 'faults')
    const table = this.#simulation.network.faults
    if (from !== undefined && to !== undefined) table.setLink(this.#networkName(from), this.#networkName(to), known)
    else if (from !== undefined) table.setEgress(this.#networkName(from), known)
    else if (to !== undefined) table.setIngress(this.#networkName(to), known)
    else table.setEverywhere(known)
  }

  /**
   * Connects two groups of machines by one link, like two sites. All messages between the groups share its bandwidth,
   * and queue when it is full. It replaces earlier links between these machines. Groups may include client names.
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  link(one: readonly string[], other: readonly string[], shape: LinkShape): SharedLink {
    for (const group of [one, other]) optionChecks.list(group, 'a group', Infinity, checkName)
    for (const name of one) if (other.includes(name)) optionChecks.fail(`${name} cannot be on both sides of a link`)
    const { latencyMs, jitterMs, bandwidthBytesPerMs } = NO_FAULTS
    return this.#simulation.network.link(
      one.map(name => this.#networkName(name)),
      other.map(name => this.#networkName(name)),
      checkSettings(shape, { latencyMs, jitterMs, bandwidthBytesPerMs }, 'shape')
    )
  }

  #networkName(name: string): string {
    checkName(name)
    return /^client-\d+$/.test(name) ? name : addressOf(name)
  }

  /** Removes all network faults and partitions. Links, and the latency and bandwidth of the whole network, remain. */
  heal(): void {
    this.#simulation.network.faults.heal()
  }

  /** Returns a node's disk, which you can make slow (`slowness`) or full (`full`), or make fail (`failNextWrite()`). */
  disk(name: string): Disk {
    return this.#host(name).disk(this.#directories.get(name) ?? DIRECTORY)
  }
}

/**
 * Creates a deterministic simulation for testing a cluster, and your code on it, under faults.
 * @param seed a non-negative integer. The same seed and the same test produce the same run.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function createTestWorld(seed: number, options: TestWorldOptions = {}): TestWorld {
  optionChecks.integer(seed, 'seed', 0, Number.MAX_SAFE_INTEGER)
  optionChecks.names(options, ['network', 'disk'])
  return new TestWorld(seed, options)
}
