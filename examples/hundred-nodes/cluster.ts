/**
 * Manages the demo's nodes: starts them in parallel, kills them, waits for cluster-wide conditions, and cleans up.
 *
 * Owns: the nodes and their temporary directory.
 */
import type { NodeStatus } from 'coterie'
import { rmSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Hosts } from './hosts.ts'
import { type NodeHandle, type NodeSpec, ownCpuMs } from './node-handle.ts'
import { type Options, rackOf } from './options.ts'
import { freePorts } from './ports.ts'

/** Number of seed nodes. A joining node needs only one of them to respond. */
const SEEDS_MAX = 3
/** Minimum delay between two polls of the nodes. */
const PAUSE_MS_MIN = 100
/** Windows may keep the files of a killed process locked briefly, hence the retries. */
const REMOVAL = Object.freeze({ recursive: true, force: true, maxRetries: 10 })

export interface ClusterComponents {
  readonly hosts: Hosts
  readonly signal: AbortSignal
}

export class Cluster {
  readonly #components: ClusterComponents
  readonly #options: Options
  readonly #directory: string
  readonly #ports: readonly number[]
  /** All nodes in creation order, including crashed nodes. */
  readonly #nodes: NodeHandle[] = []
  readonly #dead = new Set<NodeHandle>()

  private constructor(components: ClusterComponents, options: Options, directory: string, ports: readonly number[]) {
    this.#components = components
    this.#options = options
    this.#directory = directory
    this.#ports = ports
  }

  static async prepare(components: ClusterComponents, options: Options): Promise<Cluster> {
    const ports = await freePorts(Math.min(SEEDS_MAX, options.nodes))
    return new Cluster(components, options, await mkdtemp(join(tmpdir(), 'coterie-hundred-nodes-')), ports)
  }

  get nodes(): readonly NodeHandle[] {
    return this.#nodes
  }
  get live(): NodeHandle[] {
    return this.#nodes.filter(node => !this.#dead.has(node))
  }
  get seeds(): string[] {
    return this.#ports.map(port => `127.0.0.1:${port}`)
  }

  /**
   * Starts the processes for `count` more nodes ahead of time. Otherwise the nodes would join one by one, as
   * their processes came up.
   * @returns a function that starts the nodes, `staggerMs` apart, and resolves when they have joined
   */
  async prepareToGrow(count: number, staggerMs = 0): Promise<() => Promise<void>> {
    const added = this.#create(count)
    await Promise.all(added.map(node => node.prepare()))
    return () => this.#start(added, staggerMs)
  }

  /** Starts `count` nodes in a new rack, using live members as seeds. */
  async addRack(count: number): Promise<void> {
    await this.#start(this.#create(count, { zone: this.#nextRack, seeds: await this.liveSeeds() }))
  }

  /** Returns the addresses of a few live members. */
  async liveSeeds(): Promise<string[]> {
    const members = this.live.filter(({ history }) => history.last !== undefined).slice(0, SEEDS_MAX)
    return (await Promise.all(members.map(node => node.status()))).map(({ address }) => address)
  }

  /** The racks with live nodes. */
  get racks(): string[] {
    return [...new Set(this.live.map(node => node.spec.zone))]
  }

  /** The first unused rack name. */
  get #nextRack(): string {
    const numbers = this.#nodes.map(({ spec: { zone } }) => Number(zone.split('-').at(-1)))
    return `rack-${Math.max(...numbers) + 1}`
  }

  /** The nodes that crashed and have not been restarted. */
  get stopped(): NodeSpec[] {
    const live = new Set(this.live.map(node => node.spec.name))
    return [...new Map([...this.#dead].map(({ spec }) => [spec.name, spec])).values()].filter(
      ({ name }) => !live.has(name)
    )
  }

  /** Restarts all crashed nodes with their directories, and resolves when they have rejoined. */
  async restart(): Promise<void> {
    const seeds = await this.liveSeeds()
    // The old ports may be in use by now.
    const again = this.stopped.map(spec =>
      this.#components.hosts.create({ ...spec, listen: '127.0.0.1:0', seeds }, this.#directory)
    )
    this.#nodes.push(...again)
    await this.#start(again)
  }

  #create(count: number, changes: Partial<NodeSpec> = {}): NodeHandle[] {
    const first = this.#nodes.length
    const added = Array.from({ length: count }, (_, offset) =>
      this.#components.hosts.create({ ...this.#spec(first + offset), ...changes }, this.#directory)
    )
    this.#nodes.push(...added)
    return added
  }

  async #start(added: readonly NodeHandle[], staggerMs = 0): Promise<void> {
    // Start in random order, to show that the bootstrap node need not be first: the others wait for it.
    const order = added.map(node => ({ node, at: Math.random() })).sort((a, b) => a.at - b.at)
    const { signal } = this.#components
    await Promise.all(
      order.map(async ({ node }, position) => {
        if (staggerMs > 0) await delay(position * staggerMs, undefined, { signal })
        await node.start(signal)
      })
    )
  }

  #spec(index: number): NodeSpec {
    const { partitions, replicas, nodes } = this.#options
    const name = `node-${index + 1}`
    const port = this.#ports[index] ?? 0
    const spec = {
      name,
      zone: rackOf(index, this.#options),
      directory: join(this.#directory, name),
      listen: `127.0.0.1:${port}`,
      seeds: this.seeds.filter(seed => seed !== `127.0.0.1:${port}`),
      partitions,
      replicas
    }
    return index === 0 ? { ...spec, expect: nodes } : spec
  }

  /** Kills the first `count` nodes of the first rack. They include the bootstrap node, which is not special. */
  async crash(count: number): Promise<void> {
    await this.crashRack(this.#nodes[0]!.spec.zone, count)
  }

  /** Kills the nodes of a rack at once, or the first `count` of them. */
  async crashRack(rack: string, count = Infinity): Promise<void> {
    const doomed = this.live.filter(node => node.spec.zone === rack).slice(0, count)
    for (const node of doomed) this.#dead.add(node)
    await Promise.all(doomed.map(node => node.kill()))
  }

  async statuses(): Promise<NodeStatus[]> {
    return Promise.all(this.live.map(node => node.status()))
  }

  /** The CPU time that this program and its nodes have used so far. */
  async cpuMs(): Promise<number> {
    // A process reports its CPU time with every response.
    const started = this.live.filter(({ history }) => history.last !== undefined)
    await Promise.all(started.map(node => node.status()))
    return ownCpuMs() + this.#components.hosts.cpuMs
  }

  /** The errors of nodes that failed without being killed. */
  get failures(): string[] {
    return this.#nodes.flatMap(node => node.history.failures.map(message => `${node.spec.name} failed: ${message}`))
  }

  /** Summarizes the live nodes' configurations, for error messages. */
  get configurations(): string {
    const counts = new Map<string, number>()
    for (const {
      history: { last }
    } of this.live) {
      const name = last === undefined ? 'no configuration' : `epoch ${last.epoch} with ${last.size} members`
      counts.set(name, (counts.get(name) ?? 0) + 1)
    }
    return [...counts].map(([name, count]) => `${count} nodes have ${name}`).join(', ')
  }

  /** Returns the time at which all live nodes had the same configuration of `size` members, or undefined if not yet. */
  agreedAtMs(size: number): number | undefined {
    const last = this.live.map(node => node.history.last)
    const id = last[0]?.id
    if (id === undefined || last.some(seen => seen?.id !== id || seen.size !== size)) return undefined
    return Math.max(...last.map(seen => seen!.atMs))
  }

  /**
   * Polls until `poll` returns a value.
   * @param what describes the current state, for the timeout error
   * @param pauseMs returns how long to wait before the next poll
   * @throws {Error} if a node fails, `deadlineMs` passes, or the program is interrupted
   */
  async until<T>(
    what: () => string,
    deadlineMs: number,
    poll: () => Promise<T | undefined>,
    pauseMs = (): number => 0
  ): Promise<T> {
    const { signal } = this.#components
    const endMs = performance.now() + deadlineMs
    for (;;) {
      const result = await poll()
      if (result !== undefined) return result
      if (this.failures.length > 0) throw new Error(this.failures.join('; '))
      if (performance.now() > endMs) throw new Error(`timed out after ${deadlineMs / 1000} s: ${what()}`)
      await delay(Math.max(PAUSE_MS_MIN, pauseMs()), undefined, { signal })
    }
  }

  /** Kills all nodes and deletes their data. */
  async close(): Promise<void> {
    await this.#components.hosts.close()
    await rm(this.#directory, REMOVAL)
  }

  /** A synchronous `close`, for the process's `exit` event. */
  abandon(): void {
    void this.#components.hosts.close()
    rmSync(this.#directory, REMOVAL)
  }
}
