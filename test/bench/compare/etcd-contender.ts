/**
 * Three etcd servers with the Go client.
 *
 * Owns: the servers.
 */
import { BATCH_CONCURRENCY, BATCH_RECORDS, indexesFrom } from '../large/records.ts'
import { TIMEOUT_MS } from '../large/workloads.ts'
import type { EtcdCluster } from '../peers/etcd-cluster.ts'
import type { EtcdDriver } from '../peers/etcd-driver.ts'
import type { LoopOptions } from '../store/closed-loop.ts'
import { type Contender, CpuMeter, loadResult, type Window } from './contender.ts'
import { KEY_PREFIX, KEYS, type LoopName, VALUE, type Workload, WORKLOADS } from './workloads.ts'

export class EtcdContender implements Contender {
  readonly name = 'etcd'
  readonly pids: readonly number[]
  readonly #cluster: EtcdCluster
  readonly #driver: EtcdDriver
  readonly #meter: CpuMeter
  #workload = ''
  #inserted = 0

  constructor(cluster: EtcdCluster, driver: EtcdDriver) {
    this.pids = cluster.pids
    this.#cluster = cluster
    this.#driver = driver
    this.#meter = new CpuMeter(this.pids)
  }

  async prepare(name: LoopName): Promise<void> {
    const { workload, reads } = (WORKLOADS[name] as Workload).etcd!
    if (reads === 'records') await this.load(KEYS)
    if (reads === 'keys') await this.#writeKeys()
    this.#workload = workload
    this.#inserted = 0
  }

  async #writeKeys(): Promise<void> {
    const { leader } = this.#cluster
    for (let first = 0; first < KEYS; first += BATCH_RECORDS)
      await Promise.all(indexesFrom(first, KEYS).map(index => leader.put(`${KEY_PREFIX}${index}`).value(VALUE).exec()))
  }

  async run(options: LoopOptions): Promise<Window> {
    // Heavy load can cause an election.
    await this.#cluster.findLeader()
    const job = { workload: this.#workload, records: KEYS, inserted: this.#inserted, timeoutMs: TIMEOUT_MS }
    const { inserted, cpuMs, ...result } = await this.#driver.run(
      { endpoint: this.#cluster.leaderUrl, ...job },
      { ...options, edge: this.#meter.mark }
    )
    this.#inserted = inserted
    return { ...result, serverCpuMs: this.#meter.elapsedMs, clientCpuMs: cpuMs }
  }

  async finish(): Promise<void> {}

  async load(records: number): Promise<Window> {
    await this.#cluster.findLeader()
    this.#meter.mark()
    const { elapsedMs, cpuMs } = await this.#driver.load(this.#cluster.leaderUrl, records, BATCH_CONCURRENCY)
    this.#meter.mark()
    return { ...loadResult(records, elapsedMs), serverCpuMs: this.#meter.elapsedMs, clientCpuMs: cpuMs }
  }

  close(): Promise<void> {
    return this.#cluster.close()
  }
}
