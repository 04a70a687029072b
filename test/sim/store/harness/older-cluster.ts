/**
 * A simulated cluster that an older release has formed and written to, and whose nodes can then start with any release.
 * It uses only the public API of a release, so that a real one can run in this build's simulator.
 */
import { expect } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { Client } from '../../../../store/client/client.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import type { AgreedState } from '../../../../store/protocol/agreed-state.ts'
import { type LevelRange, LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'

export interface Release {
  readonly StoreNode: typeof StoreNode
  readonly Client: typeof Client
  /** Lets this build pose as another release. */
  readonly levels?: LevelRange
}

export const THIS_RELEASE: Release = Object.freeze({ StoreNode, Client })

/** The host of the first client. */
const WRITER = 'client 1'
const WRITERS = 3
const JOBS = 4
const LARGE_VALUE_BYTES = 40_000
const STEP_TIMEOUT_MS = 120_000

export class OlderCluster {
  readonly simulation: Simulation
  readonly nodes = new Map<number, StoreNode>()
  /** The indexes of all nodes that have a directory. */
  readonly indexes: number[]
  readonly #older: Release
  readonly #acknowledged = new Map<string, string>()
  /** The keys of each batch that was sent. */
  readonly #batches: string[][] = []
  readonly #increments = { sent: 0, acknowledged: 0 }
  #jobs = 0
  #clients = 0
  /** What the first node has computed for each configuration. */
  readonly #states = new Map<string, string>()
  #violation: string | undefined

  constructor(older: Release, seed: number, size: number) {
    this.#older = older
    this.indexes = [...Array(size).keys()]
    this.simulation = new Simulation({ seed })
    this.simulation.addInvariant(() => {
      if (this.#violation !== undefined) throw new Error(this.#violation)
    })
  }

  /** Forms a cluster, and leaves it under the writes of the older release's client. */
  static async underWrites(older: Release, seed: number, size = 3): Promise<OlderCluster> {
    const cluster = new OlderCluster(older, seed, size)
    await cluster.form(size)
    await cluster.#write()
    return cluster
  }

  /** Starts the older nodes of a cluster that expects this many. */
  async form(expect: number): Promise<void> {
    const founding = { found: true, expect, partitions: 8, seeds: [] }
    const starts = this.indexes.map(index =>
      this.start(index, this.#older, index === 0 ? founding : { seeds: [addressOf(0)] })
    )
    for (const error of await this.simulation.settle(Promise.all(starts))) if (error !== undefined) throw error
  }

  /** Resolves with the error if the start fails, and the node is then gone again. */
  async start(index: number, release: Release, options: Partial<NodeOptions> = {}): Promise<Error | undefined> {
    const host = this.simulation.host(addressOf(index))
    const environment = host.running ? host.environment : host.restart()
    const seeds = this.indexes.filter(other => other !== index).map(addressOf)
    const node = new release.StoreNode(
      { environment, bootId: host.bootId, ...(release.levels && { levels: release.levels }) },
      { directory: 'data', listen: addressOf(index), seeds, ...options }
    )
    this.nodes.set(index, node)
    this.#observe(index, node, release === THIS_RELEASE)
    try {
      await node.start()
      return undefined
    } catch (error) {
      if (this.nodes.get(index) === node) this.cutPower(index)
      return error as Error
    }
  }

  /** Starts nodes together, and returns the errors of their starts. */
  tryStart(...starts: readonly (readonly [index: number, release: Release])[]): Promise<(Error | undefined)[]> {
    return this.simulation.settle(Promise.all(starts.map(([index, release]) => this.start(index, release))))
  }

  async startAll(indexes: readonly number[], release = THIS_RELEASE): Promise<void> {
    const errors = await this.tryStart(...indexes.map(index => [index, release] as const))
    expect(errors).toEqual(indexes.map(() => undefined))
  }

  cutPower(index: number): void {
    this.nodes.delete(index)
    const host = this.simulation.host(addressOf(index))
    if (host.running) host.crash({ losesUnsynced: true })
  }

  /** Cuts the power of every node and client. */
  blackout(): void {
    this.nodes.clear()
    for (const host of this.simulation.hosts) if (host.running) host.crash({ losesUnsynced: true })
  }

  /** Runs until `condition` holds, and then for a random number of events below `eventsMax`. */
  async runPast(condition: () => boolean, eventsMax: number): Promise<void> {
    const { simulation } = this
    expect(await simulation.run({ untilMs: simulation.nowMs + STEP_TIMEOUT_MS, until: condition })).toBe('condition')
    const last = simulation.eventCount + simulation.random.between(0, eventsMax)
    await simulation.run({ until: () => simulation.eventCount >= last })
  }

  async connect(release: Release): Promise<Client> {
    const { transport, clock, random, log } = this.simulation.client(`client ${++this.#clients}`)
    const options = { seeds: this.indexes.map(addressOf), deadlineMs: STEP_TIMEOUT_MS }
    const client = new release.Client({ transport, clock, random, log }, options)
    await this.simulation.settle(client.open())
    return client
  }

  /** Checks that the cluster has every acknowledged write, and all or nothing of the others. Stop the writers first. */
  async expectWhole(release = THIS_RELEASE): Promise<void> {
    const { simulation } = this
    const db = await this.connect(release)
    const found = new Map(await simulation.settle(db.iterator().all()))
    expect([...this.#acknowledged].filter(([key, value]) => found.get(key) !== value)).toEqual([])
    expect(this.#batches.filter(keys => keys.some(key => found.has(key) !== found.has(keys[0]!)))).toEqual([])
    expect(Number(found.get('count'))).toBeGreaterThanOrEqual(this.#increments.acknowledged)
    expect(Number(found.get('count'))).toBeLessThanOrEqual(this.#increments.sent)
    // An interrupted batch has left no lock.
    const latest = this.#batches.slice(-2 * WRITERS).flat()
    await simulation.settle(db.batch(latest.map(key => ({ type: 'put', key, value: 'batched' }))))
    if (release !== THIS_RELEASE) return
    const [ran, done] = [new Set<unknown>(), new AbortController()]
    const handler = ({ value }: { value: unknown }): void => {
      if (ran.add(value).size === this.#jobs) done.abort()
    }
    if (this.#jobs > 0)
      await simulation.settle(db.queue('jobs').work(handler, { signal: done.signal }), STEP_TIMEOUT_MS)
    this.#jobs = 0
    expect([...this.nodes.values()].map(node => node.status().level)).toEqual([...this.nodes].map(() => LEVELS.min))
    expect((await simulation.settle(db.check())).damage).toEqual([])
  }

  #observe(index: number, node: StoreNode, isThisRelease: boolean): void {
    const violate = (what: string): void => {
      if (this.nodes.get(index) === node) this.#violation ??= `node ${index} ${what}`
    }
    const describe = ({ controls, placement }: AgreedState): string =>
      `level ${controls.level}, revision ${controls.revision}, placement ${placement?.digest}`
    node.on('failed', error => violate(`has failed: ${error.message}`))
    node.on('opened', () =>
      node.membership.on('view-change', ({ configuration: { id }, state }) => {
        if (!this.#states.has(id)) this.#states.set(id, describe(state))
        if (this.#states.get(id) !== describe(state)) violate(`has another state than ${this.#states.get(id)} (U7)`)
      })
    )
    node.on('view-change', ({ state }) => {
      if (isThisRelease && state.controls.level < LEVELS.min) violate('runs its store at a lower level (U8)')
    })
  }

  async #write(): Promise<void> {
    const { simulation } = this
    const db = await this.connect(this.#older)
    if (this.nodes.get(0)!.status().level > 1) {
      // A worker holds half of the jobs until its power fails.
      const queue = db.queue('jobs')
      for (; this.#jobs < JOBS; this.#jobs++) await simulation.settle(queue.add(this.#jobs))
      void queue.work(() => new Promise(() => {}), { concurrency: JOBS / 2, leaseMs: 3000 })
    }
    const { clock } = simulation.host(WRITER).environment
    const write = async (writer: number): Promise<never> => {
      for (let round = 0; ; round++) {
        const [key, value] = [`${writer}/${round}`, String(round).padEnd(round % 5 === 0 ? LARGE_VALUE_BYTES : 20)]
        await db.put(key, value)
        this.#acknowledged.set(key, value)
        const keys = ['a', 'b', 'c'].map(suffix => key + suffix)
        this.#batches.push(keys)
        await db.batch(keys.map(key => ({ type: 'put', key, value: 'batched' })))
        for (const key of keys) this.#acknowledged.set(key, 'batched')
        this.#increments.sent++
        await db.increment('count')
        this.#increments.acknowledged++
        await delay(clock, 20 + 100 * writer)
      }
    }
    for (let writer = 0; writer < WRITERS; writer++)
      write(writer).catch((error: unknown) => (this.#violation ??= `a write has failed: ${String(error)}`))
    await this.runPast(() => this.#increments.acknowledged >= 4 * WRITERS, 200)
  }

  /** Cuts the power of the older release's client. */
  stopWriters(): void {
    this.simulation.host(WRITER).crash()
  }
}

const addressOf = (index: number): string => `n${index}:7000`
