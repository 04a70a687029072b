/**
 * The RPC client for a process that hosts nodes (node-host.ts). Matches responses to requests.
 *
 * Owns: the pending requests.
 */
import type { NodeStatus } from 'coterie'
import type { Command, Operation, Report } from './node-host.ts'
import type { NodeHistory, NodeSpec } from './node-handle.ts'

interface Waiter {
  resolve(status: NodeStatus): void
  reject(error: Error): void
}

export class HostLink {
  readonly #send: (command: Command) => void
  /** Prints an error that a node logged. */
  readonly #print: (text: string) => void
  readonly #nodes = new Map<number, { readonly name: string; readonly history: NodeHistory }>()
  readonly #requests = new Map<number, Waiter>()
  #lastRequest = 0
  #ready: () => void = () => {}
  #failed: (error: Error) => void = () => {}
  /** Resolves when the host accepts commands. */
  readonly ready = new Promise<void>((resolve, reject) => {
    this.#ready = resolve
    this.#failed = reject
  })

  #error: Error | undefined

  constructor(send: (command: Command) => void, print: (text: string) => void) {
    this.#send = send
    this.#print = print
    // Avoid an unhandled rejection. Callers that await `ready` still see the error.
    this.ready.catch(() => {})
  }

  /** Creates a node on the host and returns its number. */
  create(spec: NodeSpec, history: NodeHistory): number {
    const node = this.#nodes.size
    this.#nodes.set(node, { name: spec.name, history })
    this.#send({ kind: 'create', node, spec })
    return node
  }

  /** Runs an operation on a node and resolves with the node's status afterwards. */
  async request(node: number, kind: Operation, signal?: AbortSignal): Promise<NodeStatus> {
    signal?.throwIfAborted()
    const request = ++this.#lastRequest
    const abort = (): void => {
      this.#requests.get(request)?.reject(signal!.reason as Error)
    }
    signal?.addEventListener('abort', abort, { once: true })
    try {
      return await new Promise<NodeStatus>((resolve, reject) => {
        if (this.#error !== undefined) throw this.#error
        this.#requests.set(request, { resolve, reject })
        this.#send({ kind, node, request })
      })
    } catch (error) {
      throw signal?.aborted === true
        ? error
        : new Error(`${this.#nodes.get(node)!.name}: ${(error as Error).message}`, { cause: error })
    } finally {
      this.#requests.delete(request)
      signal?.removeEventListener('abort', abort)
    }
  }

  receive(report: Report): void {
    switch (report.kind) {
      case 'ready':
        this.#ready()
        break
      case 'event':
        this.#nodes.get(report.node)!.history.add(report.event)
        break
      case 'error':
        this.#print(report.message)
        break
      case 'done':
        this.#requests.get(report.request)?.resolve(report.status)
        break
      case 'refused':
        this.#requests.get(report.request)?.reject(new Error(report.message))
        break
    }
  }

  /** Fails all requests because the host has exited. If `isFault` is true, its nodes are recorded as failed. */
  end(error: Error, isFault: boolean): void {
    this.#error ??= error
    if (isFault) for (const { history } of this.#nodes.values()) history.add({ kind: 'failed', message: error.message })
    this.#failed(error)
    for (const { reject } of this.#requests.values()) reject(error)
  }
}
