/**
 * A cluster of processes with a chosen storage engine for each node.
 *
 * Owns: the processes and their directories, until `close()`.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import type { NodeOptions } from '../../../store/server/node/setup/options.ts'

const PROGRAM = fileURLToPath(
  new URL(
    import.meta.url.endsWith('.ts')
      ? '../../../dist/test/process/programs/engine-node.js'
      : '../programs/engine-node.js',
    import.meta.url
  )
)

export class EngineCluster {
  readonly #engines: readonly string[]
  readonly #root: string
  readonly #children: ChildProcess[] = []
  readonly addresses: string[] = []

  private constructor(engines: readonly string[], root: string) {
    this.#engines = engines
    this.#root = root
  }

  /** Starts one node for each engine: `level`, or a name of `ENGINES`. */
  static async form(engines: readonly string[], partitions = 64): Promise<EngineCluster> {
    const cluster = new EngineCluster(engines, await mkdtemp(join(tmpdir(), 'coterie-engines-')))
    try {
      const founder = await cluster.#start(0, { found: true, expect: engines.length, partitions, replicas: 3 })
      await Promise.all(engines.slice(1).map((_, index) => cluster.#start(index + 1, { seeds: [founder] })))
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  /** Resolves to the address when the node has joined. @throws {Error} if its process ends before that */
  async #start(index: number, options: Partial<NodeOptions>): Promise<string> {
    const directory = join(this.#root, `${index}-${this.#engines[index]!}`)
    const child = spawn(process.execPath, [PROGRAM, this.#engines[index]!, JSON.stringify({ directory, ...options })], {
      stdio: ['pipe', 'pipe', 'pipe']
    })
    this.#children[index] = child
    let errors = ''
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      errors = (errors + text).slice(-10_000)
    })
    const ended = once(child, 'close').then(() => {
      throw new Error(`the node on ${this.#engines[index]!} ended: ${errors}`)
    })
    ended.catch(() => {})
    const [address] = await Promise.race([once(createInterface(child.stdout), 'line') as Promise<[string]>, ended])
    return (this.addresses[index] = address)
  }

  /** Kills all processes. They are paused first, so that none notices another's exit. */
  async kill(): Promise<void> {
    const living = this.#children.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)
    for (const child of living) child.kill('SIGSTOP')
    await Promise.all(
      living.map(async child => {
        const ended = once(child, 'close')
        child.kill('SIGKILL')
        await ended
      })
    )
  }

  /** Restarts all nodes with their directories. */
  async restart(): Promise<void> {
    await Promise.all(this.#engines.map((_, index) => this.#start(index, { listen: this.addresses[index]! })))
  }

  async close(): Promise<void> {
    await this.kill()
    await rm(this.#root, { recursive: true, force: true })
  }
}
