/**
 * The node that `createNode` returns: a `StoreNode` with an HTTP server, `connect`, `waitFor` and `kill`.
 *
 * Owns the HTTP server.
 */
import type { Clock, Log, Transport } from '../membership/environment/index.ts'
import { accessOf } from './access/gate.ts'
import type { Health } from './admin/cluster-health.ts'
import type { WaitGoal } from './admin/wait.ts'
import { callSignal } from './validation.ts'
import type { Client } from './client/client.ts'
import type { AnyCommands } from './client/commands.ts'
import { connect, type ConnectOptions } from './client/connect.ts'
import { INTERNALS } from './client/internals.ts'
import { CLOCK, DetachableClock } from './client/detachable-clock.ts'
import type { WaitOptions } from './client/wait.ts'
import { StoreError } from './errors.ts'
import { StoreNode } from './node/node.ts'
import type { NodeOptions } from './node/options.ts'
import type { NodeComponents } from './node/plugins.ts'
import { StartNotices } from './node/start-notices.ts'
import { waitOnNode } from './node-wait.ts'

/** A node that runs in this process, as returned by `startNode` and `createNode`. */
export interface CoterieNode extends StoreNode {
  /**
   * Connects a client to the cluster, with this node as its seed and with this node's TLS settings. The client has
   * the rights of the node, unless you pass a `token`.
   * @throws {StoreError} the same codes as the `connect` function; STORE_CLOSED if the node has not been started or is
   * closed; STORE_NOT_SUPPORTED if the node has a `transport` plugin and `options.transport` is missing
   */
  connect<K = string, V = string, C = AnyCommands>(
    options?: Omit<ConnectOptions<K, V>, 'tls'>
  ): Promise<Client<K, V, C>>
  // Last, so that `ReturnType` finds a client of strings.
  connect(options?: Omit<ConnectOptions, 'tls'>): Promise<Client>
  /**
   * Waits until this node has joined and the cluster is available, healthy or balanced, like `coterie status --wait`.
   * It can be called while `start()` is pending.
   * @returns the cluster's health at that moment
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED, with the reason in its message; STORE_ABORTED; STORE_CLOSED if the
   * node has not been started or is closed; STORE_FAILED; STORE_INVALID_OPTIONS; STORE_NOT_SUPPORTED if the node has a
   * `transport` plugin, in which case call `waitFor` on a client
   */
  waitFor(goal: WaitGoal, options?: WaitOptions): Promise<Health>
  /**
   * Simulates a crash, for tests. Destroys every socket and stops the node, so that nothing more is sent or written. A
   * `transport` plugin needs a `kill` method for this; without one, it is closed normally.
   */
  kill(): Promise<void>
}

/** @deprecated Use {@link CoterieNode}. */
export type KillableNode = CoterieNode

interface NodeHttpServer {
  listen(): Promise<unknown>
  close(): Promise<void>
}

export interface SystemNodeSetup {
  /** Returns undefined if the node does not serve HTTP. */
  readonly createHttpServer: (node: StoreNode) => NodeHttpServer | undefined
  readonly tls: ConnectOptions['tls']
  /** True if the transport is a user's plugin. The node then cannot know how clients connect to it. */
  readonly hasTransportPlugin: boolean
  /** With access control: creates a client's transport that has the credentials of the node. */
  readonly createOwnTransport: ((clock: Clock) => Transport) | undefined
}

export class SystemNode extends StoreNode implements CoterieNode {
  readonly #http: NodeHttpServer | undefined
  readonly #setup: SystemNodeSetup
  readonly #transport: Transport & { readonly kill?: () => void }
  readonly #clock: Clock
  readonly #log: Log
  readonly #notices: StartNotices
  readonly #onClosed = new Set<() => void>()
  #listening: Promise<unknown> | undefined
  #wasStarted = false

  constructor(components: NodeComponents, options: NodeOptions, setup: SystemNodeSetup) {
    super(components, options)
    this.#setup = setup
    this.#transport = components.environment.transport
    this.#clock = components.environment.clock
    this.#log = components.environment.log
    this.#notices = new StartNotices(components.environment)
    this.#http = setup.createHttpServer(this)
    // Programs pass these methods as callbacks, as in `process.once('SIGTERM', node.close)`.
    this.start = this.start.bind(this)
    this.close = this.close.bind(this)
    this.connect = this.connect.bind(this)
    this.waitFor = this.waitFor.bind(this)
    this.kill = this.kill.bind(this)
  }

  override async start(signal?: AbortSignal | null): Promise<void> {
    // `StoreNode` rejects a second start, and that must not close the HTTP server of the first.
    if (this.#wasStarted) return await super.start(signal)
    callSignal({ signal })
    this.#wasStarted = true
    try {
      this.#listening = this.#notices.during('the HTTP server to listen', this.#http?.listen())
      await this.#listening
    } catch (error) {
      this.#wasStarted = false
      throw error
    }
    if (accessOf(this.#transport)?.isExposed === true) this.#warnAboutExposure()
    try {
      await super.start(signal)
    } catch (error) {
      await this.#http?.close()
      throw error
    }
  }

  #warnAboutExposure(): void {
    const next = accessOf(this.#transport)!.authenticator.isEnabled
      ? 'once coterie status shows no anonymous connections, restart the nodes without --anonymous all'
      : 'run coterie secret > secret, and start every node with --secret-file secret (the option secretFile)'
    this.#log.warn(
      { next },
      'this node listens beyond loopback without access control: any process that can reach it may read, write and administer the cluster'
    )
  }

  override async close(): Promise<void> {
    await this.#http?.close()
    await super.close()
    for (const notify of this.#onClosed) notify()
    this.#onClosed.clear()
  }

  async connect<K = string, V = string, C = AnyCommands>(
    options: Omit<ConnectOptions<K, V>, 'tls'> = {}
  ): Promise<Client<K, V, C>> {
    const { tls, hasTransportPlugin, createOwnTransport } = this.#setup
    const clock = new DetachableClock()
    const own = { log: this.#log, ...options, [CLOCK]: clock }
    if (hasTransportPlugin && options.transport === undefined) {
      throw new StoreError(
        'STORE_NOT_SUPPORTED',
        'this node has a transport plugin: pass a transport of the same kind to connect() as the option transport, and use that client'
      )
    }
    if (!this.#wasStarted) throw new StoreError('STORE_CLOSED', 'the node has not been started')
    if (this.status().state === 'closed') throw new StoreError('STORE_CLOSED', 'the node is closed')
    if (createOwnTransport !== undefined && options.token === undefined && options.transport === undefined)
      return this.#adopt(await connect<K, V, C>([this.address], { ...own, transport: () => createOwnTransport(clock) }))
    return this.#adopt(await connect<K, V, C>([this.address], { ...own, ...(tls === undefined ? {} : { tls }) }))
  }

  /** Tells a client when this node is closed, so that its watches and locks do not keep the process alive forever. */
  #adopt<K, V, C>(client: Client<K, V, C>): Client<K, V, C> {
    const { address } = this
    const notify = (): void => client[INTERNALS]().runner.nodeClosed(address)
    this.#onClosed.add(notify)
    client.on('open', () => this.#onClosed.add(notify))
    client.on('closing', () => this.#onClosed.delete(notify))
    return client
  }

  async waitFor(goal: WaitGoal, options?: WaitOptions): Promise<Health> {
    // If this fails, `start` reports the error, and the node counts as not started.
    await Promise.allSettled([this.#listening])
    if (!this.#wasStarted) throw new StoreError('STORE_CLOSED', 'the node has not been started')
    return await waitOnNode(this, this.#clock, goal, options)
  }

  async kill(): Promise<void> {
    // A crash tells no one.
    this.#onClosed.clear()
    this.#transport.kill?.()
    this.endServices()
    await this.close()
  }
}
