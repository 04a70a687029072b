/**
 * The systems that the benchmarks on large data measure, behind one interface: three Coterie nodes, or three etcd
 * servers with the Go client.
 */
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/index.ts'
import { REPLICATION_DEFAULTS } from '../../../store/server/node/setup/options.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import type { Driver } from '../peers/driver.ts'
import { median } from '../samples.ts'
import { type LoopOptions, measure, type Measurement } from '../store/closed-loop.ts'
import { BATCH_CONCURRENCY } from './records.ts'
import {
  type DataSet,
  loadRecords,
  operationOf,
  TIMEOUT_MS,
  type Workload,
  type Write,
  writeBatches
} from './workloads.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface Subject {
  readonly data: DataSet
  readonly pids: readonly number[]
  readonly directories: readonly string[]
  /**
   * Writes the records from 0 in batches, and returns the milliseconds that it took. @throws {Error} if a batch fails
   */
  load(records: number): Promise<number>
  run(workload: Workload, options: LoopOptions): Promise<Measurement>
  close(): Promise<void>
}

export const REPLICAS = 3

/** Owns: the nodes and a client. */
export class CoterieSubject implements Subject {
  readonly data: DataSet = { records: 0, inserted: 0 }
  readonly cluster: ProcessCluster
  readonly client: Client<string, Uint8Array>

  private constructor(cluster: ProcessCluster, client: Client<string, Uint8Array>) {
    this.cluster = cluster
    this.client = client
  }

  /** Starts three nodes with default options, except for the partition count. */
  static async start(partitions = PARTITIONS): Promise<CoterieSubject> {
    // ProcessCluster shortens this delay for tests.
    const args = ['--rereplicate-after', `${REPLICATION_DEFAULTS.rereplicateAfterMs}ms`]
    const cluster = await ProcessCluster.form({ nodes: REPLICAS, partitions, args })
    let client: Client<string, Uint8Array> | undefined
    try {
      client = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' })
      await cluster.settled(client)
      return new CoterieSubject(cluster, client)
    } catch (error) {
      await client?.close()
      await cluster.close()
      throw error
    }
  }

  get pids(): number[] {
    return this.cluster.addresses.map((_, index) => this.cluster.node(index).pid)
  }
  get directories(): string[] {
    return this.cluster.addresses.map((_, index) => this.cluster.directory(index))
  }

  async load(records: number): Promise<number> {
    this.data.records = records
    return await loadRecords(this.client, records)
  }

  /** Makes `count` writes in batches, and returns the milliseconds that it took. */
  async writeBatches(count: number, writeOf: (index: number) => Write): Promise<number> {
    return await writeBatches(this.client, count, writeOf)
  }

  async run(workload: Workload, options: LoopOptions): Promise<Measurement> {
    return await measure(operationOf(workload, this.client, this.data), options)
  }

  /**
   * Kills and restarts each node in turn. Returns the median milliseconds from the start of its process until it is
   * ready.
   */
  async restartEach(): Promise<number> {
    const tookMs: number[] = []
    for (let index = 0; index < this.cluster.size; index++) {
      await this.cluster.node(index).kill()
      const beganMs = performance.now()
      await this.cluster.restart(index).event('ready')
      tookMs.push(performance.now() - beganMs)
      await this.cluster.settled(this.client)
    }
    return median(tookMs)
  }

  async close(): Promise<void> {
    await this.client.close()
    await this.cluster.close()
  }
}

export async function startEtcdSubject(driver: Driver): Promise<Subject> {
  const cluster = await EtcdCluster.start()
  const data: DataSet = { records: 0, inserted: 0 }
  return {
    data,
    pids: cluster.pids,
    directories: cluster.directories,
    load: async records => {
      data.records = records
      return (await driver.load(await cluster.endpoint(), records, BATCH_CONCURRENCY)).elapsedMs
    },
    run: async (workload, options) => {
      const { inserted, ...measurement } = await driver.run(
        { endpoint: await cluster.endpoint(), workload, ...data, timeoutMs: TIMEOUT_MS },
        options
      )
      data.inserted = inserted
      return measurement
    },
    close: () => cluster.close()
  }
}
