/**
 * An application process in the queue scenario: a client on its own host, with its own clock rate. Its tasks sleep on
 * that clock, so they stop when the process is paused or killed.
 *
 * Owns the client and the tasks.
 */
import { delay } from '../../../../membership/environment/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import type { StoreCluster } from './cluster.ts'

/** Together with the drift of the nodes, two clocks stay within the 10% that leases allow. */
const DRIFT = 0.03

/** Ends the run. It does not throw, because the client would take that for the error of a handler. */
export type Fail = (problem: unknown) => void

export class Actor {
  readonly host: SimulatedHost
  readonly db: Client
  /** The tasks that have not ended. Those of a killed process never do. */
  tasks = 0
  isClosing = false
  /** True once it should start no more calls. Its worker continues. */
  isQuiet = false
  readonly #cluster: StoreCluster
  readonly #fail: Fail

  constructor(cluster: StoreCluster, fail: Fail) {
    const { simulation, clientHosts } = cluster
    const clockRate = 1 + simulation.random.between(-DRIFT, DRIFT)
    this.host = simulation.host(`client ${clientHosts.length + 1}`, { listen: false, clockRate })
    this.db = cluster.client(3000)
    this.#cluster = cluster
    this.#fail = fail
  }

  get isLive(): boolean {
    return this.host.running && !this.isClosing
  }

  async sleep(fromMs: number, toMs: number): Promise<void> {
    // Asking a killed host for its environment would start a new process.
    if (!this.host.running) await new Promise(() => {})
    await delay(this.host.environment.clock, this.#cluster.simulation.random.between(fromMs, toMs))
  }

  start(task: () => Promise<unknown>): void {
    this.tasks++
    void task()
      .catch(this.#fail)
      .finally(() => this.tasks--)
  }

  /** Repeats a step until the process is quiet. */
  repeat(thinkMsMax: number, step: () => Promise<unknown>): void {
    this.start(async () => {
      while (!this.isQuiet) {
        await step()
        await this.sleep(0, thinkMsMax)
      }
    })
  }

  /** Makes a call that a fault may cut short. `failed` means that it has certainly had no effect. */
  async attempt(call: () => Promise<unknown>): Promise<'ok' | 'failed' | 'unknown'> {
    if (this.isClosing) return 'failed'
    try {
      await call()
      return 'ok'
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      this.#cluster.simulation.trace(this.host.name, `a call failed: ${error.code}`)
      return error.definite ? 'failed' : 'unknown'
    }
  }

  close(): void {
    this.isClosing = this.isQuiet = true
    this.start(() => this.db.close())
  }
}
