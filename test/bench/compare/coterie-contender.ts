/**
 * A cluster of `coterie start` processes from one checkout, with that checkout's client.
 *
 * Owns: the nodes and the client's process.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { on, once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { killOnExit } from '../peers/server.ts'
import type { LoopOptions } from '../store/closed-loop.ts'
import { cpuTimesMs } from '../store/cpu-time.ts'
import { builtModule, cliOf, importStore } from './checkout.ts'
import type { ClientCalls } from './client-process.ts'
import { type Contender, CpuMeter, loadResult, type Window } from './contender.ts'
import type { Setup } from './settings.ts'
import { type Inputs, type LoopName, WRITTEN_PREFIXES } from './workloads.ts'

type Result<Name extends keyof ClientCalls> = Awaited<ReturnType<ClientCalls[Name]>>

export class CoterieContender implements Contender {
  readonly name: string
  readonly pids: readonly number[]
  readonly #cluster: ProcessCluster
  /** Holds the secret, if there is one. */
  readonly #folder: string
  readonly #client: ChildProcess
  readonly #exited: Promise<unknown>
  readonly #meters: readonly [servers: CpuMeter, client: CpuMeter]

  private constructor(name: string, cluster: ProcessCluster, folder: string, nodeArgs: string[]) {
    this.name = name
    this.pids = cluster.addresses.map((_, index) => cluster.node(index).pid)
    this.#cluster = cluster
    this.#folder = folder
    this.#client = fork(builtModule('client-process'), { execArgv: nodeArgs, serialization: 'advanced' })
    killOnExit(this.#client)
    this.#exited = once(this.#client, 'exit')
    this.#meters = [new CpuMeter(() => cpuTimesMs(this.pids)), new CpuMeter(() => cpuTimesMs([this.clientPid]))]
  }

  /** @param nodeArgs Node.js options for the nodes and the client */
  static async start(name: string, root: string, setup: Setup, nodeArgs: string[] = []): Promise<CoterieContender> {
    const { nodes, partitions, durability } = setup
    const store = await importStore(root)
    const secret = setup.secret ? store.createSecret() : undefined
    const folder = await mkdtemp(join(tmpdir(), 'coterie-secret-'))
    let cluster: ProcessCluster | undefined
    let contender: CoterieContender | undefined
    try {
      const args = ['--durability', durability]
      if (secret !== undefined) {
        await writeFile(join(folder, 'secret'), secret, { mode: 0o600 })
        args.push('--secret-file', join(folder, 'secret'))
      }
      const options = { nodes, partitions, args, nodeArgs, cli: cliOf(root), waitsForMissingNodes: true }
      cluster = await ProcessCluster.form(options)
      const admin = await store.connect(
        cluster.addresses,
        secret === undefined ? {} : { token: store.createToken('operator', { secret, admin: true }) }
      )
      await cluster.settled(admin).finally(() => admin.close())
      contender = new CoterieContender(name, cluster, folder, nodeArgs)
      const token = secret && store.createToken('bench', { secret, read: [''], write: WRITTEN_PREFIXES })
      await contender.#call('connect', root, cluster.addresses, token)
      return contender
    } catch (error) {
      await (contender ?? cluster)?.close()
      await rm(folder, { recursive: true, force: true })
      throw error
    }
  }

  get clientPid(): number {
    return this.#client.pid!
  }

  #markCpu(): void {
    for (const meter of this.#meters) meter.mark()
  }

  get #cpu(): Pick<Window, 'serverCpuMs' | 'clientCpuMs'> {
    return { serverCpuMs: this.#meters[0].elapsedMs, clientCpuMs: this.#meters[1].elapsedMs[0]! }
  }

  async #call<Name extends keyof ClientCalls>(
    name: Name,
    ...args: Parameters<ClientCalls[Name]>
  ): Promise<Result<Name>> {
    const responded = async (): Promise<Result<Name>> => {
      for await (const [message] of on(this.#client, 'message')) {
        if (message !== 'edge') return (message as { result: Result<Name> }).result
        this.#markCpu()
      }
      throw new Error('invariant: the messages of a process have no end')
    }
    const failed = this.#exited.then(() => Promise.reject(new Error(`the client of ${this.name} exited in '${name}'`)))
    this.#client.send([name, ...args])
    return await Promise.race([responded(), failed])
  }

  prepare(workload: LoopName, inputs: Inputs): Promise<void> {
    return this.#call('prepare', workload, inputs)
  }

  async run(options: LoopOptions): Promise<Window> {
    return { ...(await this.#call('run', options)), ...this.#cpu }
  }

  finish(): Promise<void> {
    return this.#call('finish')
  }

  async load(records: number): Promise<Window> {
    this.#markCpu()
    const tookMs = await this.#call('load', records)
    this.#markCpu()
    return { ...loadResult(records, tookMs), ...this.#cpu }
  }

  async close(): Promise<void> {
    this.#client.kill('SIGKILL')
    await Promise.all([this.#exited, this.#cluster.close()])
    await rm(this.#folder, { recursive: true })
  }
}
