/**
 * The steps of `coterie verify --upgrade-from`, which run while clients of the old release keep the cluster busy.
 *
 * The cluster starts on the old release. Half of the nodes are upgraded, killed and rolled back. Then all are upgraded,
 * and `coterie upgrade` runs. If that raises the level, the old release must be refused as a joiner and on a member's
 * directory. No step may copy a replica (restart-moves.ts).
 */
import { RELEASE_VERSION } from '../../../membership/base/index.ts'
import { isCatchingUp, type NodeStatus } from '../../health/status.ts'
import type { Client } from '../../client/client.ts'
import { WAIT_TIMEOUT_MS } from './eventually.ts'
import { CLI, type NodeProcess, runCli } from './node-process.ts'
import type { ProcessCluster } from './process-cluster.ts'
import { restartMoves } from './restart-moves.ts'

/** The field `upgrade` of the report. */
export interface UpgradeReport {
  readonly from: { readonly version: string; readonly level: number }
  readonly to: { readonly version: string; readonly level: number }
  readonly restarts: number
  /** The replicas that were copied to a node. A restart copies none, so each is also reported as a problem. */
  readonly moves: number
}

interface RollingUpgradeComponents {
  readonly cluster: ProcessCluster
  readonly client: Pick<Client, 'nodeStatus'>
  /** The path of the old release's CLI. */
  readonly oldCli: string
  readonly signal: AbortSignal | undefined
  readonly progress: (line: string) => void
  readonly problem: (sentence: string) => void
}

export class RollingUpgrade {
  readonly #components: RollingUpgradeComponents
  #restarts = 0
  #moves = 0
  /** The statuses after the previous step. */
  #statuses: readonly NodeStatus[] | undefined

  constructor(components: RollingUpgradeComponents) {
    this.#components = components
  }

  /** @throws {Error} if a node does not start or stop, or the cluster does not settle */
  async run(): Promise<UpgradeReport> {
    const { cluster, oldCli, signal, progress, problem } = this.#components
    const all = cluster.addresses.map((_, index) => index)
    const half = all.slice(0, Math.floor(all.length / 2))
    const before = await this.#healthy()
    const { version, level } = before[0]!
    progress(`the nodes run ${version} at level ${level}: ${cluster.addresses.join(' ')}`)
    for (const index of half) await this.#install(index, CLI, `upgrade node ${index}`)
    for (const index of half) await this.#install(index, oldCli, `kill node ${index}, and roll it back`, 'SIGKILL')
    for (const index of all) await this.#install(index, CLI, `upgrade node ${index}`)
    if ((await this.#healthy()).some(status => status.level !== level)) problem('the level rose before coterie upgrade')

    progress('run coterie upgrade')
    const args = ['upgrade', '--node', cluster.address(0), '--deadline', `${WAIT_TIMEOUT_MS}ms`]
    const { code, stderr } = await runCli(args, { signal })
    if (code !== 0) throw new Error(`coterie upgrade exited with code ${code}: ${stderr}`)
    const raised = await this.#healthy()
    const { max } = raised[0]!.levels
    if (raised.some(status => status.level !== max)) problem(`coterie upgrade did not raise the level to ${max}`)
    if (max > before[0]!.levels.max) await this.#tryOldRelease()

    return {
      from: { version, level },
      to: { version: RELEASE_VERSION, level: max },
      restarts: this.#restarts,
      moves: this.#moves
    }
  }

  async #tryOldRelease(): Promise<void> {
    const { cluster, oldCli, progress } = this.#components
    progress('start a new node with the old release')
    await this.#expectRefusal(cluster.tryJoinWith(oldCli), 'MEMBERSHIP_JOIN_REFUSED')
    progress('restart node 0 with the old release')
    await this.#stop(0)
    await this.#expectRefusal(cluster.restartWith(0, oldCli), 'STORE_DIRECTORY_INVALID')
    await this.#start(0, CLI)
  }

  async #expectRefusal(node: NodeProcess, code: string): Promise<void> {
    try {
      await node.exit()
    } finally {
      await node.kill()
    }
    const line = node.errors.split('\n').find(line => line.startsWith(code))
    if (line?.includes('level') === true) this.#components.progress(line)
    else this.#components.problem(`the old release was not refused with ${code}: ${node.errors}`)
  }

  async #install(index: number, cli: string, step: string, signal?: NodeJS.Signals): Promise<void> {
    this.#components.signal?.throwIfAborted()
    this.#components.progress(step)
    await this.#stop(index, signal)
    await this.#start(index, cli)
  }

  async #stop(index: number, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const node = this.#components.cluster.node(index)
    node.signal(signal)
    await node.exit()
  }

  async #start(index: number, cli: string): Promise<void> {
    await this.#components.cluster.restartWith(index, cli).event('ready')
    this.#restarts++
    await this.#healthy(index)
  }

  /**
   * Waits until the next node may be stopped, and checks what has moved since the previous call.
   * @param restarted the node that was restarted in between, if any
   */
  async #healthy(restarted?: number): Promise<NodeStatus[]> {
    const { cluster, client, problem } = this.#components
    const statuses = await cluster.settled(client, undefined, WAIT_TIMEOUT_MS, statuses =>
      statuses.some(isIncomplete) ? 'a node is catching up' : undefined
    )
    const { moves, problems } = restartMoves(this.#statuses ?? statuses, statuses)
    this.#statuses = statuses
    this.#moves += moves
    const when = restarted === undefined ? 'without a restart' : `in restart ${this.#restarts}, of node ${restarted}`
    for (const sentence of problems) problem(`${when}, ${sentence}`)
    return statuses
  }
}

/** The nodes respond at different times, so a receiver's status may predate a transfer that its leader reports as done. */
const isIncomplete = (status: NodeStatus): boolean =>
  isCatchingUp(status) || status.partitions.replicas < status.partitions.seats
