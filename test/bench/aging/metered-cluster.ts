/**
 * Three nodes of one checkout with some data, and gauges of what they write and keep. Linux only.
 *
 * Owns: the nodes and one client.
 */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect as connectSocket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'
import type { Client } from '../../../store/index.ts'
import { eventually } from '../../../store/testing/verify/eventually.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { cliOf, importStore, THIS_CHECKOUT } from '../compare/checkout.ts'
import { sum, untilIdle } from '../large/usage.ts'
import { PARTITIONS } from '../partition-count.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { memoryOf } from '../store/process-memory.ts'
import type { Gauge } from './probe.ts'

const NODES = 3
/** Small values are stored in LevelDB's tables, which is what a compaction rewrites. */
const RECORD = Object.freeze({ valueBytes: 100, bytes: 120 })
const BATCH_RECORDS = 4000
const PAGE_BYTES = 4096
const DEADLINE_MS = 120_000
/** Some of the work that a load causes starts only after a delay. */
const QUIET_MS = 3000
const LIVE_BYTES = /^coterie_live_data_bytes /
const SYNCS = /^coterie_disk_write_duration_seconds_count\{synced="true"\}/

/** The kinds of file in a data directory. */
const FILES = Object.freeze({
  segmentBytes: /\.(wal|values)$/,
  tableBytes: /\.(ldb|sst)$/,
  levelLogBytes: /\.log$/,
  manifestBytes: /^MANIFEST-/,
  infoLogBytes: /^LOG/
})

/** What a node has done so far, as the mean of the nodes. */
export interface Counters {
  /** Passed to `write` and its relatives, except for sockets. */
  readonly writtenBytes: number
  /**
   * An estimate of what reaches the device: the written bytes, and a page for each sync. The kernel's own count for the
   * process is useless here, because it charges a small overwrite with a whole large folio, such as 256 KiB.
   */
  readonly diskBytes: number
  readonly syncs: number
  readonly cpuMs: number
}

/** What a node keeps now, as the mean of the nodes. */
export type Sizes = Readonly<
  Record<keyof typeof FILES | 'otherFileBytes' | 'files' | 'descriptors' | 'heapBytes' | 'allocatedMiB', number>
>

export const keyOf = (record: number): string => `record/${(Math.imul(record, 0x9e3779b1) >>> 0).toString(16)}`
export const newValue = (): string => randomBytes((RECORD.valueBytes * 3) / 4).toString('base64')

const perNode = (values: readonly number[]): number => Math.round(sum(values) / NODES)

export class MeteredCluster {
  readonly client: Client
  /** The loaded keys are `keyOf(0)` to `keyOf(records - 1)`. */
  readonly records: number
  /** Connects another client, which the caller closes. */
  readonly connect: () => Promise<Client>
  readonly #cluster: ProcessCluster
  readonly #pids: readonly number[]
  readonly #sockets: string

  private constructor(
    cluster: ProcessCluster,
    sockets: string,
    connect: () => Promise<Client>,
    client: Client,
    records: number
  ) {
    this.#cluster = cluster
    this.#pids = cluster.addresses.map((_, index) => cluster.node(index).pid)
    this.#sockets = sockets
    this.connect = connect
    this.client = client
    this.records = records
  }

  /** Starts the checkout at `root`, loads `dataBytes`, calls `use` once the nodes are idle, and stops them. */
  static async run<Result>(
    root: string,
    dataBytes: number,
    use: (cluster: MeteredCluster) => Promise<Result>
  ): Promise<Result> {
    const store = await importStore(root)
    const sockets = await mkdtemp(join(tmpdir(), 'probe-'))
    const probe = pathToFileURL(join(THIS_CHECKOUT, 'dist/test/bench/aging/probe.js'))
    probe.searchParams.set('directory', sockets)
    let cluster: ProcessCluster | undefined
    let client: Client | undefined
    try {
      cluster = await ProcessCluster.form({
        nodes: NODES,
        partitions: PARTITIONS,
        nodeArgs: ['--expose-gc', '--import', probe.href],
        cli: cliOf(root),
        waitsForMissingNodes: true
      })
      const { addresses } = cluster
      const connect = (): Promise<Client> => store.connect(addresses, { deadlineMs: DEADLINE_MS })
      client = await connect()
      await cluster.settled(client)
      const metered = new MeteredCluster(cluster, sockets, connect, client, Math.ceil(dataBytes / RECORD.bytes))
      await metered.#load()
      return await use(metered)
    } finally {
      await client?.close()
      await cluster?.close()
      await rm(sockets, { recursive: true })
    }
  }

  async #load(): Promise<void> {
    let bytes = 0
    for (let first = 0; first < this.records; first += BATCH_RECORDS) {
      const keys = Array.from({ length: Math.min(BATCH_RECORDS, this.records - first) }, (_, at) => keyOf(first + at))
      await this.client.batch(
        keys.map(key => ({ type: 'put', key, value: newValue() })),
        { atomic: false }
      )
      bytes += sum(keys.map(key => key.length + RECORD.valueBytes))
    }
    // Records count as live once they are in LevelDB. A busy node postpones that, possibly into the measurement.
    await eventually(DEADLINE_MS, async () =>
      (await this.metric(LIVE_BYTES)) < NODES * bytes ? 'not all records have reached LevelDB' : undefined
    )
    await untilIdle(this.#pids, DEADLINE_MS, QUIET_MS)
  }

  /** The sum over the nodes of the samples whose name and labels match. */
  async metric(sample: RegExp): Promise<number> {
    const pages = this.#cluster.addresses.map(async address => (await fetch(`http://${address}/metrics`)).text())
    const lines = (await Promise.all(pages)).flatMap(page => page.split('\n')).filter(line => sample.test(line))
    return sum(lines.map(line => Number(line.slice(line.lastIndexOf(' ')))))
  }

  async #gauge(name: Gauge): Promise<number> {
    const values = this.#pids.map(pid => {
      const socket = connectSocket(join(this.#sockets, String(pid)))
      socket.write(name)
      return json(socket) as Promise<number>
    })
    return perNode(await Promise.all(values))
  }

  async counters(): Promise<Counters> {
    const written = (pid: number): number => Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1])
    const syncs = (await this.metric(SYNCS)) / NODES
    const socketBytes = await this.#gauge('socketBytes')
    const writtenBytes = perNode(this.#pids.map(written)) - socketBytes
    return {
      writtenBytes,
      diskBytes: writtenBytes + syncs * PAGE_BYTES,
      syncs,
      cpuMs: perNode(this.#pids.map(pid => cpuTimeMs(pid)!))
    }
  }

  async sizes(): Promise<Sizes> {
    const heapBytes = await this.#gauge('heapBytes')
    const files = this.#pids.flatMap((_, index) => {
      const directory = this.#cluster.directory(index)
      // A compaction can delete a file meanwhile.
      const bytesOf = (name: string): number => statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0
      return readdirSync(directory).map(name => ({ name, bytes: bytesOf(name) }))
    })
    const bytesOf = (matches: (name: string) => boolean): number =>
      perNode(files.filter(({ name }) => matches(name)).map(({ bytes }) => bytes))
    const known = Object.entries(FILES).map(([kind, pattern]) => [kind, bytesOf(name => pattern.test(name))])
    return {
      ...(Object.fromEntries(known) as Record<keyof typeof FILES, number>),
      otherFileBytes: bytesOf(name => !Object.values(FILES).some(pattern => pattern.test(name))),
      files: perNode([files.length]),
      descriptors: perNode(this.#pids.map(pid => readdirSync(`/proc/${pid}/fd`).length)),
      heapBytes,
      allocatedMiB: perNode(this.#pids.map(pid => memoryOf(pid).allocated))
    }
  }
}
