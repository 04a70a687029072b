/**
 * The thread's side of `startNodeInThread`: runs an ordinary node, calls its methods for the host, and forwards its
 * events and log lines.
 *
 * Owns the node, and ends the thread once the node is closed.
 */
import { once } from 'node:events'
import { RELEASE_VERSION } from '../../membership/base/index.ts'
import { type Log, type LogLevel, nextTurn, silentLog, unlessAborted } from '../../membership/environment/index.ts'
import { tlsFromFiles } from '../../membership/transport/index.ts'
import { StoreError } from '../base/errors.ts'
import { encodeAgreedState } from '../protocol/agreed-state.ts'
import { type CoterieNode, createNode } from '../launch/start.ts'
import { shareCredentials } from './credentials.ts'
import {
  ABORT_REASON,
  type CallArguments,
  type Method,
  type Started,
  type ThreadSetup,
  type ToHost,
  type ToThread
} from './messages.ts'
import { NoticeWindow } from './notice-window.ts'
import { pack } from './packing.ts'
import { loadPluginModule } from './plugin-module.ts'

interface NodeServerComponents {
  readonly post: (message: ToHost) => void
  readonly exit: () => void
}

export class NodeServer {
  readonly #components: NodeServerComponents
  readonly #setup: ThreadSetup
  readonly #notices: NoticeWindow
  /** The calls in progress. */
  readonly #calls = new Map<number, AbortController>()
  #node: CoterieNode | undefined

  constructor(components: NodeServerComponents, setup: ThreadSetup) {
    this.#components = components
    this.#setup = setup
    this.#notices = new NoticeWindow((notice, skipped) => components.post({ kind: 'notice', notice, skipped }))
  }

  readonly receive = (message: ToThread): void => {
    if (message.kind === 'call') void this.#respond(message)
    else if (message.kind === 'abort') this.#calls.get(message.call)?.abort(ABORT_REASON)
    else if (message.kind === 'acknowledge') this.#notices.acknowledge(message.topic)
  }

  async #respond({ call, method, args, isAborted }: ToThread & { kind: 'call' }): Promise<void> {
    const { post } = this.#components
    const controller = new AbortController()
    if (isAborted) controller.abort(ABORT_REASON)
    this.#calls.set(call, controller)
    try {
      post({ kind: 'result', call, value: await this.#perform(method, args, controller.signal) })
    } catch (error) {
      post({ kind: 'error', call, error: pack(error) })
    }
    this.#calls.delete(call)
    await this.#exitIfClosed()
  }

  #perform(method: Method, { subject, options }: CallArguments, signal: AbortSignal): unknown {
    if (method === 'start') return this.#start(signal)
    const node = this.#node!
    switch (method) {
      case 'drain':
      case 'undrain':
      case 'upgrade':
      case 'leave':
        return node[method]({ ...options, signal })
      case 'update':
      case 'force':
        return node[method](subject as never, { signal })
      case 'configure':
        return node.configure(subject as never)
      default:
        return node[method]()
    }
  }

  async #start(signal: AbortSignal): Promise<Started> {
    const { coterieRelease: release, options, tls } = this.#setup
    if (release !== RELEASE_VERSION) {
      const message = `this process runs Coterie ${release}, but ${RELEASE_VERSION} has been installed since: restart the process`
      throw new StoreError('STORE_NOT_SUPPORTED', message)
    }
    const exported = await unlessAborted(loadPluginModule(this.#setup), { signal })
    signal.throwIfAborted()
    const { seeds = options.seeds, secret = options.secret, log = this.#hostLog(), ...plugins } = exported
    const node = createNode(
      { ...options, seeds, secret },
      { tls: tls && ('files' in tls ? tlsFromFiles(tls.files) : tls.options), log, ...plugins }
    )
    shareCredentials(exported, credentials => this.#notices.offer({ topic: 'credentials', credentials }), log)
    this.#forwardEvents(node)
    await node.start(signal)
    this.#node = node
    // The node closes by itself if an operator tells it to leave.
    void once(node.stopped, 'abort').then(() => this.#exitIfClosed())
    return { status: node.status(), hasTransportPlugin: plugins.transport !== undefined }
  }

  #hostLog(): Log {
    const at =
      (topic: LogLevel): Log['debug'] =>
      (fields, message) =>
        this.#notices.offer({ topic, fields: pack(fields), message })
    const verbose = this.#setup.hasLog ? { debug: at('debug'), info: at('info') } : silentLog
    return { ...verbose, warn: at('warn'), error: at('error') }
  }

  #forwardEvents(node: CoterieNode): void {
    const notices = this.#notices
    node.on('view-change', change =>
      notices.offer({ topic: 'view-change', change: { ...change, state: encodeAgreedState(change.state) } })
    )
    for (const topic of ['rebalance', 'progress', 'ready', 'left'] as const)
      node.on(topic, (...values: unknown[]) => notices.offer({ topic, values }))
    node.on('failed', error => notices.offer({ topic: 'failed', error: pack(error) }))
  }

  /** Ends the thread if the node could not start or is closed, and all calls have their results. */
  async #exitIfClosed(): Promise<void> {
    const node = this.#node
    if (node !== undefined) {
      if (!node.stopped.aborted || node.status().state !== 'closed') return
      await node.close()
      // A leave reports its failure just after it has closed the node.
      await nextTurn()
      if (this.#calls.size > 0) return
      this.#notices.offer({ topic: 'closed', status: node.status() })
    }
    this.#notices.flush()
    this.#components.exit()
  }
}
