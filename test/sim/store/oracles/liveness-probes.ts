/**
 * The operations that the liveness scenario times, one of each kind that an application has.
 *
 * Owns a worker, a watch, two owners of ephemeral keys, and the record of every operation.
 */
import { delay, type SeededRandom } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreCluster } from '../harness/cluster.ts'

export interface Probe {
  readonly kind: string
  readonly startMs: number
  /** When it begins to run. A check for an expiry waits until then. */
  readonly dueMs: number
  /** The partitions of its keys, as far as the test knows them. */
  readonly partitions: number[]
  /** Undefined while it runs. */
  tookMs?: number
  error?: string
}

/** Records that an operation uses a key, and returns it. The default is a random key that exists. */
type UseKey = (key?: string) => string
type Operation = (use: UseKey) => Promise<unknown>

const KEYS = 64
const SLOW_MS = 1000
/** A new client needs one timeout to learn that a seed is silent (seed-check.ts), or that a leader needs a relay. */
const ATTEMPT_TIMEOUT_MS = 1000
const TTL_MS = 1000
/** How long after its put a key with that TTL must be gone. */
const EXPIRED_MS = 4000
/** The manual promises about 11 s. */
const REAPED_MS = 15_000
/** Longer than the random faults and the recovery from them. */
const WATCH_START_MS = 300_000

export const isSlow = ({ kind, tookMs = Infinity }: Probe): boolean =>
  tookMs > SLOW_MS + (kind === 'connect' || kind === 'first put' ? ATTEMPT_TIMEOUT_MS : 0)

function describeError(error: unknown): string {
  const { code, message } = error as Error & { code?: string }
  return code === undefined ? message : `${code}: ${message}`
}

export class LivenessProbes {
  readonly records: Probe[] = []
  readonly #cluster: StoreCluster
  readonly #db: Client
  /** A client's writes wait for its snapshots, so a shared client would blur which kind of operation suffers. */
  readonly #snapshotDb: Client
  readonly #random: SeededRandom
  /** What to call when the worker gets a job, or the old watch a key. */
  readonly #awaited = new Map<string, () => void>()
  /** The errors that have ended the worker or the old watch, which must survive all faults. */
  readonly ended: string[] = []
  /** The kinds of operations that no longer start. */
  readonly skipped = new Set<string>()
  /** True from the settling time on. */
  isSettled = false
  #doomedHost = ''
  #serial = 0
  #round: string[] = []

  readonly #operations: Readonly<Record<string, Operation>> = {
    get: use => this.#expectKey(use(), true),
    put: use => this.#db.put(use(), 'put'),
    scan: () => this.#db.iterator({ gte: this.#randomKey(), limit: 5 }).all(),
    transaction: use => {
      const keys = [use(), use()]
      return this.#db.transaction(async tx => {
        await tx.getMany(keys)
        for (const key of keys) await tx.put(key, 'transaction')
      })
    },
    snapshot: async use => {
      const snapshot = this.#snapshotDb.snapshot()
      await this.#snapshotDb.get(use(), { snapshot }).finally(() => snapshot.close())
    },
    lock: async () => (await this.#db.lock(this.#unique('lock'))).release(),
    job: () => this.#deliver(this.#unique('job'), name => this.#db.queue<string>('probes').add(name)),
    'old watch': use => this.#deliver(use(this.#unique('watched')), key => this.#db.put(key, '')),
    'new watch': async use => {
      const key = use(this.#unique('fresh'))
      const stop = new AbortController()
      try {
        const watch = await this.#db.watch(key, { signal: stop.signal }).ready()
        await this.#db.put(key, '')
        for await (const change of watch) if (change.key === key) return
        throw new Error('the watch ended without the change')
      } finally {
        stop.abort()
      }
    },
    'put with TTL': async use => {
      const [key, startMs] = [use(this.#unique('expiring')), this.#cluster.simulation.nowMs]
      await this.#db.put(key, '', { ttlMs: TTL_MS })
      this.#time('expiry', later => this.#expectKey(later(key), false), EXPIRED_MS, startMs)
    },
    'ephemeral key': use =>
      Promise.all([
        this.#expectKey(use('owner/living'), true),
        this.#db.put(use(this.#unique('ephemeral')), '', { ephemeral: true })
      ]),
    connect: async () => {
      const [db, startMs] = [this.#cluster.client(), this.#cluster.simulation.nowMs]
      await db.open()
      this.#time('first put', use => db.put(use(), 'first').finally(() => db.close()), 0, startMs)
    }
  }

  constructor(cluster: StoreCluster, db: Client, snapshotDb: Client) {
    this.#cluster = cluster
    this.#db = db
    this.#snapshotDb = snapshotDb
    this.#random = cluster.simulation.random.fork('probes')
  }

  /** Writes the keys, and starts what lives through all faults. */
  async start(): Promise<void> {
    const { simulation } = this.#cluster
    await this.#cluster.fill(this.#db, KEYS, '')
    const watch = await simulation.settle(this.#db.watch('watched/').ready())
    const tasks = {
      worker: () =>
        this.#db
          .queue<string>('probes')
          .work(({ value }) => this.#awaited.get(value)!(), { concurrency: 8, onError: () => {} }),
      'old watch': () => this.#follow(watch)
    }
    for (const [name, run] of Object.entries(tasks))
      run().catch((error: unknown) => this.ended.push(`the ${name} has ended: ${describeError(error)}`))
    await simulation.settle(this.#own(this.#db, 'owner/living'))
    await simulation.settle(this.#own(await this.#cluster.connect(), 'owner/doomed'))
    this.#doomedHost = this.#cluster.clientHosts.at(-1)!
  }

  /**
   * Reports the changes of the old watch. If it is behind while a partition moves to a new node, that node lacks the
   * missed changes. The manual allows that error, so the watch starts again, but only until the settling time.
   */
  async #follow(watch: AsyncIterable<{ readonly key: string }>): Promise<void> {
    try {
      for await (const { key } of watch) this.#awaited.get(key)!()
    } catch (error) {
      if (this.isSettled || (error as { code?: string }).code !== 'WATCH_TOO_OLD') throw error
      await this.#follow(this.#db.watch('watched/', { deadlineMs: WATCH_START_MS }))
    }
  }

  /** Writes an ephemeral key, and again after every loss. A loss counts as a failed operation. */
  #own(db: Client, key: string): Promise<void> {
    const announce = (): Promise<void> =>
      db.put(key, '', { ephemeral: true }).catch(() => delay(this.#cluster.simulation.clock, 500).then(announce))
    db.on('ephemeralLost', (error: Error) => {
      this.#time('ephemeral session', () => Promise.reject(error))
      void announce()
    })
    return announce()
  }

  /** Starts one operation. Each round has every kind once, in an order that cannot follow the period of a fault. */
  startNext(): void {
    if (this.#round.length === 0) this.#round = this.#random.shuffle(Object.keys(this.#operations))
    const kind = this.#round.pop()!
    if (!this.skipped.has(kind)) this.#time(kind, this.#operations[kind]!)
  }

  /** Kills the owner of an ephemeral key, which must then vanish. */
  killOwner(): void {
    this.#time('ephemeral key', use => this.#expectKey(use('owner/doomed'), true))
    this.#cluster.simulation.host(this.#doomedHost).crash({ silent: this.#random.chance(0.5) })
    this.#time('dead owner', use => this.#expectKey(use('owner/doomed'), false), REAPED_MS)
  }

  /** Runs and records an operation after `waitMs`, which does not count towards its duration. */
  #time(kind: string, operation: Operation, waitMs = 0, startMs = this.#cluster.simulation.nowMs): void {
    const { simulation, options } = this.#cluster
    const dueMs = simulation.nowMs + waitMs
    const probe: Probe = { kind, startMs, dueMs, partitions: [] }
    const use: UseKey = (key = this.#randomKey()) => {
      probe.partitions.push(partitionOf(key, options.partitions))
      return key
    }
    this.records.push(probe)
    void delay(simulation.clock, waitMs)
      .then(() => operation(use))
      .catch((error: unknown) => (probe.error = describeError(error)))
      .finally(() => (probe.tookMs = simulation.nowMs - dueMs))
  }

  #randomKey(): string {
    return `key ${this.#random.below(KEYS)}`
  }

  #unique(prefix: string): string {
    return `${prefix}/${this.#serial++}`
  }

  #deliver(name: string, send: (name: string) => Promise<unknown>): Promise<unknown> {
    return Promise.all([new Promise<void>(resolve => this.#awaited.set(name, resolve)), send(name)])
  }

  async #expectKey(key: string, exists: boolean): Promise<void> {
    if (((await this.#db.get(key)) !== undefined) !== exists)
      throw new Error(exists ? 'the key is missing' : 'the key still exists')
  }
}
