/**
 * Runs the service on every node of a simulated cluster, from the node's start to the end of its process.
 *
 * The simulator gives a client its own host, so a process consists of two hosts. After every event, the client's host
 * follows the node's: it is paused, resumed and killed with it.
 */
import { delay } from '../../../../membership/environment/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreNode } from '../../../../store/node/node.ts'
import type { ServiceMessage } from '../../../../store/protocol/service-messages.ts'
import type { ServiceStatus } from '../../../../store/protocol/service-status.ts'
import { createService } from '../../../../store/service/create-service.ts'
import type { Service } from '../../../../store/service/service.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import type { StoreCluster } from '../../store/cluster.ts'
import type { HomesModel, Machine, Server } from './model.ts'
import { type Conditions, type ServiceShape, UserCode } from './user-code.ts'

export type Rows = Service<unknown, number, number | null>

export const WRITES_RECORD = 'writes the record'
const RETRY_MS = 500

export class ServiceProcess implements Server {
  readonly index: number
  readonly node: StoreNode
  readonly machine: Machine
  readonly host: SimulatedHost
  clientHost!: SimulatedHost
  readonly #processes: Processes
  #client!: Client
  readonly #code: UserCode
  /** Called when the process ends, because its calls then never settle. */
  readonly onEnd = new Set<() => void>()
  #hasEnded = false
  /** Undefined while the service is starting or closed. */
  service: Rows | undefined
  /** The address of the other party in the latest message of a move. */
  peer: string | undefined

  constructor(processes: Processes, index: number, node: StoreNode) {
    const { cluster, model, conditions, shape } = processes
    const { simulation } = cluster
    this.#processes = processes
    this.index = index
    this.node = node
    this.machine = model.machine(node.address)
    this.host = simulation.host(node.address)
    this.#createClient()
    const { clock } = this.host.environment
    const random = simulation.random.fork(this.clientHost.name)
    const reached = (step: string): void => {
      this.#reached(step)
    }
    this.#code = new UserCode({ model, server: this, clock, random, conditions, reached }, shape)
    this.#tapMessages()
  }

  get isRunning(): boolean {
    return !this.#hasEnded && !this.host.paused
  }

  get status(): ServiceStatus | undefined {
    return this.service?.status()
  }

  #reached(step: string): void {
    this.#processes.cluster.simulation.trace(this.host.name, step)
    this.#processes.onStep(this, step)
  }

  #tapMessages(): void {
    const open = this.node.openService.bind(this.node)
    const heard = (verb: string, message: ServiceMessage, peer: string | undefined): void => {
      if (message.kind !== 'move') return
      this.peer = peer
      this.#reached(`${verb} ${message.message.kind}`)
    }
    this.node.openService = (name, receiver) => {
      const port = open(name, {
        ...receiver,
        receive: (message, remote) => {
          heard('receives', message, remote.address)
          receiver.receive(message, remote)
        }
      })
      const send: typeof port.send = (to, message, stream) => {
        heard('sends', message, to)
        port.send(to, message, stream)
      }
      return { ...port, send }
    }
  }

  #createClient(): void {
    const { cluster } = this.#processes
    this.#client = cluster.client()
    this.clientHost = cluster.simulation.host(cluster.clientHosts.at(-1)!)
    const put = this.#client.putEntry.bind(this.#client)
    const putEntry = async (...parameters: Parameters<typeof put>): Promise<number> => {
      this.#reached(WRITES_RECORD)
      const version = await put(...parameters)
      this.#reached('has written the record')
      return version
    }
    Object.assign(this.#client, { putEntry })
  }

  /** Creates the service after a delay, and tries again until that succeeds or the process ends. */
  async serve(delayMs: number): Promise<void> {
    const { clock } = this.host.environment
    for (await delay(clock, delayMs); !this.node.stopped.aborted; await delay(clock, RETRY_MS)) {
      try {
        await this.#client.open()
        this.service = await createService(this.node, { ...this.#code.options, client: this.#client })
        return
      } catch (error) {
        this.#processes.cluster.simulation.trace(this.host.name, `no service: ${String(error)}`)
        // A client that has failed to open stays closed.
        if (this.#client.status === 'closed' && !this.#hasEnded) this.#createClient()
      }
    }
  }

  async recreateService(afterMs: number): Promise<void> {
    const { service } = this
    if (service === undefined) return
    this.service = undefined
    await service.close()
    await this.serve(afterMs)
  }

  end(losesPower: boolean): void {
    this.#hasEnded = true
    this.clientHost.crash({ silent: losesPower })
    if (losesPower) this.machine.store.losePower()
    for (const ended of this.onEnd) ended()
  }
}

export class Processes {
  readonly cluster: StoreCluster
  readonly model: HomesModel
  readonly shape: ServiceShape
  readonly conditions: Conditions = { mischief: 0, rowMs: 0 }
  readonly #byIndex = new Map<number, ServiceProcess>()
  /** The nodes whose next end is a power loss. */
  readonly losingPower = new Set<number>()
  /** The time from the start of a node to the start of its service. */
  startDelayMs: (index: number) => number = () => 0
  onStep: (process: ServiceProcess, step: string) => void = () => {}

  constructor(cluster: StoreCluster, model: HomesModel, shape: ServiceShape) {
    this.cluster = cluster
    this.model = model
    this.shape = shape
    cluster.simulation.addInvariant(() => {
      this.#followNodes()
    })
  }

  get all(): ServiceProcess[] {
    return [...this.#byIndex.values()]
  }

  /** The processes that can make a call now. */
  get serving(): ServiceProcess[] {
    return this.all.filter(({ service, isRunning }) => service !== undefined && isRunning)
  }

  #followNodes(): void {
    const { nodes, starts } = this.cluster
    for (const process of this.#byIndex.values()) {
      const { index, node, host, clientHost } = process
      if (nodes.get(index) !== node) {
        this.#byIndex.delete(index)
        process.end(this.losingPower.delete(index))
      } else if (host.paused) clientHost.pause()
      else clientHost.resume()
    }
    if (nodes.size === this.#byIndex.size) return
    for (const [index, node] of nodes) {
      if (this.#byIndex.has(index)) continue
      const process = new ServiceProcess(this, index, node)
      this.#byIndex.set(index, process)
      // The cluster traces a start that fails.
      starts.get(index)!.then(
        () => process.serve(this.startDelayMs(index)),
        () => {}
      )
    }
  }
}
