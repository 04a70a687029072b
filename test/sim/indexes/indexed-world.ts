/** A test world whose nodes run the index `search`, with the tools to watch queries through an event. */
import { expect, onTestFinished } from 'vitest'
import { silentLog } from '../../../membership/index.ts'
import { INTERNALS } from '../../../store/client/internals.ts'
import type { Client, CoterieNode, IndexCounters, IndexStatus, NodeOptions, QueryResult } from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'
import type { IndexedRows } from '../../../store/testing/verify/index-workload.ts'
import { IndexFiles, simulatedIndex, type SimulatedIndexOptions } from './simulated-index.ts'

export const rowsOf = ({ parts }: QueryResult): Record<string, string> =>
  Object.fromEntries(parts.flatMap(({ value }) => value as IndexedRows))

export const COUNTING = Object.freeze({ query: (_input: never, rows: IndexedRows) => rows.length })

export const totalOf = ({ parts }: QueryResult): number => parts.reduce((sum, { value }) => sum + (value as number), 0)

type Behaviour = Partial<SimulatedIndexOptions> & { readonly inMemory?: boolean }

export class IndexedWorld {
  readonly world: TestWorld
  readonly nodes = new Map<string, CoterieNode>()
  /** By machine and version. */
  readonly files = new Map<string, IndexFiles>()
  /** The warnings and errors of all nodes, with their fields. */
  readonly logged: string[] = []
  /** How the index of a machine behaves from its next start on. Undefined starts it without the index. */
  behaviour: (name: string) => Behaviour | undefined
  db!: Client
  readonly #started: CoterieNode[] = []
  readonly #violations: string[] = []
  #documents = 0

  constructor(behaviour: Behaviour = {}, seed = 1) {
    this.world = createTestWorld(seed)
    this.behaviour = () => behaviour
    onTestFinished(() => expect(this.#violations).toEqual([]))
  }

  /** Forms a cluster of a, b and c, and runs `work` once it is ready. */
  run(options: Partial<NodeOptions>, work: () => Promise<void>): Promise<void> {
    return this.world.run(async () => {
      await Promise.all([
        this.start('a', { expect: 3, ...options }),
        ...['b', 'c'].map(name => this.start(name, options))
      ])
      this.db = await this.world.connect()
      await this.ready()
      await work()
    })
  }

  /** Like `run`, with the node a alone. */
  runAlone(options: Partial<NodeOptions>, work: () => Promise<void>): Promise<void> {
    return this.world.run(async () => {
      await this.start('a', { replicas: 1, ...options })
      this.db = await this.world.connect()
      await this.ready()
      await work()
    })
  }

  async start(name: string, options: Partial<NodeOptions> = {}): Promise<CoterieNode> {
    const behaviour = this.behaviour(name)
    const id = `${name} ${behaviour?.version ?? 1}`
    const files = (): IndexFiles => this.files.get(id) ?? this.files.set(id, new IndexFiles()).get(id)!
    const definition = (): ReturnType<typeof simulatedIndex> =>
      simulatedIndex({
        // The clock of the machine's current process, which stops with it.
        clock: this.world.environment(name).clock,
        ...(behaviour!.inMemory !== true && { files }),
        violated: sentence => this.#violations.push(sentence),
        prefix: 'docs/',
        ...behaviour
      })
    const { prefix = 'docs/', version, parse, batchSize, fingerprint, concurrent } = behaviour ?? {}
    const search = {
      prefix,
      version,
      batchSize,
      fingerprint,
      concurrent,
      ...(parse && { parse }),
      open: (context: { directory: string }) => definition().open(context)
    }
    const write = (fields: object, message: string): void =>
      void this.logged.push(`${message} ${JSON.stringify(fields)}`)
    const node = await this.world.startNode(name, options, {
      indexes: behaviour === undefined ? {} : { search },
      log: { ...silentLog, warn: write, error: write }
    })
    this.nodes.set(name, node)
    this.#started.push(node)
    return node
  }

  status(name: string): IndexStatus {
    return this.nodes.get(name)!.status().indexes![0]!
  }

  /** The sum of a counter over all nodes that were ever started. */
  total(counter: keyof IndexCounters): number {
    return this.#started.reduce((sum, node) => sum + (node.status().indexes?.[0]![counter] ?? 0), 0)
  }

  async until(isDone: () => boolean | Promise<boolean>): Promise<void> {
    while (!(await isDone())) await this.world.sleep(100)
  }

  /** Waits as an orchestrator would, by the readiness probes alone. */
  async ready(): Promise<void> {
    for (const node of this.nodes.values()) await this.until(async () => (await node.readiness()).ok)
  }

  /** Waits until all data has moved, and has been indexed or dropped. */
  async settled(): Promise<void> {
    await [...this.nodes.values()].at(-1)!.waitFor('balanced')
    await this.until(() =>
      [...this.nodes.values()].every(
        node => node.status().partitions.leftovers === 0 && node.status().indexes![0]!.state === 'current'
      )
    )
    await this.world.sleep(1000)
  }

  async rollingRestart(): Promise<void> {
    for (const [name, node] of [...this.nodes]) {
      await node.close()
      await this.world.sleep(1000)
      await this.start(name)
      await this.ready()
    }
  }

  /** The simulated files are not in the index's directory, so they are deleted here. */
  async reindex(name: string): Promise<void> {
    this.files.delete(`${name} ${this.status(name).version}`)
    await this.db[INTERNALS]().runner.ask(this.nodes.get(name)!.address, { kind: 'reindex', reindex: 'search' })
  }

  /** Adds documents, and waits until every replica has indexed them. */
  async load(count: number): Promise<void> {
    for (const end = this.#documents + count; this.#documents < end;) {
      const puts = Array.from({ length: Math.min(2000, end - this.#documents) }, () => ({
        type: 'put' as const,
        key: `docs/${this.#documents++}`,
        value: 'the description, the section and the tags of a package'
      }))
      await this.db.batch(puts, { atomic: false })
    }
    await this.world.sleep(2000)
    await this.until(() => [...this.nodes.keys()].every(name => this.status(name).lagEntries === 0))
  }

  /**
   * Runs ten queries of a `COUNTING` index, ten scans of all partitions and ten puts a second during an event. A query
   * that fails or is wrong fails the test.
   */
  async during(
    event: () => Promise<unknown>
  ): Promise<{ queryMs: number; scanMs: number; builds: number; drops: number }> {
    const { world, db } = this
    const [builds, drops] = [this.total('builds'), this.total('drops')]
    const slowest = { queryMs: 0, scanMs: 0, putMs: 0 }
    const calls: Promise<unknown>[] = []
    const time = (name: keyof typeof slowest, call: () => Promise<unknown>): void => {
      const startedAt = world.now
      calls.push(call().then(() => void (slowest[name] = Math.max(slowest[name], world.now - startedAt)), String))
    }
    let acknowledged = this.#documents
    let isOver = false
    const happening = world
      .sleep(300)
      .then(event)
      .then(() => world.sleep(500))
      .finally(() => (isOver = true))
    const calling = async (): Promise<void> => {
      while (!isOver) {
        time('queryMs', async () => {
          const floor = acknowledged
          const total = totalOf(await db.query('search'))
          if (total < floor || total > this.#documents) throw new Error(`${total} rows after ${floor} puts`)
        })
        time('scanMs', () => db.count({ prefix: 'none/' }))
        await world.sleep(90)
        time('putMs', () => db.put(`docs/${this.#documents++}`, 'new').then(() => acknowledged++))
        await world.sleep(10)
      }
    }
    await Promise.all([happening, calling()])
    expect((await Promise.all(calls)).filter(error => error !== undefined)).toEqual([])
    return { ...slowest, builds: this.total('builds') - builds, drops: this.total('drops') - drops }
  }
}
