/**
 * A simulated cluster of stores. It starts, crashes, restarts and stops nodes, and detects when the cluster is at rest.
 *
 * Owns its nodes, its clients and the oracle.
 */
import type { ViewChange } from '../../../../membership/index.ts'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import type { Environment } from '../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { CoreOptions } from '../../../../store/client/base/options.ts'
import { Client } from '../../../../store/client/client.ts'
import { hostInOwnThread } from '../../../../store/server/indexes/declared/host.ts'
import type { Indexes } from '../../../../store/server/indexes/definition.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import type { NodeComponents } from '../../../../store/server/node/setup/plugins.ts'
import type { DiskGauge } from '../../../../store/server/partitions/disk/disk-monitor.ts'
import type { AgreedState, AgreedStateFold } from '../../../../store/protocol/agreed-state.ts'
import { type LevelRange, LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import type { CrashOptions, SimulatedHost } from '../../../../store/testing/world/host.ts'
import type { SimulatedMachine } from '../../../../store/testing/world/machine.ts'
import { Simulation, type SimulationOptions } from '../../../../store/testing/world/simulation.ts'
import type { Commands } from '../../../../store/server/commands/command.ts'
import { BANK_COMMANDS } from '../scenarios/bank-commands.ts'
import { StoreOracle } from '../oracles/oracle.ts'
import { type Listener, Wiretap } from './wiretap.ts'
import { Machines } from './machines.ts'
import { PageOracle } from '../oracles/page-oracle.ts'
import { type SegmentWrite, SimulatedSegments } from './segments.ts'
import { ViewMemory } from '../../membership/view-memory.ts'

export interface StoreClusterOptions extends SimulationOptions {
  readonly partitions: number
  readonly replicas?: number
  /** Number of nodes that form the cluster. */
  readonly size: number
  readonly zones?: number
  /** The levels that the nodes offer. @default those of this release */
  readonly levels?: LevelRange | undefined
  /** @default that of the default placement strategy */
  readonly fold?: AgreedStateFold | undefined
  readonly replication?: NodeOptions['replication']
  /** Every start of a node draws its `logEntriesMax` from these, as in an upgrade or a rollback. */
  readonly logLengths?: readonly number[] | undefined
  /** @default 'sync' */
  readonly durability?: NonNullable<NodeOptions['durability']>
  /**
   * Makes segments behave like files (segments.ts).
   * @default segments are database records, as with a storage plugin
   */
  readonly segmentFiles?: boolean
  /**
   * The maximum drift between two nodes' clocks. Each host's rate is drawn once.
   * @default 2
   */
  readonly driftPercent?: number
  /** The error of a machine's wall clock at first, by the name of its first host. @default none */
  readonly clockErrorMs?: ((host: string) => number) | undefined
  /** Nodes with the same number share a machine. @default each node has its own */
  readonly machineOf?: (index: number) => number
  /** @default the default of the node's options */
  readonly clusterName?: string
  /**
   * Another cluster's simulation, to run beside it. The nodes then need other hosts.
   * @default a new simulation
   */
  readonly simulation?: Simulation
  /**
   * The host number of the first node. The others follow consecutively.
   * @default 0
   */
  readonly firstHost?: number
  /** Measures the disk of a node. @default disks are not measured */
  readonly gauge?: (index: number) => DiskGauge
  /** @default those of the bank */
  readonly commands?: Commands
  /** Returns the indexes for each start of a node. @default none */
  readonly indexes?: (index: number, environment: Environment) => Indexes
  /** Returns the real directory in which a node's indexes keep their files. @default they are in memory */
  readonly indexDirectory?: (index: number) => string
}

/** Hears of every node's view changes, and of every replica message before it is sent. */
export interface ClusterObserver {
  viewChanged(change: ViewChange<AgreedState>): void
  sent?(node: StoreNode, to: string, partition: number, message: GroupMessage): void
}

/** A node's address, unless it has moved. */
export const addressOf = (index: number): string => `10.1.0.${index + 1}:7000`

function onClockRead(environment: Environment, listener: () => void): Environment {
  const now = (): number => {
    listener()
    return environment.clock.now()
  }
  return { ...environment, clock: { ...environment.clock, now } }
}

export class StoreCluster {
  readonly simulation: Simulation
  readonly oracle: StoreOracle
  /** Checks every page that a client of this cluster receives. */
  readonly pages: PageOracle
  readonly machines: Machines
  readonly options: StoreClusterOptions
  /** The running nodes, by index. */
  readonly nodes = new Map<number, StoreNode>()
  /** Pending and finished starts, by index. Under faults, a start may fail or never finish. */
  readonly starts = new Map<number, Promise<void>>()
  /** By index, the levels that a node offers from its next start on, instead of `options.levels`. */
  readonly levels = new Map<number, LevelRange>()
  /** Called with every replica message before it is sent. */
  onMessage: (index: number, message: GroupMessage) => void = () => {}
  /** The same, with the message's destination. */
  onSent: (to: string, partition: number, message: GroupMessage) => void = () => {}
  readonly observers: ClusterObserver[] = []
  /** Number of runs that nodes have sent in blocks. */
  runsSent = 0
  /** The nodes that the test expects to fail. Any other failure ends the simulation. */
  readonly mayFail = new Set<number>()
  readonly failed = new Map<number, Error>()
  /** Called when an expected failure happens. */
  onFailure: (index: number) => void = () => {}
  readonly #failures: Error[] = []
  readonly #addresses = new Map<StoreId, string>()
  /** The addresses of the nodes that have moved, by index. */
  readonly #moved = new Map<number, string>()
  /** By the number that `machineOf` returns, or by the address of its only node. */
  readonly #machines = new Map<number | string, SimulatedMachine>()
  /** See segments.ts. */
  readonly #onlyCached = new Map<Disk, Set<SegmentWrite>>()
  readonly #views = new ViewMemory()
  readonly #wiretap = new Wiretap()
  readonly #logLengthRandom: SeededRandom
  #clients = 0

  constructor(options: StoreClusterOptions) {
    this.options = options
    this.#logLengthRandom = new SeededRandom(options.seed).fork('log lengths')
    this.simulation = options.simulation ?? new Simulation(options)
    this.machines = new Machines(this.simulation)
    this.oracle = new StoreOracle({
      nodes: () => this.nodes.values(),
      clock: node => this.simulation.host(node.address).environment.clock,
      disk: store => {
        const address = this.#addresses.get(store)
        return address === undefined ? undefined : this.simulation.host(address).disk('data').content
      },
      synced: store => {
        const address = this.#addresses.get(store)
        return address === undefined ? undefined : this.simulation.host(address).disk('data').synced
      }
    })
    this.pages = new PageOracle(this.oracle, error => this.#failures.push(error))
    this.simulation.addInvariant(() => {
      if (this.#failures.length > 0) throw this.#failures[0]!
      this.oracle.check()
    })
  }

  /** Creates a cluster and forms it. To prepare something before the nodes start, use the constructor and `form`. */
  static async formed(options: StoreClusterOptions): Promise<StoreCluster> {
    const cluster = new StoreCluster(options)
    await cluster.form()
    return cluster
  }

  /** Forms a cluster, writes keys with `fill`, and runs until it is at rest. */
  static async filled(options: StoreClusterOptions, keys: number, value: string): Promise<StoreCluster> {
    const cluster = await StoreCluster.formed(options)
    await cluster.fill(await cluster.connect(), keys, value)
    await cluster.rest()
    return cluster
  }

  /** The grace period that the nodes were given, or else the default that the manual states. */
  get graceMs(): number {
    return this.options.replication?.rereplicateAfterMs ?? 60_000
  }

  /** A node's current address. */
  addressOf(index: number): string {
    return this.#moved.get(index) ?? addressOf((this.options.firstHost ?? 0) + index)
  }

  addressOfStore(store: StoreId): string | undefined {
    return this.#addresses.get(store)
  }

  get driftPercent(): number {
    return this.options.driftPercent ?? 2
  }

  /** A node's host, whether or not the node runs. */
  host(index: number): SimulatedHost {
    const { seed, machineOf, clockErrorMs } = this.options
    const address = this.addressOf(index)
    const name = machineOf?.(index) ?? address
    const machine = this.#machines.get(name)
    if (machine !== undefined) return this.simulation.host(address, { machine })
    const drift = new SeededRandom(seed).fork(`clock ${index}`).next() - 0.5
    const host = this.simulation.host(address, { clockRate: 1 + (drift * this.driftPercent) / 100 })
    this.#machines.set(name, host.machine)
    if (clockErrorMs !== undefined) host.setWallClock(clockErrorMs(address))
    return host
  }

  /** Starts a node on its host, or starts it again on the same disk. */
  start(index: number, options: Partial<NodeOptions> = {}): StoreNode {
    const host = this.host(index)
    const environment = onClockRead(host.running ? host.environment : host.restart(), () => {
      if (this.nodes.has(index)) this.oracle.runs(this.nodes.get(index)!)
    })
    const seeds = [...this.nodes.keys()].map(other => this.addressOf(other))
    const { zones = 1000, durability, clusterName, gauge, logLengths, indexDirectory } = this.options
    const replication =
      logLengths === undefined
        ? this.options.replication
        : { ...this.options.replication, logEntriesMax: this.#logLengthRandom.pick(logLengths) }
    const heard: Listener = (partition, message, isRun, to) => {
      if (isRun && message.kind === 'append') this.runsSent++
      try {
        this.oracle.sent(partition, node.storeId, message, isRun)
        for (const observer of this.observers) observer.sent?.(node, to, partition, message)
      } catch (error) {
        // Fail the simulation directly, or the sender would treat this as its own error.
        this.#failures.push(error as Error)
      }
      this.onMessage(index, message)
      this.onSent(to, partition, message)
    }
    const diskGauge = (): Promise<DiskGauge | undefined> => Promise.resolve(gauge?.(index))
    const components = {
      environment: this.#wiretap.tap(environment, this.addressOf(index), heard),
      bootId: host.bootId,
      commands: this.options.commands ?? BANK_COMMANDS,
      indexes: this.options.indexes?.(index, environment),
      levels: this.levels.get(index) ?? this.options.levels ?? LEVELS,
      diskGauge,
      ...(indexDirectory && { indexDirectory: () => indexDirectory(index) }),
      indexHost: hostInOwnThread,
      ...(this.options.fold && { fold: this.options.fold })
    }
    const node: StoreNode = new StoreNode(
      this.options.segmentFiles === true ? this.#withSegmentFiles(components, host.disk('data')) : components,
      {
        directory: 'data',
        listen: this.addressOf(index),
        seeds,
        zone: `zone ${index % zones}`,
        membership: { joinTimeoutMs: 600_000 },
        ...(replication === undefined ? {} : { replication }),
        ...(durability === undefined ? {} : { durability }),
        ...(clusterName === undefined ? {} : { clusterName }),
        ...options
      }
    )
    this.nodes.set(index, node)
    node.on('opened', () => {
      this.#addresses.set(node.storeId, this.addressOf(index))
    })
    node.on('view-change', change => {
      try {
        this.#views.saw(change)
        this.oracle.replicasByEpoch.set(change.configuration.epoch, change.state.replicas)
        for (const observer of this.observers) observer.viewChanged(change)
      } catch (error) {
        // Fail the simulation directly, or the node would treat this as a listener's error.
        this.#failures.push(error as Error)
      }
    })
    node.on('failed', error => {
      if (this.nodes.get(index) !== node) return
      if (this.mayFail.delete(index)) {
        this.failed.set(index, error)
        this.onFailure(index)
      } else this.#failures.push(error)
    })
    const started = node.start()
    started.catch((error: unknown) => {
      this.simulation.trace(this.addressOf(index), `start failed: ${String(error)}`)
    })
    this.starts.set(index, started)
    return node
  }

  #withSegmentFiles(components: NodeComponents, disk: Disk): NodeComponents {
    const { environment } = components
    const database = environment.storage('data')
    const onlyCached = this.#onlyCached.get(disk) ?? new Set()
    this.#onlyCached.set(disk, onlyCached)
    const random = this.simulation.random.fork('segments')
    const segments = new SimulatedSegments(database, environment.clock, random, onlyCached)
    return {
      ...components,
      environment: { ...environment, storage: () => database },
      segmentFiles: { open: () => segments, isPreferred: true }
    }
  }

  /**
   * Bootstraps the cluster and waits until all nodes have joined.
   * @param indexes the first nodes, starting with 0
   */
  async form(indexes: readonly number[] = [...Array(this.options.size).keys()]): Promise<void> {
    const { partitions, replicas = 3 } = this.options
    this.start(0, { found: true, expect: indexes.length, partitions, replicas, seeds: [] })
    for (const index of indexes.slice(1)) this.start(index, { seeds: [this.addressOf(0)] })
    await this.simulation.settle(Promise.all(this.starts.values()))
  }

  crash(index: number, silent = false, options: CrashOptions = {}): void {
    const storeId = this.nodes.get(index)?.storeId
    const host = this.simulation.host(this.addressOf(index))
    if (storeId !== undefined && options.losesUnsynced !== false)
      this.oracle.losesPower(storeId, host.disk('data').content)
    if (host.running && options.losesUnsynced !== false) this.machines.reboots(host.machine)
    this.nodes.delete(index)
    host.crash({ silent, ...options })
  }

  /** Moves a stopped node's disk to a machine at another address, where `start` will run it. */
  move(index: number, address: string): void {
    const from = this.addressOf(index)
    const disk = this.simulation.host(from).unmount('data')
    this.#moved.set(index, address)
    this.host(index).mount('data', disk)
    for (const [store, holder] of this.#addresses) if (holder === from) this.#addresses.set(store, address)
  }

  /** True if a running store may lack entries that it acknowledged before a power loss. */
  get doubts(): boolean {
    return [...this.nodes.values()].some(node => [...node.replicas.values()].some(({ state }) => state.mayLackEntries))
  }

  /** The hosts of the clients created so far. */
  get clientHosts(): string[] {
    return Array.from({ length: this.#clients }, (_, index) => `client ${index + 1}`)
  }

  /** Creates a client on its own host, with the nodes' current addresses. */
  client(deadlineMs = 10_000, options: Partial<Pick<CoreOptions, 'awaitRestore' | 'seeds'>> = {}): Client {
    const { firstHost = 0, clockErrorMs } = this.options
    const name = `client ${firstHost + ++this.#clients}`
    const { transport, clock, random, log } = this.simulation.client(name)
    if (clockErrorMs !== undefined) this.simulation.host(name).setWallClock(clockErrorMs(name))
    const seeds = Array.from({ length: this.options.size }, (_, index) => this.addressOf(index))
    return new Client(
      { transport: this.pages.observe(transport), clock, random, log },
      { seeds, deadlineMs, ...options }
    )
  }

  /** Like `client`, and runs until the client is open. */
  async connect(deadlineMs?: number): Promise<Client> {
    const client = this.client(deadlineMs)
    await this.simulation.settle(client.open())
    return client
  }

  /** Writes `key 0`, `key 1` and so on concurrently, and runs until all are acknowledged. */
  async fill(client: Client, keys: number, value: string): Promise<void> {
    await this.simulation.settle(Promise.all(Array.from({ length: keys }, (_, key) => client.put(`key ${key}`, value))))
  }

  /** Describes why the cluster is not at rest. Undefined once all nodes agree and all data matches the placement. */
  unrest(): string | undefined {
    const nodes = [...this.nodes.values()]
    const statuses = nodes.map(node => node.status())
    const first = statuses[0]!
    for (const status of statuses) {
      if (status.membership !== 'member') return `${status.address} is ${status.membership}`
      if (status.configurationId !== first.configurationId)
        return `${status.address} is in epoch ${status.epoch}, ${first.address} in ${first.epoch}`
      if (status.partitions.leftovers > 0) return `${status.address} keeps ${status.partitions.leftovers} leftovers`
    }
    if (first.members !== nodes.length) return `${first.members} members, ${nodes.length} processes`
    const settled = statuses.reduce((sum, status) => sum + status.partitions.settled, 0)
    return settled === this.options.partitions
      ? undefined
      : `${settled} of ${this.options.partitions} partitions are settled`
  }

  /** Runs until the cluster is at rest. @throws when it is not, after `limitMs` of virtual time. */
  async rest(limitMs = 120_000): Promise<void> {
    const { simulation } = this
    const end = await simulation.run({
      untilMs: simulation.nowMs + limitMs,
      until: () => this.unrest() === undefined,
      everyMs: 100
    })
    if (end !== 'condition')
      throw new Error(
        `not at rest after ${limitMs} ms: ${this.unrest()}\n${this.describe()}\n${simulation.failureReport()}`
      )
  }

  /** Compares the data of every replica with the replay of the history, and its position with the leader's. */
  async compareData(): Promise<void> {
    const { simulation } = this
    // Followers learn of and apply commits a little after the response, and a leader may log its own entries at any
    // time.
    await simulation.runFor(2000)
    const catchUp = (): Promise<unknown> =>
      simulation.run({ untilMs: simulation.nowMs + 10_000, until: () => this.#behind() === undefined, everyMs: 10 })
    const earlier = this.#commits()
    await catchUp()
    // A leader sweeps its expiry index until the last TTL has passed, which may leave no quiet moment. Replicas that
    // lack only such newer entries get a second wait.
    if (this.#behind() !== undefined && this.#haveApplied(earlier)) await catchUp()
    const behind = this.#behind()
    if (behind !== undefined) throw new Error(`${behind}\n${simulation.failureReport()}`)
    for (const { storeId, replicas } of this.nodes.values()) {
      for (const [partition, { data: copy }] of replicas)
        if (copy !== undefined) this.oracle.checkData(partition, storeId)
    }
    await this.#compareCopies()
  }

  /** The commit index of each partition that has a leader. */
  #commits(): Map<number, number> {
    const commits = new Map<number, number>()
    for (const node of this.nodes.values()) {
      for (const [partition, { leader, data: copy }] of node.replicas)
        if (leader?.serving === true) commits.set(partition, copy!.commit)
    }
    return commits
  }

  #haveApplied(commits: ReadonlyMap<number, number>): boolean {
    return [...this.nodes.values()].every(({ replicas }) =>
      [...replicas].every(
        ([partition, { data: copy }]) => copy === undefined || copy.applied >= (commits.get(partition) ?? Infinity)
      )
    )
  }

  /** The first replica that lacks its leader's committed entries or commit index. */
  #behind(): string | undefined {
    const commits = this.#commits()
    for (const node of this.nodes.values()) {
      for (const [partition, { data: copy }] of node.replicas) {
        if (copy === undefined) continue
        const where = `partition ${partition} at ${node.address}`
        const commit = commits.get(partition)
        if (copy.commit !== commit) return `${where} knows the commit point ${copy.commit}; it is ${commit}`
        if (copy.applied !== copy.commit) return `${where}: data at ${copy.applied}, commit at ${copy.commit}`
      }
    }
    return undefined
  }

  /** Old data may still be being deleted. After that, every disk holds only live data. */
  async #compareCopies(): Promise<void> {
    const { simulation } = this
    const strays = (): string[] =>
      [...this.nodes.values()].flatMap(({ address, storeId }) => {
        const stray = this.oracle.strayOn(storeId)
        return stray === undefined ? [] : [`${address} has ${stray}`]
      })
    await simulation.run({ untilMs: simulation.nowMs + 10_000, until: () => strays().length === 0, everyMs: 100 })
    const left = strays()
    if (left.length > 0)
      throw new Error(`copies that are no more are still on disks: ${left.join('; ')}\n${simulation.failureReport()}`)
  }

  /** Describes every replica on every store, for debugging a failure. */
  describe(): string {
    const lines: string[] = []
    for (const node of this.nodes.values()) {
      const { epoch, membership, storeId } = node.status()
      lines.push(`${node.address} ${storeId.slice(0, 4)} epoch ${epoch} ${membership}`)
      for (const [
        partition,
        {
          group,
          data: copy,
          leader,
          view,
          state: { highestBallot: seen },
          receiver
        }
      ] of node.replicas) {
        const names = (stores: readonly string[] = []): string => stores.map(store => store.slice(0, 4)).join(',')
        lines.push(
          `  p${partition} g${group?.generation} [${names(group?.members)}] base ${group?.base} wants [${names(view?.slots)}] seen ${seen.store.slice(0, 4)} ` +
            `copy ${copy?.id} ${copy?.log.compactedIndex}..${copy?.applied}/${copy?.commit}/${copy?.log.last} ${leader === undefined ? '' : `leads (${leader.phase})`} ${receiver.active ? 'learns' : ''}`
        )
      }
    }
    return lines.join('\n')
  }
}
