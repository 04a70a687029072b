/** Three nodes and a client in this process, with WebSockets, log files and LevelDB, on the lockstep's environment. */
import { join } from 'node:path'
import type { Environment } from '../../../membership/environment/index.ts'
import type { Client, DiskGauge, NodeOptions, StoreNode } from '../../../store/index.ts'
import type { PoolCall, PoolRequest } from '../../../store/server/storage/base/pool-monitor.ts'
import type { Build } from './build.ts'
import { lockstepStorage } from './lockstep-storage.ts'
import type { Lockstep } from './lockstep.ts'
import { HOST } from './memory-sockets.ts'
import type { Tally } from './tally.ts'

export const NODES = 3
const FIRST_PORT = 7000
const WALL_START_MS = Date.UTC(2030, 0)
/** The share of the time in which the event loop claims to be busy. A node paces its background work by it. */
const BUSY_SHARE = 0.5
const DEADLINE_MS = 600_000

const EMPTY_DISK: DiskGauge = {
  capacity: () => Promise.resolve({ totalBytes: 2 ** 40, freeBytes: 2 ** 40 }),
  usedBytes: () => Promise.resolve(0)
}

/** What a cluster runs on. Only one cluster can run at a time, because all use the same ports. */
export interface Site {
  readonly build: Build
  readonly lockstep: Lockstep
  readonly tally: Tally
  readonly partitions: number
  /** Belongs to this cluster alone. */
  readonly directory: string
}

/** Counts the log's writes, and makes them requests of the lockstep. Up to release 0.8.0, they are promises. */
function inLockstep(watched: PoolCall, { lockstep, tally }: Site): PoolCall {
  const withPromise: PoolRequest = start => lockstep.request(() => (watched as unknown as PoolRequest)(start))
  return (start, done): unknown => {
    tally.logWrites++
    if (done === undefined) return withPromise(start as never)
    const run = (): Promise<Parameters<typeof done>> =>
      new Promise(resolve => watched(start, (...outcome) => resolve(outcome)))
    return lockstep.request(run).then(outcome => done(...outcome))
  }
}

export class Cluster {
  readonly db: Client<string, string>
  readonly #site: Site
  readonly #nodes: StoreNode[] = []
  readonly #seeds = [`${HOST}:${FIRST_PORT}`]

  constructor(site: Site) {
    this.#site = site
    const { store, transport } = site.build
    const system = this.#system('client')
    this.db = new store.Client(
      { ...system, transport: transport.createWebSocketTransport(system) },
      { seeds: this.#seeds, deadlineMs: DEADLINE_MS }
    )
  }

  async start(): Promise<void> {
    const { partitions } = this.#site
    await Promise.all([this.#startNode({ found: true, expect: NODES, partitions }), this.join(NODES - 1)])
    await this.db.open()
    await this.balanced()
  }

  /** Starts more nodes, and resolves when they are members. */
  async join(count: number): Promise<void> {
    await Promise.all(Array.from({ length: count }, () => this.#startNode({ seeds: this.#seeds })))
  }

  async balanced(): Promise<void> {
    await this.db.waitFor('balanced', { deadlineMs: DEADLINE_MS })
  }

  async close(): Promise<void> {
    await this.db.close()
    await Promise.all(this.#nodes.map(node => node.close()))
  }

  #system(name: string): Pick<Environment, 'clock' | 'random' | 'log'> {
    const { createJsonLog, createRealClock, SeededRandom } = this.#site.build.environment
    const { now } = this.#site.lockstep
    const busyMs = (): number => now() * BUSY_SHARE
    return {
      clock: { ...createRealClock(), wallNow: () => WALL_START_MS + Math.floor(now()), busyMs, cpuMs: busyMs },
      random: new SeededRandom(name),
      log: createJsonLog({ level: 'error', fields: { name } })
    }
  }

  #startNode(options: Omit<NodeOptions, 'directory'>): Promise<void> {
    const { build, lockstep, tally, directory } = this.#site
    const port = FIRST_PORT + this.#nodes.length
    const name = `node-${port}`
    const system = this.#system(name)
    const logWrite = inLockstep(build.threadPool.watchLogWrites(system.log), this.#site)
    const node = new build.store.StoreNode(
      {
        environment: {
          ...system,
          transport: build.transport.createWebSocketTransport({ ...system, listen: { host: HOST, port } }),
          storage: lockstepStorage(build.store.levelStorage, lockstep, tally)
        },
        segmentFiles: {
          open: (path, locate) => new build.segments.SegmentFiles(path, locate, logWrite),
          isPreferred: true
        },
        diskGauge: () => Promise.resolve(EMPTY_DISK)
      },
      { ...options, directory: join(directory, name) }
    )
    this.#nodes.push(node)
    return node.start()
  }
}
