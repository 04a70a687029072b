/**
 * Runs the nodes in child processes (node-process.ts), which take new nodes in turn. With `--processes`, each node has
 * a process of its own, and crashes by SIGKILL.
 *
 * Owns: the processes.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { HostLink } from './host-link.ts'
import { type NodeHandle, NodeHistory, type NodeSpec } from './node-handle.ts'
import type { Report } from './node-host.ts'

/** The extension is .ts or .js, like that of this file. */
const ENTRY = fileURLToPath(new URL(`./node-process${import.meta.url.slice(-3)}`, import.meta.url))

export interface HostsOptions {
  /** The number of processes that the nodes share, or Infinity for a process per node. */
  readonly processes: number
  readonly verbose: boolean
}

class Host {
  readonly link: HostLink
  /** The CPU time of the process at its latest report. */
  cpuMs = 0
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  #isKilled = false

  constructor(root: string, verbose: boolean, print: (text: string) => void) {
    const child = (this.#child = fork(ENTRY, verbose ? [root, 'verbose'] : [root], {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      serialization: 'advanced'
    }))
    const end = (error: Error | null): void => {
      if (error !== null) this.link.end(error, !this.#isKilled)
    }
    this.link = new HostLink(command => child.send(command, end), print)
    this.#exited = new Promise(resolve => {
      child.once('exit', resolve)
      // A process that fails to spawn never emits `exit`.
      child.once('error', error => {
        if (child.pid === undefined) resolve(error)
      })
    })
    child.on('message', (report: Report & { readonly cpuMs: number }) => {
      this.cpuMs = report.cpuMs
      this.link.receive(report)
    })
    child.on('error', end)
    child.on('exit', (code, killer) => {
      end(new Error(`its process exited with ${killer ?? `code ${code}`}`))
    })
  }

  async kill(): Promise<void> {
    this.#isKilled = true
    this.#child.kill('SIGKILL')
    await this.#exited
  }
}

export class Hosts {
  readonly #options: HostsOptions
  readonly #print: (text: string) => void
  readonly #hosts: Host[] = []
  #created = 0
  #isClosed = false

  /** @param print prints an error that a node logged */
  constructor(print: (text: string) => void, options: HostsOptions) {
    this.#print = print
    this.#options = options
  }

  /** The CPU time of all processes at their latest reports. */
  get cpuMs(): number {
    return this.#hosts.reduce((sum, { cpuMs }) => sum + cpuMs, 0)
  }

  /**
   * Assigns a node to a process, and starts that process if it is new.
   * @param root the temporary directory of all nodes, which the processes remove if this one is killed
   */
  create(spec: NodeSpec, root: string): NodeHandle {
    if (this.#isClosed) throw new Error(`cannot create ${spec.name}: the cluster has been closed`)
    const { processes, verbose } = this.#options
    const host = (this.#hosts[this.#created++ % processes] ??= new Host(root, verbose, this.#print))
    const { link } = host
    const history = new NodeHistory()
    let node: number
    return {
      spec,
      history,
      prepare: () => link.ready,
      start: async signal => {
        await link.ready
        node = link.create(spec, history)
        await link.request(node, 'start', signal)
      },
      status: () => link.request(node, 'status'),
      kill: async () => {
        await (processes === Infinity ? host.kill() : link.request(node, 'kill'))
      }
    }
  }

  /** Kills all processes before it returns, and resolves when they have exited. */
  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(this.#hosts.map(host => host.kill()))
  }
}
