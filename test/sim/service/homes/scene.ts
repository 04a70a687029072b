/** A simulated cluster that runs a service with data, with its callers and its model. */
import type { ClusterChange } from '../../../../store/protocol/cluster-change.ts'
import { StoreCluster } from '../../store/cluster.ts'
import { HomesModel } from './model.ts'
import { Processes } from './processes.ts'
import type { ServiceShape } from './user-code.ts'
import { type FinishedCall, Workload } from './workload.ts'

export const FOUNDERS = 3
const REST_MS_MAX = 180_000

export class HomesScene {
  readonly cluster: StoreCluster
  readonly model: HomesModel
  readonly processes: Processes
  readonly workload: Workload

  constructor(seed: number, shape: ServiceShape) {
    this.cluster = new StoreCluster({ seed, size: FOUNDERS, partitions: 2 })
    this.model = new HomesModel(this.cluster.simulation, shape.partitions, shape.hasAcquire)
    this.processes = new Processes(this.cluster, this.model, shape)
    this.workload = new Workload(this.processes)
  }

  /** Forms the cluster, writes every row, and starts the callers. */
  async begin(): Promise<void> {
    await this.cluster.form()
    await this.rest()
    await this.visitAll('put')
    this.workload.start()
  }

  /** Checks a service at rest: every call succeeds, nothing moves, and each row is on one machine only. */
  async finish(): Promise<void> {
    const { model } = this
    const passes = model.passes.length
    await this.workload.stop()
    await this.visitAll('get')
    await this.visitAll('put')
    await this.waitOut(() => model.stray())
    this.check(model.passes.length === passes, 'a partition has moved after the service was at rest')
  }

  check(holds: boolean, otherwise: string): void {
    if (!holds) throw new Error(`${otherwise}\n${this.cluster.simulation.failureReport()}`)
  }

  checkSuccess(calls: readonly FinishedCall[]): void {
    for (const { partition, error } of calls)
      this.check(error === undefined, `a call of partition ${partition} failed without a fault: ${String(error)}`)
  }

  async visitAll(kind: 'put' | 'get'): Promise<void> {
    const { calls } = this.workload
    const first = calls.length
    await this.workload.visitAll(kind)
    this.checkSuccess(calls.slice(first))
  }

  /** Runs until `obstacle` finds none. */
  async waitOut(obstacle: () => string | undefined): Promise<void> {
    const { simulation } = this.cluster
    const until = (): boolean => obstacle() === undefined
    if ((await simulation.run({ untilMs: simulation.nowMs + REST_MS_MAX, until, everyMs: 200 })) === 'condition') return
    const statuses = this.processes.all.map(({ host, status }) => `${host.name} ${JSON.stringify(status)}`)
    this.check(false, [`not at rest: ${obstacle()}`, ...statuses].join('\n'))
  }

  /** Runs until every node runs the service, and has its share. */
  async rest(): Promise<void> {
    // A node that has just been started gets its process with the next event.
    await this.cluster.simulation.runFor(100)
    await this.waitOut(() => this.unrest())
  }

  unrest(): string | undefined {
    const { all, shape } = this.processes
    const share = shape.partitions / all.length
    let served = 0
    for (const { host, service, status } of all) {
      if (service === undefined) return `${host.name} does not run the service`
      const { size } = service.owned
      if (Math.abs(size - share) >= 1) return `${host.name} serves ${size} partitions, and its share is ${share}`
      const { isPlanDue, rebalance, dropping } = status!.data!
      if (isPlanDue || (rebalance?.remaining ?? 0) + dropping > 0) return `${host.name} reports more to do`
      served += size
    }
    return served === shape.partitions ? this.cluster.unrest() : `${served} partitions are served`
  }

  configure(change: ClusterChange): Promise<void> {
    return this.cluster.simulation.settle(this.processes.all[0]!.node.configure(change))
  }
}
