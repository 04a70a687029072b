/**
 * Three servers of etcd or PostgreSQL, with the Go driver as their client.
 *
 * Owns: the servers.
 */
import { BATCH_CONCURRENCY } from '../large/records.ts'
import { TIMEOUT_MS } from '../large/workloads.ts'
import type { Driver, DriverJob, PeerName } from '../peers/driver.ts'
import type { LoopOptions } from '../store/closed-loop.ts'
import { type Contender, CpuMeter, loadResult, type Window } from './contender.ts'
import { type Inputs, type LoopName, workloadOf } from './workloads.ts'

export interface PeerCluster {
  /** The processes whose background work must end before another system is measured. */
  readonly pids: readonly number[]
  /** The address of the server that takes writes. */
  endpoint(): Promise<string>
  /** The CPU time of each server so far. */
  cpuMs(): readonly number[]
  close(): Promise<void>
}

export class PeerContender implements Contender {
  readonly name: PeerName
  readonly pids: readonly number[]
  readonly #cluster: PeerCluster
  readonly #driver: Driver
  readonly #meter: CpuMeter
  #job: Omit<DriverJob, 'endpoint'> | undefined

  constructor(name: PeerName, cluster: PeerCluster, driver: Driver) {
    this.name = name
    this.pids = cluster.pids
    this.#cluster = cluster
    this.#driver = driver
    this.#meter = new CpuMeter(() => cluster.cpuMs())
  }

  async #currentJob(): Promise<DriverJob> {
    return { ...this.#job!, endpoint: await this.#cluster.endpoint() }
  }

  async prepare(name: LoopName, { keys, clients, keyBytes, valueBytes, batchKeys }: Inputs): Promise<void> {
    const { workload, readsRecords = false } = workloadOf(name).peer!
    if (readsRecords) await this.load(keys)
    this.#job = { workload, records: keys, timeoutMs: TIMEOUT_MS, clients, keyBytes, valueBytes, batchKeys }
    await this.#driver.prepare(await this.#currentJob())
  }

  async run(options: LoopOptions): Promise<Window> {
    const job = await this.#currentJob()
    const { inserted, cpuMs, ...result } = await this.#driver.run(job, { ...options, edge: this.#meter.mark })
    this.#job = { ...job, inserted }
    return { ...result, serverCpuMs: this.#meter.elapsedMs, clientCpuMs: cpuMs }
  }

  async finish(): Promise<void> {
    await this.#driver.check(await this.#currentJob())
  }

  async load(records: number): Promise<Window> {
    const endpoint = await this.#cluster.endpoint()
    this.#meter.mark()
    const { elapsedMs, cpuMs } = await this.#driver.load(endpoint, records, BATCH_CONCURRENCY)
    this.#meter.mark()
    return { ...loadResult(records, elapsedMs), serverCpuMs: this.#meter.elapsedMs, clientCpuMs: cpuMs }
  }

  close(): Promise<void> {
    return this.#cluster.close()
  }
}
