/**
 * A local cluster in which each node has its own process and data directory. Nodes are identified by index.
 *
 * Owns: the processes and their directories. `close()` kills the processes and removes the directories, and so does
 * the exit of this process.
 */
import { rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { plainCount } from '../../../membership/base/index.ts'
import type { Client } from '../../client/client.ts'
import { countUnsettled, type NodeStatus } from '../../health/status.ts'
import { eventually, WAIT_TIMEOUT_MS } from './eventually.ts'
import { CLI, type NodeEvent, NodeProcess, runCli } from './node-process.ts'

export interface ClusterOptions {
  readonly nodes: number
  readonly partitions?: number
  readonly replicas?: number
  /** Extra arguments for `coterie start`, passed to every node. */
  readonly args?: readonly string[]
  /** The zones, which the nodes get in turn. */
  readonly zones?: readonly string[]
  /** Node.js options, passed to every node. */
  readonly nodeArgs?: readonly string[]
  /** Data directories outside the cluster's root, by node index. The caller removes them. */
  readonly directories?: ReadonlyMap<number, string>
  /** The CLI of the release that the nodes run. By default it is this release. */
  readonly cli?: string
  /** Keeps the default delay before a missing node's replicas are rebuilt. Otherwise there is no delay. */
  readonly waitsForMissingNodes?: boolean
  /** Kills the processes, which ends every wait for them, and prevents further starts. */
  readonly signal?: AbortSignal | undefined
}

/** Windows may keep the files of a killed process locked briefly, hence the retries. */
const REMOVAL = Object.freeze({ recursive: true, force: true, maxRetries: 5 })

export class ProcessCluster {
  readonly root: string
  readonly #nodes = new Map<number, NodeProcess>()
  readonly #addresses: string[] = []
  readonly #args: readonly string[]
  readonly #zones: readonly string[] | undefined
  readonly #nodeArgs: readonly string[]
  readonly #directories: ReadonlyMap<number, string>
  readonly #cli: string
  readonly #signal: AbortSignal | undefined
  readonly #killNow = (): void => {
    for (const node of this.#nodes.values()) node.signal('SIGKILL')
  }
  readonly #abandon = (): void => {
    this.#killNow()
    rmSync(this.root, REMOVAL)
  }

  private constructor(root: string, options: ClusterOptions) {
    const { args = [], nodeArgs = [], directories = new Map(), cli = CLI, waitsForMissingNodes = false } = options
    this.root = root
    this.#cli = cli
    this.#args = waitsForMissingNodes ? args : ['--rereplicate-after', '0s', ...args]
    this.#zones = options.zones
    this.#nodeArgs = nodeArgs
    this.#directories = directories
    this.#signal = options.signal
    this.#signal?.addEventListener('abort', this.#killNow)
    process.on('exit', this.#abandon)
  }

  /** Starts all nodes and waits until the cluster accepts writes. */
  static async form(options: ClusterOptions): Promise<ProcessCluster> {
    const { nodes, partitions = 64, replicas = 3 } = options
    const cluster = new ProcessCluster(await mkdtemp(resolve(tmpdir(), 'coterie-process-')), options)
    try {
      const settings = [
        '--found',
        '--expect',
        String(nodes),
        '--partitions',
        String(partitions),
        '--replicas',
        String(replicas)
      ]
      const bootstrapNode = cluster.#launch(0, '127.0.0.1:0', settings)
      cluster.#addresses[0] = (await bootstrapNode.event('joined')).address
      const joiners = Array.from({ length: nodes - 1 }, (_, index) =>
        cluster.#launch(index + 1, '127.0.0.1:0', ['--seed', cluster.address(0)])
      )
      for (const [index, joiner] of joiners.entries())
        cluster.#addresses[index + 1] = (await joiner.event('ready')).address
      await bootstrapNode.event('ready')
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  /** Starts the nodes of a stopped cluster on their `directories`, and waits until all are ready. */
  static async reopen(addresses: readonly string[], options: ClusterOptions): Promise<ProcessCluster> {
    const cluster = new ProcessCluster(await mkdtemp(resolve(tmpdir(), 'coterie-process-')), options)
    cluster.#addresses.push(...addresses)
    try {
      await Promise.all(addresses.map((_, index) => cluster.restart(index).event('ready')))
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  get size(): number {
    return this.#addresses.length
  }
  get addresses(): readonly string[] {
    return this.#addresses
  }
  address(index: number): string {
    return this.#addresses[index]!
  }
  directory(index: number): string {
    return this.#directories.get(index) ?? join(this.root, `node-${index}`)
  }
  node(index: number): NodeProcess {
    return this.#nodes.get(index)!
  }

  #launch(index: number, listen: string, args: readonly string[], cli = this.#cli): NodeProcess {
    this.#signal?.throwIfAborted()
    const fixed = ['--listen', listen, '--directory', this.directory(index)]
    if (this.#zones !== undefined) fixed.push('--zone', this.#zones[index % this.#zones.length]!)
    // A node that is killed while it starts leaves temporary files. On macOS, earlier releases need a short TMPDIR.
    const temporary = cli === CLI ? { TMPDIR: this.root, TEMP: this.root } : {}
    const node = new NodeProcess([...fixed, ...this.#args, ...args], this.#nodeArgs, cli, temporary)
    this.#nodes.set(index, node)
    return node
  }

  /**
   * Starts `count` more nodes concurrently and waits until all are ready.
   * @param seed the address of a running node
   */
  async grow(count: number, seed = this.address(0)): Promise<void> {
    const first = this.#addresses.length
    const joiners = Array.from({ length: count }, (_, index) =>
      this.#launch(first + index, '127.0.0.1:0', ['--seed', seed])
    )
    for (const [index, joiner] of joiners.entries())
      this.#addresses[first + index] = (await joiner.event('ready')).address
  }

  /**
   * Removes a node with `coterie leave` and waits for its process to exit.
   * @throws {Error} if the command or the node exits with an error
   */
  async leave(index: number): Promise<void> {
    const { code, stderr } = await runCli(['leave', '--node', this.address(index)], { signal: this.#signal })
    if (code !== 0) throw new Error(`coterie leave exited with code ${code}: ${stderr}`)
    const exit = await this.node(index).exit()
    if (exit.code !== 0) throw new Error(`the node that left exited with code ${exit.code}: ${this.node(index).errors}`)
  }

  /** Restarts a node on its data directory, which holds the addresses of its peers. */
  restart(index: number, listen = this.address(index)): NodeProcess {
    return this.#launch(index, listen, [])
  }

  /** Like `restart`, with the CLI of another release. */
  restartWith(index: number, cli: string): NodeProcess {
    return this.#launch(index, this.address(index), [], cli)
  }

  /** Starts a node of another release, which the cluster is expected to refuse. It does not count towards `size`. */
  tryJoinWith(cli: string): NodeProcess {
    return this.#launch(this.size, '127.0.0.1:0', ['--seed', this.address(0)], cli)
  }

  /** Restarts a node, possibly at a different address. Call `joined` afterwards. */
  move(index: number, listen: string, args: readonly string[]): void {
    this.#launch(index, listen, args)
  }

  /** Waits for a moved node to join, and records its new address. */
  async joined(index: number): Promise<NodeEvent> {
    const event = await this.node(index).event('joined')
    this.#addresses[index] = event.address
    return event
  }

  /**
   * Fetches the status of each node.
   * @throws {StoreError} if a node does not respond
   */
  async statuses(
    client: Pick<Client, 'nodeStatus'>,
    nodes: readonly number[] = this.#addresses.map((_, index) => index)
  ): Promise<NodeStatus[]> {
    return await Promise.all(
      nodes.map(index => client.nodeStatus(this.address(index), { deadlineMs: 2000 }) as Promise<NodeStatus>)
    )
  }

  /**
   * Waits until exactly the given nodes are members of one configuration, every partition is where the placement wants
   * it, and no obsolete replica remains.
   * @param nodes node indexes; all nodes by default
   * @param missing an extra condition, which returns a description of what is still missing, or undefined
   */
  async settled(
    client: Pick<Client, 'nodeStatus'>,
    nodes?: readonly number[],
    timeoutMs = WAIT_TIMEOUT_MS,
    missing: (statuses: readonly NodeStatus[]) => string | undefined = () => undefined
  ): Promise<NodeStatus[]> {
    let statuses: NodeStatus[] = []
    const awaited = nodes ?? this.#addresses.map((_, index) => index)
    await eventually(timeoutMs, async () => {
      // Fail fast: nothing restarts an exited node, so the wait could only time out.
      const ended = awaited.map(index => this.node(index)).find(node => node.exited)
      if (ended !== undefined)
        throw new Error(`a node exited with ${JSON.stringify(await ended.exit())}: ${ended.errors}`)
      try {
        statuses = await this.statuses(client, nodes)
      } catch (error) {
        return (error as Error).message
      }
      return unsettled(statuses) ?? missing(statuses)
    })
    return statuses
  }

  /**
   * Like `settled`, but also waits until the data on disk stops changing: all writes are applied, all values with a TTL
   * have expired, and all obsolete replicas are deleted.
   */
  async idle(client: Pick<Client, 'nodeStatus'>, nodes?: readonly number[]): Promise<NodeStatus[]> {
    return await this.settled(client, nodes, WAIT_TIMEOUT_MS, statuses => {
      const busy = statuses.find(({ partitions }) => partitions.busy > 0)
      return busy === undefined
        ? undefined
        : `${plainCount(busy.partitions.busy, 'partition is', 'partitions are')} busy at ${busy.address}`
    })
  }

  /** Kills all processes. Pauses them first, so that no node reacts to the exit of another. */
  async killAll(): Promise<void> {
    const nodes = [...this.#nodes.values()]
    try {
      await Promise.all(nodes.map(node => node.pause(WAIT_TIMEOUT_MS)))
    } finally {
      await Promise.all(nodes.map(node => node.kill()))
    }
  }

  /** Kills all processes and removes their directories. */
  async close(): Promise<void> {
    await this.killAll()
    await rm(this.root, REMOVAL)
    this.#signal?.removeEventListener('abort', this.#killNow)
    process.off('exit', this.#abandon)
  }
}

/** Returns why the cluster has not settled yet, or undefined if it has. */
function unsettled(statuses: readonly NodeStatus[]): string | undefined {
  const outlier = statuses.find(
    ({ state, membership, members }) => state !== 'ready' || membership !== 'member' || members !== statuses.length
  )
  if (outlier !== undefined)
    return `${outlier.address} is ${outlier.state}, ${outlier.membership}, and sees ${outlier.members} of ${plainCount(statuses.length, 'expected member')}`
  if (new Set(statuses.map(({ configurationId }) => configurationId)).size > 1)
    return 'the nodes are in different configurations'
  const open = countUnsettled(statuses)
  if (open !== 0) return `${plainCount(open, 'partition is', 'partitions are')} not settled`
  const leftovers = statuses.reduce((sum, { partitions }) => sum + partitions.leftovers, 0)
  return leftovers === 0
    ? undefined
    : `${plainCount(leftovers, 'obsolete replica has', 'obsolete replicas have')} not been deleted`
}
