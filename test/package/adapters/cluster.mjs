/** A cluster of three `coterie start` processes, one of which the tests kill and restart. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'

const CLI = 'node_modules/coterie/dist/store/cli/main.js'

export class Cluster {
  #directory = mkdtempSync(join(tmpdir(), 'coterie-adapters-'))
  #nodes = []

  get seeds() {
    return this.#nodes.map(({ address }) => address)
  }

  async start() {
    await this.#startNode(0, ['--found'])
    await Promise.all([1, 2].map(index => this.#startNode(index, ['--seed', this.seeds[0]])))
    await this.#balanced()
  }

  /** Runs `work`, which calls `kill` in the middle. The node is restarted afterwards. */
  async withCrash(work) {
    const { child } = this.#nodes[2]
    const exited = once(child, 'exit')
    await work(() => child.kill('SIGKILL'))
    if (!child.killed) throw new Error('the test did not kill the node')
    await exited
    await this.#startNode(2, ['--seed', this.seeds[0]])
    await this.#balanced()
  }

  async stop() {
    const running = this.#nodes.filter(({ child }) => child.kill('SIGKILL'))
    await Promise.all(running.map(({ child }) => once(child, 'exit')))
    rmSync(this.#directory, { recursive: true })
  }

  async #startNode(index, flags) {
    const common = ['--listen', '127.0.0.1:0', '--partitions', '8', '--json']
    const args = [CLI, 'start', '--directory', join(this.#directory, String(index)), ...common, ...flags]
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'ignore'] })
    const node = (this.#nodes[index] = { child })
    for await (const line of createInterface({ input: child.stdout })) {
      const { event, address } = JSON.parse(line)
      if (event === 'ready') return void (node.address = address)
    }
    throw new Error(`node ${index} exited before it was ready`)
  }

  async #balanced() {
    const nodes = this.seeds.flatMap(address => ['--node', address])
    await promisify(execFile)(process.execPath, [CLI, 'status', '--wait', 'balanced', ...nodes])
  }
}
