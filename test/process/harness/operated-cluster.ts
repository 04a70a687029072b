/**
 * Three nodes that are run as the manual tells an operator to: with default options, with the same command line at
 * every start, and with the CLI of whichever release is installed.
 */
import { spawn } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { NodeProcess } from '../../../store/testing/verify/node-process.ts'
import { freeAddresses } from '../../real-io.ts'
import { type Result, resultOf } from './cli.ts'

export const NODE_INDEXES: readonly number[] = [0, 1, 2]

export class OperatedCluster {
  readonly root: string
  readonly addresses: string[]
  readonly #args: readonly string[]
  readonly #nodes: NodeProcess[] = []

  private constructor(root: string, addresses: string[], args: readonly string[]) {
    this.root = root
    this.addresses = addresses
    this.#args = ['--expect', String(addresses.length), ...addresses.flatMap(seed => ['--seed', seed]), ...args]
  }

  /** Starts a new cluster, which ends with the test. */
  static async form(cli: string, args: readonly string[] = []): Promise<OperatedCluster> {
    const root = await mkdtemp(join(tmpdir(), 'coterie-operated-'))
    const cluster = new OperatedCluster(root, await freeAddresses(NODE_INDEXES.length), args)
    onTestFinished(async () => {
      await Promise.all(cluster.#nodes.map(node => node.kill()))
      await rm(root, { recursive: true, force: true, maxRetries: 5 })
    })
    await cluster.startAll(cli)
    return cluster
  }

  /** What a node has logged since its last start. */
  logOf(index: number): string {
    return this.#nodes[index]!.errors
  }

  async startAll(cli: string): Promise<void> {
    await Promise.all(NODE_INDEXES.map(index => this.#start(index, cli)))
    await this.#waitUntilHealthy(cli)
  }

  async stopAll(): Promise<void> {
    await Promise.all(NODE_INDEXES.map(index => this.#stop(index)))
  }

  /** Follows "Restart nodes" of the upgrade page. */
  async restart(index: number, cli: string): Promise<void> {
    await this.#stop(index)
    await this.#start(index, cli)
    await this.#waitUntilHealthy(cli)
  }

  /** Runs a command against the first node. */
  run(cli: string, ...args: readonly string[]): Promise<Result> {
    return resultOf(spawn(process.execPath, [cli, ...args, '--node', this.addresses[0]!]))
  }

  /** Runs a command that must succeed, and returns its output. */
  async succeed(cli: string, ...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(cli, ...args)
    expect(code, `coterie ${args.join(' ')}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }

  async #start(index: number, cli: string): Promise<void> {
    const own = ['--directory', join(this.root, `node-${index}`), '--listen', this.addresses[index]!]
    const node = new NodeProcess([...own, ...this.#args], [], cli)
    this.#nodes[index] = node
    await node.event('ready')
  }

  async #stop(index: number): Promise<void> {
    const node = this.#nodes[index]!
    node.signal('SIGTERM')
    expect(await node.exit(), node.errors).toMatchObject({ code: 0 })
  }

  async #waitUntilHealthy(cli: string): Promise<void> {
    await this.succeed(cli, 'status', '--wait', 'healthy', '--deadline', '2m')
  }
}
