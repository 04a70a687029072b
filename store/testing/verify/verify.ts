/**
 * `coterie verify`: runs a random workload on a cluster of real processes, optionally with churn, and checks Coterie's
 * guarantees:
 *
 * - The history of every key is linearizable, including scans and failed conditions.
 * - A key's version only increases, and each page of a scan is a consistent view of its partition.
 * - Transactions across partitions are strictly serializable (list-append.ts).
 * - Locks, elections, counter values and job periods each go to exactly one client.
 * - No acknowledged write is lost. Values expire after their TTL, and never before.
 * - With churn, queues, fenced writes and ephemeral keys withstand paused and killed clients (worker-history.ts).
 * - With churn, each query of an index sees every acknowledged write, and each partition once (index-workload.ts).
 * - No data is transferred twice.
 * - At the end, all nodes agree on the configuration and placement, every replica is where it belongs, and the replicas
 *   of each partition are byte-identical.
 *
 * With `upgradeFrom`, the cluster is upgraded during the run (rolling-upgrade.ts), and no operation may fail.
 *
 * The workload runs in rounds. Each round uses its own keys and is checked as soon as it ends. After the last round,
 * all keys are read again and the reads are added to their rounds' histories. Finally all processes are killed and
 * their data directories are compared.
 *
 * Owns: the processes, their directories, the clients and the history file. It releases them all before it returns.
 */
import { join } from 'node:path'
import { count, list, plainCount } from '../../../membership/base/index.ts'
import { createSystemClock, SeededRandom, type StorageFactory } from '../../../membership/environment/index.ts'
import { connect } from '../../client/connect.ts'
import type { Client } from '../../client/client.ts'
import { checkHistory } from './checker.ts'
import { Churn } from './churn.ts'
import { checkDisks } from './disk-check.ts'
import type { HistoryOperation } from './history.ts'
import { HistoryFile } from './history-file.ts'
import { INDEX_NAME, IndexWorkload } from './index-workload.ts'
import { type InstalledRelease, loadUpgradable } from './installed-release.ts'
import { checkListAppend } from './list-append.ts'
import { ListAppendWorkload } from './list-append-workload.ts'
import { readLast } from './last-reads.ts'
import { CLI } from './node-process.ts'
import { checkPages } from './pages.ts'
import { ProcessCluster } from './process-cluster.ts'
import { reportOf, type VerifyReport } from './report.ts'
import { RollingUpgrade, type UpgradeReport } from './rolling-upgrade.ts'
import { CoordinationWorkload } from './coordination-workload.ts'
import { checkVersions } from './versions.ts'
import { WorkerWorkload } from './worker-workload.ts'
import { runWorkload, type WorkloadResult } from './workload.ts'
import { workloadKey } from './workload-steps.ts'

interface VerifyOptions {
  /**
   * The number of node processes.
   * @default 5
   */
  readonly nodes?: number
  /**
   * How long the workload runs. Operations still in flight at the end are allowed to finish.
   * @default 60000
   */
  readonly durationMs?: number
  /**
   * Whether to kill, pause, add, remove and permanently lose nodes during the run. It also adds worker processes, which
   * use a queue, a lock and ephemeral keys, and are paused and killed, and an index.
   * @default false
   */
  readonly churn?: boolean
  /**
   * The seed for the workload and churn. Process timing varies, so a run cannot be replayed exactly.
   * @default 1
   */
  readonly seed?: number
  /** A file to which the history is written as JSON Lines. By default no file is written. */
  readonly historyFile?: string
  /** The nodes' storage engine: its value for `--storage`, and the same engine loaded. By default it is LevelDB. */
  readonly storage?: { readonly option: string; readonly factory: StorageFactory }
  /**
   * The directory of an earlier release's package. The nodes and clients start on that release, and the nodes are then
   * upgraded to this one. The run lasts at least until that is done, and has no churn.
   */
  readonly upgradeFrom?: string
  /** Ends the run at once, without a report. */
  readonly signal?: AbortSignal
  /** Receives progress messages. */
  readonly progress?: (line: string) => void
}

const INDEX_PROGRAM = join(CLI, '../../testing/verify/index-program.js')
const CLIENTS = 3
const WORKERS = 12
/** Keys per round. */
const KEYS = 40
/** Longest think time between two operations of a worker. */
const THINK_MS = 20
/** Relative frequency of each action. Scans are rare because each scan queries every partition. */
const WEIGHTS = {
  put: 3,
  putFor: 2,
  getEntry: 3,
  get: 3,
  putIf: 3,
  delIf: 1,
  batchIf: 2,
  scan: 0.25,
  scanTag: 1,
  clear: 0.1
}
const TTL_MS_MAX = 2000
/** A round this long has a few thousand operations, which take under a second to check. */
const ROUND_MS = 10_000

type ResolvedVerifyOptions = Required<Omit<VerifyOptions, 'historyFile' | 'signal' | 'storage' | 'upgradeFrom'>> &
  Pick<VerifyOptions, 'signal' | 'storage'> & { readonly oldRelease: InstalledRelease | undefined }

class VerifyRun {
  readonly #options: ResolvedVerifyOptions
  readonly #cluster: ProcessCluster
  readonly #clients: readonly Client[]
  readonly #churn: Churn
  readonly #file: HistoryFile | undefined
  readonly #clock = createSystemClock()
  readonly #rounds: { readonly result: WorkloadResult; readonly prefix: string; readonly lists: ListAppendWorkload }[] =
    []
  readonly #problems: string[] = []
  readonly #coordination: CoordinationWorkload
  /** Undefined without churn, and during an upgrade, which has none. */
  readonly #workers: WorkerWorkload | undefined
  readonly #queries: IndexWorkload | undefined

  constructor(
    options: ResolvedVerifyOptions,
    cluster: ProcessCluster,
    clients: readonly Client[],
    file: HistoryFile | undefined
  ) {
    this.#options = options
    this.#cluster = cluster
    this.#clients = clients
    this.#file = file
    this.#coordination = new CoordinationWorkload({
      clock: this.#clock,
      random: new SeededRandom(options.seed).fork('team')
    })
    this.#churn = new Churn({
      cluster,
      client: clients[0]!,
      random: new SeededRandom(options.seed),
      signal: options.signal,
      progress: options.progress
    })
    if (options.churn && options.oldRelease === undefined) {
      const problem = (sentence: string): void => {
        this.#problems.push(`workers: ${sentence}`)
      }
      const components = { client: clients[0]!, addresses: cluster.addresses, progress: options.progress, problem }
      this.#workers = new WorkerWorkload(components, options.seed)
      this.#queries = new IndexWorkload({
        clock: this.#clock,
        random: new SeededRandom(options.seed).fork('index'),
        problem: sentence => this.#problems.push(`index: ${sentence}`)
      })
    }
  }

  async run(): Promise<VerifyReport> {
    const { signal } = this.#options
    signal?.throwIfAborted()
    // The cluster kills its nodes. With the clients and workers gone too, nothing is left to wait for.
    const close = (): Promise<unknown> =>
      Promise.all([this.#workers?.close(), ...this.#clients.map(one => one.close())])
    let closing: Promise<unknown> | undefined
    const abort = (): void => {
      this.#coordination.stop()
      closing = close()
    }
    signal?.addEventListener('abort', abort)
    try {
      return await this.#run()
    } finally {
      signal?.removeEventListener('abort', abort)
      await (closing ?? this.#workers?.close())
    }
  }

  async #run(): Promise<VerifyReport> {
    const { churn, durationMs, signal, oldRelease } = this.#options
    const endMs = this.#clock.now() + durationMs
    let isUpgrading = oldRelease !== undefined
    let hasFailed = false
    const isDone = (): boolean => (this.#clock.now() >= endMs && !isUpgrading) || hasFailed || signal?.aborted === true
    let stopped = false
    const tasks = [
      this.#runRounds(() => stopped || isDone()).finally(() => {
        this.#coordination.stop()
      }),
      this.#workers?.run(() => stopped || isDone()),
      this.#queries?.run(this.#clients[1]!, () => stopped || isDone()),
      ...this.#clients.map(client => this.#coordinate(client))
    ]
    // A task may fail during a step of the churn. As an unhandled rejection, that would skip the cleanup.
    const load = Promise.all(tasks).catch(async () => {
      hasFailed = true
      await Promise.allSettled(tasks)
    })
    let upgrade: UpgradeReport | undefined
    try {
      if (oldRelease !== undefined) upgrade = await this.#upgradeFrom(oldRelease)
      else while (churn && !isDone()) await this.#churn.step()
    } finally {
      stopped = isUpgrading ? upgrade === undefined : churn
      isUpgrading = false
      await load
    }
    signal?.throwIfAborted()
    // Throws the error of a task that failed.
    await Promise.all(tasks)
    if (upgrade === undefined) return await this.#finalChecks()
    this.#requireNoFailures()
    return { ...(await this.#finalChecks()), moves: upgrade.moves, upgrade }
  }

  #upgradeFrom({ cli }: InstalledRelease): Promise<UpgradeReport> {
    const { signal, progress } = this.#options
    const problem = (sentence: string): void => {
      this.#problems.push(sentence)
    }
    const client = this.#clients[0]!
    return new RollingUpgrade({ cluster: this.#cluster, client, oldCli: cli, signal, progress, problem }).run()
  }

  #requireNoFailures(): void {
    const failures = [
      ...this.#rounds.flatMap(({ result, lists }) => [
        ...Object.entries(result.errors).flatMap(([code, times]) => Array<string>(times).fill(code)),
        ...lists.history.flatMap(({ outcome }) => (outcome === 'ok' ? [] : `a transaction (${outcome})`))
      ]),
      ...this.#coordination.errors
    ]
    if (failures.length === 0) return
    this.#problems.push(
      `${count(failures.length, 'operation')} failed during the upgrade: ${list([...new Set(failures)])}`
    )
  }

  /** Runs the coordination workload on a client, and records any violation. */
  async #coordinate(client: Client): Promise<void> {
    try {
      await this.#coordination.run(client)
    } catch (error) {
      this.#problems.push(`coordination: ${(error as Error).message}`)
    }
  }

  async #runRounds(isDone: () => boolean): Promise<void> {
    const { seed, signal, progress } = this.#options
    for (let round = 0; !isDone(); round++) {
      const prefix = `round-${round}`
      const random = new SeededRandom(seed * 1000 + round)
      const lists = new ListAppendWorkload({ clock: this.#clock, random: random.fork('lists') }, `lists-${round}`)
      let isRoundOver = false
      const work = runWorkload(
        { clock: this.#clock, random },
        {
          clients: this.#clients,
          workers: WORKERS,
          keys: KEYS,
          prefix,
          operationsPerWorker: Infinity,
          thinkMs: THINK_MS,
          weights: WEIGHTS,
          allFirst: true,
          ttlMsMax: TTL_MS_MAX,
          durationMs: ROUND_MS,
          stopped: isDone
        }
      ).finally(() => (isRoundOver = true))
      const [result] = await Promise.all([work, ...this.#clients.map(client => lists.run(client, () => isRoundOver))])
      await this.#file?.append(result.history)
      signal?.throwIfAborted()
      this.#check(prefix, result.history)
      this.#rounds.push({ prefix, result, lists })
      progress(
        `round ${round}: ${plainCount(result.succeeded, 'operation')}, ` +
          `${result.failedDefinite + result.failedIndefinite} failed`
      )
    }
  }

  #check(prefix: string, history: readonly HistoryOperation[]): void {
    const checked = checkHistory(history)
    if (!checked.ok)
      this.#problems.push(
        `${prefix}, key ${checked.key} is not linearizable: ${checked.reason}; ${JSON.stringify(checked.operations)}`
      )
    const versionProblem = checkVersions(history)
    if (versionProblem !== undefined) this.#problems.push(`${prefix}, versions: ${versionProblem}`)
    const page = checkPages(history)
    if (page !== undefined) this.#problems.push(`${prefix}, scans: ${page}`)
  }

  async #finalChecks(): Promise<VerifyReport> {
    const { seed, signal, progress } = this.#options
    progress('waiting for the cluster to settle, then reading every key again')
    await this.#cluster.settled(this.#clients[0]!, this.#churn.alive)
    const workers = await this.#workers?.check()
    if ((await this.#queries?.query(this.#clients[0]!)) === false)
      this.#problems.push('index: the settled cluster did not answer a query')
    await this.#coordination.check(this.#clients[0]!).catch((error: unknown) => {
      this.#problems.push(`coordination: ${(error as Error).message}`)
    })
    for (const { prefix, result, lists } of this.#rounds) {
      const keys = Array.from({ length: KEYS }, (_, index) => workloadKey(prefix, index))
      const { reads, problem } = await readLast(
        { clock: this.#clock, client: this.#clients[0]!, process: WORKERS },
        keys,
        result.history
      )
      signal?.throwIfAborted()
      if (problem !== undefined) this.#problems.push(`${prefix}: ${problem}`)
      await this.#file?.append(reads)
      this.#check(prefix, [...result.history, ...reads])
      if (!(await lists.readAll(this.#clients[0]!))) this.#problems.push(`${prefix}: the lists could not be read`)
      const anomaly = checkListAppend(lists.history)
      if (anomaly !== undefined) this.#problems.push(`${prefix}, transactions: ${anomaly.kind}: ${anomaly.description}`)
    }
    // The clock of a queue is a key with a TTL, which outlasts the last job.
    if (workers !== undefined) progress('waiting until the last TTLs have expired')
    const statuses = await this.#cluster.idle(this.#clients[0]!, this.#churn.alive)
    progress('stopping all nodes and comparing their data directories')
    await this.#cluster.killAll()
    const disks = await checkDisks(
      this.#cluster,
      [...this.#churn.alive, ...this.#churn.departed],
      statuses[0]!.partitions.total,
      this.#options.storage?.factory,
      signal
    )
    const rounds = this.#rounds.map(({ result }) => result)
    const report = reportOf({
      seed,
      events: this.#churn.counts,
      rounds,
      transactions: this.#rounds.reduce((sum, { lists }) => sum + lists.committed, 0),
      statuses,
      disks,
      coordination: this.#coordination,
      problems: this.#problems
    })
    return workers === undefined ? report : { ...report, workers, index: this.#queries!.report }
  }
}

/**
 * Starts a local cluster, runs the workload and reports the result.
 * @throws {StoreError} STORE_INVALID_OPTIONS if the history file cannot be written, or `upgradeFrom` holds no release
 * @throws {Error} if the cluster does not settle, which also counts as a failed verification
 * @throws the reason of `signal` if it is aborted, whatever else has failed
 */
export async function verify(options: VerifyOptions = {}): Promise<VerifyReport> {
  try {
    return await runOnNewCluster(options)
  } finally {
    // An abort makes steps and checks fail. A terminal's Ctrl-C also reaches the nodes, which may exit first.
    options.signal?.throwIfAborted()
  }
}

async function runOnNewCluster(options: VerifyOptions): Promise<VerifyReport> {
  const { signal } = options
  const oldRelease = options.upgradeFrom === undefined ? undefined : await loadUpgradable(options.upgradeFrom)
  const resolved = { nodes: 5, durationMs: 60_000, churn: false, seed: 1, progress: () => {}, ...options, oldRelease }
  const file = options.historyFile === undefined ? undefined : await HistoryFile.create(options.historyFile)
  try {
    resolved.progress(`starting a cluster of ${plainCount(resolved.nodes, 'process', 'processes')}`)
    const args = options.storage === undefined ? [] : ['--storage', options.storage.option]
    if (resolved.churn && oldRelease === undefined) args.push('--index', `${INDEX_NAME}=${INDEX_PROGRAM}`)
    const upgrading = oldRelease === undefined ? {} : { cli: oldRelease.cli, waitsForMissingNodes: true }
    const cluster = await ProcessCluster.form({ nodes: resolved.nodes, args, signal, ...upgrading })
    const clients: Client[] = []
    try {
      for (let index = 0; index < CLIENTS; index++)
        clients.push(
          await (oldRelease?.connect ?? connect)([...cluster.addresses], signal === undefined ? {} : { signal })
        )
      return await new VerifyRun(resolved, cluster, clients, file).run()
    } finally {
      await Promise.all(clients.map(client => client.close()))
      await cluster.close()
    }
  } finally {
    await file?.close()
  }
}
