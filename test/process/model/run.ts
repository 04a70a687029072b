/**
 * One run of the model test: node processes with default options on the real disk, compared with a map.
 *
 * A run puts every key, and then has two phases, each a shuffled list of steps. No node stops in the first, so one
 * snapshot can stay open throughout. The second adds kills, joins and leaves. The seed determines the steps, keys and
 * values. It does not determine when an engine compacts, or what a kill interrupts, so a replay may need several tries.
 *
 * Owns: the clusters, clients and backups, until `run` settles.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { backup, restore, type Snapshot, StoreError } from '../../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { collectedSegments, compactedLevels, type Engine } from './directories.ts'
import { type Contents, logUniform, Model, PREFIXES } from './model.ts'
import { compareExport, connectTo, type Db, Reader } from './reader.ts'
import { together, Writer } from './writer.ts'

export interface RunOptions {
  readonly engine: Engine
  readonly nodes: number
  readonly seed: number
  /** The least amount of keys and values to write. It must be at least `MEGABYTES_MIN`. */
  readonly megabytes: number
}

export interface RunReport extends RunOptions {
  readonly writtenMegabytes: number
  /** What was written while the longest snapshot was open. It was then read in full. */
  readonly outlastedMegabytes: number
  /** The size of that snapshot's records that had been overwritten or deleted by then. */
  readonly heldMegabytes: number
  /** The most levels that LevelDB's compactions have filled, besides level 0. */
  readonly levels: number
  readonly collectedSegments: number
  readonly steps: Readonly<Record<string, number>>
  /** What went wrong, and in which step. */
  readonly failure?: string
}

/** With less, the collector may have nothing to do. */
export const MEGABYTES_MIN = 50
/**
 * A smaller run need not fill several levels of LevelDB. It also has fewer partitions, whose fixed costs would take most
 * of its CPU time.
 */
export const FULL_RUN_MEGABYTES = 300
const MEGABYTE = 1_000_000
/** How often each step occurs in one round of a phase. */
const CALM = Object.freeze({ write: 28, clear: 3, expire: 2, read: 6, getAll: 4, snapshot: 6, export: 1, scrub: 1 })
const FAULTY = Object.freeze({ ...CALM, write: 14, export: 0, backup: 1, kill: 1, killAll: 1, join: 1 })
/** A run has one round in each phase for every this many megabytes. */
const ROUND_MEGABYTES = 500
const LEVELS_MIN = 2
const NOTHING_REACHED = { outlastedMegabytes: 0, heldMegabytes: 0, levels: 0, collectedSegments: 0 }
/** How many characters of each node's log a failure shows. */
const LOG_LENGTH = 2000

type Step = keyof typeof FAULTY

interface OpenSnapshot {
  readonly snapshot: Snapshot
  readonly contents: Contents
  readonly reader: Reader
  readonly sinceBytes: number
  /** It is closed once the run has written this many bytes. */
  readonly untilBytes: number
  /** True once a node has stopped, which may have had a part of the snapshot. */
  mayBeLost: boolean
}

/** Calls `use` with a new cluster that has a replica on each node. If it fails, the error gets the nodes' logs. */
async function withCluster(
  { engine, nodes, megabytes }: RunOptions,
  cli: string,
  use: (cluster: ProcessCluster, db: Db) => Promise<void>
): Promise<void> {
  const args = ['--storage', engine]
  const partitions = megabytes < FULL_RUN_MEGABYTES ? 8 : 64
  const cluster = await ProcessCluster.form({
    nodes,
    partitions,
    replicas: nodes,
    args,
    cli,
    waitsForMissingNodes: true
  })
  let db: Db | undefined
  try {
    db = await connectTo(cluster.addresses)
    await use(cluster, db)
  } catch (cause) {
    const logs = cluster.addresses.map((_, index) => `Node ${index}: ${cluster.node(index).errors.slice(-LOG_LENGTH)}`)
    throw new Error(
      [cause instanceof StoreError ? `${cause.code}: ${cause.stack}` : String(cause), ...logs].join('\n'),
      { cause }
    )
  } finally {
    await together(cluster.close(), db?.close())
  }
}

/**
 * Makes one run. A failure is part of the report.
 * @param cli the CLI of the build that the nodes run
 */
export async function runModel(options: RunOptions, cli = CLI): Promise<RunReport> {
  let run: Run | undefined
  const report = (): RunReport => ({ ...options, ...NOTHING_REACHED, writtenMegabytes: 0, steps: {}, ...run?.report })
  try {
    await withCluster(options, cli, (cluster, db) => (run = new Run(options, cli, cluster, db)).run())
    return report()
  } catch (error) {
    const where = `in '${run?.step ?? 'start'}' after ${report().writtenMegabytes} MB`
    return { ...report(), failure: `Seed ${options.seed} failed ${where}: ${(error as Error).message}` }
  }
}

export const replayCommand = ({ engine, nodes, megabytes, seed }: RunOptions): string =>
  `npm run model -- --engine ${engine} --nodes ${nodes} --megabytes ${megabytes} --seed ${seed}`

class Run {
  readonly #options: RunOptions
  readonly #cli: string
  readonly #random: SeededRandom
  readonly #model: Model
  readonly #cluster: ProcessCluster
  readonly #db: Db
  readonly #writer: Writer
  readonly #reader: Reader
  readonly #rounds: number
  /** What a step writes. */
  readonly #stepBytes: number
  /** The indexes of the nodes that have not left. */
  readonly #members: number[]
  readonly #snapshots = new Set<OpenSnapshot>()
  readonly #steps: Record<string, number> = {}
  readonly #reached = { ...NOTHING_REACHED }
  #step = 'fill'
  #lastBackup: string | undefined

  constructor(options: RunOptions, cli: string, cluster: ProcessCluster, db: Db) {
    this.#cli = cli
    this.#options = options
    this.#cluster = cluster
    this.#db = db
    this.#members = cluster.addresses.map((_, index) => index)
    const random = (this.#random = new SeededRandom(options.seed))
    const bytes = options.megabytes * MEGABYTE
    const liveBytes = bytes * random.between(0.1, 0.3)
    this.#model = new Model(random, liveBytes)
    this.#writer = new Writer(db, this.#model, random.fork('writer'))
    this.#reader = new Reader('the cluster', db, this.#model, this.#model.contents)
    this.#rounds = Math.ceil(options.megabytes / ROUND_MEGABYTES)
    this.#stepBytes = (bytes - liveBytes) / this.#rounds / (CALM.write + FAULTY.write)
  }

  get report(): RunReport {
    const writtenMegabytes = Math.round(this.#writer.bytes / MEGABYTE)
    return { ...this.#options, writtenMegabytes, ...this.#reached, steps: this.#steps }
  }

  get step(): string {
    return this.#step
  }

  async run(): Promise<void> {
    await this.#writer.fill()
    await this.#openSnapshot(Infinity)
    await this.#phase(CALM)
    await this.#awaitBackgroundWork()
    await this.#phase(FAULTY)
    this.#step = 'last reads'
    await this.#reader.everything(this.#random)
    await this.#scrub()
    await this.#cluster.settled(this.#db, this.#members)
  }

  async #phase(counts: Partial<Record<Step, number>>): Promise<void> {
    const steps = Object.entries(counts).flatMap(([step, count]) =>
      Array<Step>(count * this.#rounds).fill(step as Step)
    )
    for (const step of this.#random.shuffle(steps)) {
      this.#step = step
      this.#count(step)
      await this.#take(step)
      for (const open of this.#snapshots) if (open.untilBytes <= this.#writer.bytes) await this.#closeSnapshot(open)
      const exited = this.#members.find(index => this.#cluster.node(index).exited)
      if (exited !== undefined) throw new Error(`node ${exited} has exited`)
    }
    this.#step = 'end of a phase'
    for (const open of this.#snapshots) await this.#closeSnapshot(open)
  }

  #take(step: Step): Promise<void> {
    const random = this.#random
    switch (step) {
      case 'write':
        return together(this.#write(), this.#readSomeSnapshot())
      case 'clear':
        return this.#writer.clear()
      case 'expire':
        return this.#writer.expire()
      case 'read':
        return this.#reader.sample(random)
      case 'getAll':
        return this.#reader.getAll()
      case 'snapshot':
        return this.#openSnapshot(this.#stepBytes * logUniform(random, 1, CALM.write * this.#rounds))
      case 'export':
        return compareExport(this.#someAddress(), this.#model, random.chance(0.5) ? '' : random.pick(PREFIXES), () =>
          this.#write()
        )
      case 'scrub':
        return together(this.#scrub(), this.#write())
      case 'backup':
        return this.#backUpAndRestore()
      case 'kill':
        return this.#killDuringWrites()
      case 'killAll':
        return this.#killAllAndAbandonWrites()
      case 'join':
        return this.#joinAndLeave()
    }
  }

  #count(event: string): void {
    this.#steps[event] = (this.#steps[event] ?? 0) + 1
  }

  #write(): Promise<void> {
    return this.#writer.write(this.#stepBytes)
  }

  #someAddress(): string {
    return this.#cluster.address(this.#random.pick(this.#members))
  }

  /** Waits for the collector, which spares the segments of the last 30 s, and for LevelDB to fill several levels. */
  async #awaitBackgroundWork(): Promise<void> {
    this.#step = 'background work'
    const { engine, megabytes } = this.#options
    const directory = this.#cluster.directory(0)
    const reached = this.#reached
    await eventually(WAIT_TIMEOUT_MS, async () => {
      reached.collectedSegments = await collectedSegments(engine, directory)
      if (reached.collectedSegments === 0) return 'the collector has deleted no segment'
      if (engine !== 'level' || megabytes < FULL_RUN_MEGABYTES) return undefined
      reached.levels = await compactedLevels(directory)
      return reached.levels < LEVELS_MIN ? `LevelDB has compacted into only ${reached.levels} levels` : undefined
    })
    await this.#reader.getAll()
  }

  async #openSnapshot(lifeBytes: number): Promise<void> {
    const snapshot = this.#db.snapshot()
    await snapshot.ready()
    const { bytes } = this.#writer
    const contents = [...this.#model.contents]
    const name = `the snapshot taken after ${Math.round(bytes / MEGABYTE)} MB`
    const reader = new Reader(name, this.#db, this.#model, contents, snapshot)
    this.#snapshots.add({
      snapshot,
      contents,
      reader,
      sinceBytes: bytes,
      untilBytes: bytes + lifeBytes,
      mayBeLost: false
    })
  }

  /** The reads have a generator of their own, so that a loss does not change the later steps. */
  async #readSnapshot(open: OpenSnapshot, reads: 'sample' | 'everything'): Promise<void> {
    try {
      await open.reader[reads](new SeededRandom(this.#random.word()))
      this.#count('snapshotRead')
    } catch (error) {
      if (!(open.mayBeLost && error instanceof StoreError && error.code === 'SNAPSHOT_LOST')) throw error
      this.#count('snapshotLost')
    }
  }

  async #readSomeSnapshot(): Promise<void> {
    if (this.#snapshots.size > 0 && this.#random.chance(0.5))
      await this.#readSnapshot(this.#random.pick([...this.#snapshots]), 'sample')
  }

  async #closeSnapshot(open: OpenSnapshot): Promise<void> {
    const isLongest = open.untilBytes === Infinity
    await this.#readSnapshot(open, isLongest || this.#random.chance(0.25) ? 'everything' : 'sample')
    if (isLongest) {
      this.#reached.outlastedMegabytes = Math.round((this.#writer.bytes - open.sinceBytes) / MEGABYTE)
      this.#reached.heldMegabytes = Math.round(this.#model.bytesChangedSince(open.contents) / MEGABYTE)
    }
    this.#snapshots.delete(open)
    await open.snapshot.close()
  }

  #expectLostSnapshots(): void {
    for (const open of this.#snapshots) open.mayBeLost = true
  }

  async #scrub(): Promise<void> {
    const { ok, damage, unchecked } = await this.#db.check()
    if (!ok || damage.length > 0) throw new Error(`check() reported ${JSON.stringify({ damage, unchecked })}`)
  }

  /** Every backup but the first is incremental. Writes continue as soon as the backup has its snapshot. */
  async #backUpAndRestore(): Promise<void> {
    const contents = [...this.#model.contents]
    const from = this.#lastBackup
    const directory = (this.#lastBackup = join(this.#cluster.root, `backup-${this.#steps['backup']}`))
    let onProgress = (): void => {}
    const hasSnapshot = new Promise<void>(resolve => (onProgress = resolve))
    const done = backup(this.#db, directory, { from, onProgress, deadlineMs: WAIT_TIMEOUT_MS })
    await Promise.race([hasSnapshot, done])
    await together(done, this.#write())
    if (from !== undefined) await rm(from, { recursive: true })

    await withCluster({ ...this.#options, nodes: 1 }, this.#cli, async (_, db) => {
      await restore(db, directory, { deadlineMs: WAIT_TIMEOUT_MS })
      await new Reader('a restored backup', db, this.#model, contents).everything(this.#random)
    })
  }

  async #restart(indexes: readonly number[]): Promise<void> {
    await together(...indexes.map(index => this.#cluster.restart(index).event('ready')))
    await this.#cluster.settled(this.#db, this.#members)
  }

  /** Kills one node with requests in flight. The client retries them, so each must succeed. */
  async #killDuringWrites(): Promise<void> {
    const victim = this.#random.pick(this.#members)
    this.#expectLostSnapshots()
    await this.#write()
    const changes = this.#writer.nextWave(Infinity)
    const requests = this.#writer.send(this.#db, changes)
    const crash = async (): Promise<void> => {
      await this.#random.pick(requests)
      await this.#cluster.node(victim).kill()
      await this.#restart([victim])
    }
    await together(crash(), ...requests)
    this.#model.apply(changes)
    await this.#reader.getAll()
  }

  /**
   * Kills all nodes with requests in flight, whose client then gives up. Each of their keys may have the old or the new
   * value, and may still change, so it is written again. That settles it: no process is left that could send the old
   * request, and whatever a log has of it comes before the new write.
   */
  async #killAllAndAbandonWrites(): Promise<void> {
    const model = this.#model
    const changes = this.#writer.nextWave(Infinity)
    const doomed = await connectTo(this.#members.map(index => this.#cluster.address(index)))
    const giveUp = new AbortController()
    this.#expectLostSnapshots()
    try {
      const requests = this.#writer.send(doomed, changes, giveUp.signal)
      const outcomes = Promise.allSettled(requests)
      await this.#random.pick(requests)
      await this.#cluster.killAll()
      giveUp.abort()
      await outcomes
    } finally {
      giveUp.abort()
      await doomed.close()
    }
    await this.#restart(this.#members)
    const indexes = changes.map(({ index }) => index)
    const values = await this.#db.getMany(indexes.map(index => model.keys[index]!))
    for (const [at, { index, value }] of changes.entries())
      model.require('a get after an abandoned write', index, values[at], model.contents[index], value)
    await this.#writer.commit(this.#writer.changesTo(indexes, 0.1))
    await this.#reader.getAll()
  }

  /** Adds a node and removes any one, both during writes. Snapshots must survive the join. */
  async #joinAndLeave(): Promise<void> {
    const cluster = this.#cluster
    const members = this.#members
    await together(cluster.grow(1, this.#someAddress()), this.#write())
    members.push(cluster.size - 1)
    await together(cluster.settled(this.#db, members), this.#write())
    await this.#reader.getAll()
    for (const open of this.#snapshots) await this.#readSnapshot(open, 'sample')

    const leaver = members.splice(this.#random.below(members.length), 1)[0]!
    this.#expectLostSnapshots()
    await together(cluster.leave(leaver), this.#write())
    await cluster.settled(this.#db, members)
  }
}
