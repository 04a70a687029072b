/**
 * Runs each node in its own process (node-process.ts), and crashes it with SIGKILL.
 *
 * Owns: the child process.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { NodeStatus } from 'coterie'
import { HostLink } from './host-link.ts'
import { type NodeHandle, NodeHistory, type NodeHosts, type NodeSpec } from './node-handle.ts'
import type { Report } from './node-host.ts'

/** How long a child may take to exit before it is killed. */
const CLOSE_TIMEOUT_MS = 10_000

/** The extension is .ts or .js, like that of this file. */
const ENTRY = fileURLToPath(new URL(`./node-process${import.meta.url.slice(-3)}`, import.meta.url))

class ProcessNode implements NodeHandle {
  readonly spec: NodeSpec
  readonly history = new NodeHistory()
  cpuMs = 0
  readonly #verbose: boolean
  readonly #link: HostLink
  #child: ChildProcess | undefined
  #exited: Promise<unknown> = Promise.resolve()
  #node: number | undefined
  #ending = false

  constructor(spec: NodeSpec, verbose: boolean, print: (text: string) => void) {
    this.spec = spec
    this.#verbose = verbose
    this.#link = new HostLink(command => {
      this.#child!.send(command, error => {
        if (error !== null) this.#end(error)
      })
    }, print)
  }

  async prepare(): Promise<void> {
    if (this.#child === undefined) this.#fork()
    await this.#link.ready
  }

  async start(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    await this.prepare()
    this.#node ??= this.#link.create(this.spec, this.history)
    await this.#link.request(this.#node, 'start', signal)
  }

  #fork(): void {
    const child = (this.#child = fork(ENTRY, this.#verbose ? ['verbose'] : [], {
      stdio: ['ignore', 'ignore', this.#verbose ? 'inherit' : 'ignore', 'ipc'],
      serialization: 'advanced'
    }))
    this.#exited = new Promise(resolve => {
      child.once('exit', resolve)
      // A process that fails to spawn never emits `exit`.
      child.once('error', error => {
        if (child.pid === undefined) resolve(error)
      })
    })
    child.on('message', report => {
      this.cpuMs = (report as { cpuMs: number }).cpuMs
      this.#link.receive(report as Report)
    })
    child.on('error', error => {
      this.#end(error)
    })
    child.on('exit', (code, killer) => {
      this.#end(new Error(`${this.spec.name} exited with ${killer ?? `code ${code}`}`))
    })
  }

  #end(error: Error): void {
    this.#link.end(error, !this.#ending)
  }

  status(): Promise<NodeStatus> {
    return this.#link.request(this.#node!, 'status')
  }

  async kill(): Promise<void> {
    this.#ending = true
    this.#child?.kill('SIGKILL')
    await this.#exited
  }

  async close(): Promise<void> {
    this.#ending = true
    const child = this.#child
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    if (child.connected) child.disconnect()
    const timer = setTimeout(() => {
      child.kill('SIGKILL')
    }, CLOSE_TIMEOUT_MS)
    await this.#exited
    clearTimeout(timer)
  }

  abandon(): void {
    this.#child?.kill('SIGKILL')
  }
}

export function processNodes(verbose: boolean, print: (text: string) => void): NodeHosts {
  return { create: spec => new ProcessNode(spec, verbose, print), close: () => Promise.resolve() }
}
