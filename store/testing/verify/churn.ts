/**
 * Injects the faults of `coterie verify --churn`: nodes are killed and restarted, paused and resumed, added, removed
 * and permanently lost.
 *
 * Events happen one at a time. Most wait for the cluster to settle first, so every partition always keeps a majority of
 * its replicas. A single node may be killed as soon as all members are running, for example while data is still moving
 * to a new node. A join or a leave that follows a join does not wait either, so that their rebalances overlap.
 *
 * The seed determines the sequence of events.
 */
import type { Random } from '../../../membership/environment/index.ts'
import type { Client } from '../../client/client.ts'
import { sleep } from './eventually.ts'
import type { ProcessCluster } from './process-cluster.ts'

export type ChurnEvent = 'kill' | 'killTwo' | 'replace' | 'pause' | 'join' | 'leave' | 'lose'

const EVENTS: readonly ChurnEvent[] = ['kill', 'killTwo', 'replace', 'pause', 'join', 'leave', 'lose']
/** Events that kill and restart a single node. */
const KILLS: ReadonlySet<ChurnEvent> = new Set(['kill', 'replace'])
const RESIZES: ReadonlySet<ChurnEvent> = new Set(['join', 'leave'])
/** Events after which all members are running, so a kill may follow before the cluster has settled. */
const LEAVES_ALL_RUNNING: ReadonlySet<ChurnEvent> = new Set(['kill', 'replace', 'join', 'leave'])
/** Longest delay before a kill that does not wait for the cluster to settle. */
const EARLY_KILL_DELAY_MS_MAX = 3000
/** A node leaves only if this many nodes remain, which is the replication factor. */
const NODES_MIN = 3
/** Longest pause of a node. It exceeds the failure detection time, so only some paused nodes are removed. */
const PAUSE_MS_MAX = 8000
/** Longest time that the `replace` event keeps a node down. */
const DOWNTIME_MS_MAX = 3000

interface ChurnComponents {
  readonly cluster: ProcessCluster
  readonly client: Pick<Client, 'nodeStatus'>
  readonly random: Random
  readonly signal?: AbortSignal | undefined
  readonly progress: (line: string) => void
}

export class Churn {
  readonly #components: ChurnComponents
  /** The initial cluster size. A leave may shrink the cluster by one below it, but a permanent loss may not. */
  readonly #initialSize: number
  /** Indexes of the current members. */
  readonly #alive: number[]
  /** Indexes of the nodes that left gracefully. Lost nodes are not included. */
  readonly #departed: number[] = []
  readonly #counts: Record<ChurnEvent, number> = {
    kill: 0,
    killTwo: 0,
    replace: 0,
    pause: 0,
    join: 0,
    leave: 0,
    lose: 0
  }
  #lastEvent: ChurnEvent | undefined

  constructor(components: ChurnComponents) {
    this.#components = components
    this.#alive = Array.from({ length: components.cluster.size }, (_, index) => index)
    this.#initialSize = this.#alive.length
  }

  get alive(): readonly number[] {
    return this.#alive
  }
  get departed(): readonly number[] {
    return this.#departed
  }
  get counts(): Readonly<Record<ChurnEvent, number>> {
    return this.#counts
  }

  /**
   * Runs one random event. Waits for the cluster to settle first, unless the event may overlap with the last one.
   * @throws {Error} if the cluster does not settle
   */
  async step(): Promise<void> {
    const { cluster, client, random, signal, progress } = this.#components
    const possible = EVENTS.filter(event => this.#isPossible(event))
    const event = possible[Math.floor(random.next() * possible.length)]!
    const victims = [...this.#alive].sort(() => random.next() - 0.5)
    const [victim, second] = victims as [number, number]
    if (KILLS.has(event) && this.#lastEvent !== undefined && LEAVES_ALL_RUNNING.has(this.#lastEvent))
      await sleep(random.next() * EARLY_KILL_DELAY_MS_MAX, signal)
    else if (this.#lastEvent !== 'join' || !RESIZES.has(event)) await cluster.settled(client, this.#alive)
    this.#lastEvent = event
    this.#counts[event]++
    switch (event) {
      case 'kill':
        progress(`kill node ${victim} and restart it`)
        await this.#restart(victim, 0)
        break
      case 'killTwo':
        progress(`kill nodes ${victim} and ${second} at the same time and restart them`)
        await Promise.all([this.#restart(victim, 0), this.#restart(second, 0)])
        break
      case 'replace':
        progress(`kill node ${victim} and restart it after a delay`)
        await this.#restart(victim, random.next() * DOWNTIME_MS_MAX)
        break
      case 'pause': {
        progress(`pause node ${victim} and resume it`)
        const ms = random.next() * PAUSE_MS_MAX
        const resume = await cluster.node(victim).pause(ms)
        await sleep(ms, signal)
        resume()
        break
      }
      case 'join':
        progress('add a node')
        this.#alive.push(cluster.size)
        await cluster.grow(1, cluster.address(victim))
        break
      case 'leave':
        progress(`remove node ${victim} gracefully`)
        await cluster.leave(victim)
        this.#departed.push(victim)
        this.#remove(victim)
        break
      case 'lose':
        progress(`kill node ${victim} permanently`)
        await cluster.node(victim).kill()
        this.#remove(victim)
        break
    }
  }

  #isPossible(event: ChurnEvent): boolean {
    const alive = this.#alive.length
    switch (event) {
      case 'join':
        return alive < this.#initialSize + 2
      case 'leave':
        return alive > NODES_MIN && alive >= this.#initialSize
      case 'lose':
        return alive > this.#initialSize
      default:
        return true
    }
  }

  #remove(index: number): void {
    this.#alive.splice(this.#alive.indexOf(index), 1)
  }

  async #restart(index: number, afterMs: number): Promise<void> {
    const { cluster, signal } = this.#components
    await cluster.node(index).kill()
    await sleep(afterMs, signal)
    await cluster.restart(index).event('ready')
  }
}
