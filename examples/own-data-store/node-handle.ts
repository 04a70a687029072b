/** The parent's end of a node process. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Workspace } from '../workspace.ts'
import type { Reply, Request, Status } from './node-process.ts'

export const PARTITIONS = 64

// Use this file's own extension: .js in the build, .ts when run from source.
const program = fileURLToPath(new URL(`./node-process${import.meta.url.slice(-3)}`, import.meta.url))

export class NodeHandle {
  readonly name: string
  /** Resolves when the node has joined and runs the service. */
  readonly started: Promise<Status>
  readonly #child: ChildProcess
  readonly #waiting = new Map<number, { resolve(result: unknown): void; reject(error: Error): void }>()
  #requests = 0

  constructor(workspace: Workspace, name: string, seeds: readonly string[]) {
    const directory = join(workspace.directory, name)
    this.name = name
    this.#child = workspace.addProcess(fork(program, [directory, String(PARTITIONS), ...seeds]))
    this.#child.on('message', message => {
      const { id, result, error } = message as Reply
      if (error === undefined) this.#waiting.get(id)!.resolve(result)
      else this.#waiting.get(id)!.reject(Object.assign(new Error(), error))
      this.#waiting.delete(id)
    })
    this.#child.on('exit', () => {
      for (const waiting of this.#waiting.values()) waiting.reject(new Error(`${name} has exited`))
    })
    this.started = new Promise((resolve, reject) => this.#waiting.set(0, { resolve, reject }))
  }

  request(request: Request & { kind: 'call' }): Promise<string | null>
  request(request: Request & { kind: 'count' }): Promise<number>
  request(request: Request): Promise<Status>
  request(request: Request): Promise<unknown> {
    const id = ++this.#requests
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject })
      this.#child.send({ id, ...request }, error => error !== null && reject(error))
    })
  }

  async kill(): Promise<void> {
    if (this.#child.kill('SIGKILL')) await once(this.#child, 'exit')
  }
}
