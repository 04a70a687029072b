/**
 * Runs nodes in worker threads (node-thread.ts), one thread per CPU core. Each node has its own port, directory and
 * state.
 *
 * Owns: the threads.
 */
import type { NodeStatus } from 'coterie'
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import { HostLink } from './host-link.ts'
import { type NodeHandle, NodeHistory, type NodeHosts, type NodeSpec } from './node-handle.ts'
import type { Report } from './node-host.ts'

/** The extension is .ts or .js, like that of this file. */
const ENTRY = new URL(`./node-thread${import.meta.url.slice(-3)}`, import.meta.url)

class Thread {
  readonly #worker: Worker
  readonly link: HostLink
  #ending = false

  constructor(verbose: boolean, print: (text: string) => void) {
    const worker = (this.#worker = new Worker(ENTRY, { workerData: verbose ? 'verbose' : '' }))
    this.link = new HostLink(command => {
      worker.postMessage(command)
    }, print)
    worker.on('message', (report: Report) => {
      this.link.receive(report)
    })
    worker.on('error', error => {
      this.link.end(error, true)
    })
    worker.on('exit', () => {
      this.link.end(new Error('its thread has exited'), !this.#ending)
    })
  }

  /** Terminates the thread immediately. */
  async end(): Promise<void> {
    this.#ending = true
    await this.#worker.terminate()
  }
}

class ThreadNode implements NodeHandle {
  readonly spec: NodeSpec
  readonly history = new NodeHistory()
  readonly #thread: Thread
  readonly #node: number

  constructor(spec: NodeSpec, thread: Thread) {
    this.spec = spec
    this.#thread = thread
    this.#node = thread.link.create(spec, this.history)
  }

  async prepare(): Promise<void> {
    await this.#thread.link.ready
  }
  async start(signal: AbortSignal): Promise<void> {
    await this.#thread.link.request(this.#node, 'start', signal)
  }
  status(): Promise<NodeStatus> {
    return this.#thread.link.request(this.#node, 'status')
  }
  async kill(): Promise<void> {
    await this.#thread.link.request(this.#node, 'kill')
  }
  async close(): Promise<void> {
    await this.#thread.link.request(this.#node, 'close')
  }
  abandon(): void {
    void this.#thread.end()
  }
}

export function threadNodes(verbose: boolean, print: (text: string) => void): NodeHosts {
  const threads: Thread[] = []
  let created = 0
  return {
    create: spec => {
      const index = created++ % availableParallelism()
      return new ThreadNode(spec, (threads[index] ??= new Thread(verbose, print)))
    },
    close: async () => {
      await Promise.all(threads.map(thread => thread.end()))
    }
  }
}
