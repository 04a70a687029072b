/**
 * `coterie status`: prints the cluster's health, any problems with advice on fixing them, and the state of each node.
 */
import { createSystemClock } from '../../../membership/environment/index.ts'
import { traitsOf } from '../../base/error-traits.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import { nameOf } from '../../health/absent-stores.ts'
import { disagreement, type Finding, type Health, type NodeReport } from '../../health/cluster-health.ts'
import { STATUS_TIMEOUT_MS, plainReport, reportCluster } from '../../health/cluster-report.ts'
import { silentIn, withWitness } from '../../health/reach.ts'
import {
  firstAbsent,
  type Inspection,
  isWaitGoal,
  WAIT_GOALS,
  WAIT_MS,
  waitForGoal,
  waitTimeout
} from '../../health/wait.ts'
import { isCatchingUp, type NodeStatus } from '../../health/status.ts'
import { count, duration } from '../../../membership/base/index.ts'
import { accessLines } from '../cluster/access-summary.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError, withAdvice } from '../base/command.ts'
import { statusesIn } from '../../health/member-states.ts'
import { type ClusterTarget, fetchOwnStatuses, findWitness, parseTarget, viewAt } from '../cluster/connection.ts'
import { indexTable, runningQueryTable } from '../cluster/index-table.ts'
import { serviceTable } from '../cluster/service-table.ts'
import { progressText } from '../cluster/cluster-feed.ts'
import { fitLine, ProgressBar } from '../base/progress-bar.ts'
import { SPACE_HEAD, spaceCells } from '../cluster/space-columns.ts'
import { definitionList, table } from '../base/table.ts'
import { jsonLine, printableLine } from '../base/text.ts'
import { watchCluster } from './status-watch.ts'

/** In larger clusters, ready nodes are listed only if `--node` names them or `--all` is set. */
const LISTED_MAX = 20

/** The findings that are never the reason why a wait times out. */
const NEVER_OBSTACLES: readonly Finding['kind'][] = [
  'broken-link',
  'few-partitions',
  'hot-partition',
  'failure-domain',
  'held',
  'absent',
  'aside',
  'certificate',
  'index-missing',
  'index-behind',
  'service-failing',
  'service-unserved',
  'long-job'
]

/** Fetches the cluster view from the node with the highest epoch. Returns undefined if no member responds. */
async function viewOf(answers: readonly NodeReport[], target: ClusterTarget): Promise<ClusterView | undefined> {
  const members = answers.flatMap(answer => ('status' in answer && answer.status.epoch > 0 ? [answer] : []))
  const [newest] = members.sort((a, b) => b.status.epoch - a.status.epoch)
  return newest === undefined ? undefined : await viewAt(newest.node, target)
}

const isAccessError = ({ code }: { readonly code: string }): boolean => traitsOf(code).token === true

/**
 * Queries the named nodes and then the rest of their cluster, because health depends on every member. If a named node
 * reaches members that this machine does not, its assessment counts.
 */
async function inspectOnce(target: ClusterTarget): Promise<Inspection> {
  const named = await fetchOwnStatuses(target.nodes, target)
  const refusal = named.find(report => 'error' in report && isAccessError(report.error))
  if (refusal !== undefined && 'error' in refusal && named.every(report => 'error' in report)) throw refusal.error
  const others = { ...target, deadlineMs: Math.min(target.deadlineMs, STATUS_TIMEOUT_MS) }
  const view = await viewOf(named, others)
  const { nodes, health } = await reportCluster(
    view,
    named,
    (asked, rebalancesSince = others.rebalancesSince, timeoutMs) =>
      fetchOwnStatuses(asked, { ...others, rebalancesSince, deadlineMs: Math.min(others.deadlineMs, timeoutMs) }),
    createSystemClock()
  )
  const found = { named, all: nodes, epoch: view?.epoch ?? 0, health }
  return withWitness(found, await findWitness(silentIn(nodes), others))
}

/** Repeats an inspection that a view change has overtaken, because the new statuses do not fit the old view. */
async function inspectCluster(target: ClusterTarget): Promise<Inspection> {
  const first = await inspectOnce(target)
  const isOvertaken = first.epoch > 0 && statusesIn(first.all).some(({ epoch }) => epoch > first.epoch)
  return isOvertaken ? await inspectOnce(target) : first
}

/** Inspects the cluster until all named nodes have joined it and it meets `goal`. A terminal shows the progress. */
async function waitFor(
  goal: string,
  target: ClusterTarget,
  timeoutMs: number,
  terminal: Terminal
): Promise<Inspection> {
  if (!isWaitGoal(goal)) {
    throw new UsageError(`--wait must be available, healthy or balanced, not '${goal}'`, 'for example: --wait healthy')
  }
  const clock = createSystemClock()
  const endsAt = clock.now() + timeoutMs
  const polled = { ...target, deadlineMs: Math.min(timeoutMs, STATUS_TIMEOUT_MS) }
  const bar = new ProgressBar(terminal)
  return await waitForGoal(goal, {
    clock,
    inspect: () => inspectCluster(polled),
    inspected: ({ named, health }, obstacle) => {
      const absent = firstAbsent(named)
      // Waiting does not cure a refused token or an incompatible version.
      if (absent !== undefined && 'error' in absent && absent.error.code !== 'STORE_DEADLINE_EXCEEDED')
        throw absent.error
      if (obstacle === undefined) return
      const text = printableLine(progressText(obstacle, health))
      bar.show(columns => fitLine(`[${duration(Math.floor(bar.elapsedMs / 1000) * 1000)}] ${text}`, columns))
      if (clock.now() < endsAt) return
      const cause = health.findings.find(({ kind, next }) => next !== undefined && !NEVER_OBSTACLES.includes(kind))
      const advice = cause?.next ?? 'wait longer with --deadline'
      throw withAdvice(waitTimeout(goal, timeoutMs, obstacle), advice)
    }
  }).finally(() => bar.close())
}

/** Adds the rebalances that a wait has not fetched. Everything else stays as it was when the goal was met. */
async function withAllRebalances(found: Inspection, target: ClusterTarget): Promise<Inspection> {
  if (statusesIn([...found.named, ...found.all]).every(status => status.rebalancesSince === undefined)) return found
  const deadlineMs = Math.min(target.deadlineMs, STATUS_TIMEOUT_MS)
  const { named, all } = await inspectCluster({ ...target, deadlineMs, rebalancesSince: 0 })
  const whole = new Map(statusesIn([...named, ...all]).map(({ storeId, rebalances }) => [storeId, rebalances]))
  const completed = (report: NodeReport): NodeReport => {
    if ('error' in report || !whole.has(report.status.storeId)) return report
    const { rebalancesSince: _, ...status } = report.status
    return { ...report, status: { ...status, rebalances: whole.get(status.storeId)! } }
  }
  return { ...found, named: found.named.map(completed), all: found.all.map(completed) }
}

/** The exit codes of `--exit-code`. */
const EXIT_BY_STATE: Readonly<Record<Health['state'], number>> = Object.freeze({
  healthy: EXIT.ok,
  degraded: EXIT.degraded,
  unavailable: EXIT.unavailable,
  waiting: EXIT.unavailable,
  unknown: EXIT.failed
})

/** The next step for a cluster in which keys are unavailable, as `coterie status` prints it. Otherwise undefined. */
export async function adviceIfUnavailable(target: ClusterTarget): Promise<string | undefined> {
  const { health } = await inspectCluster({ ...target, deadlineMs: STATUS_TIMEOUT_MS })
  return health.findings.find(({ kind }) => kind === 'unavailable')?.next
}

/** Summarizes a node's state in a word or two. */
function stateOf(status: NodeStatus): string {
  const { state, membership, drain, leaving, epoch, space } = status
  if (state === 'failed') return 'stopped'
  if (leaving !== undefined && leaving.state !== 'failed') return 'leaving'
  if (membership === 'isolated') return 'isolated'
  if (drain !== undefined && drain.state !== 'none') return drain.state
  if (space.full) return 'disk full'
  if (status.slow?.state === 'slow') return 'slow'
  if (epoch > 0 && isCatchingUp(status)) return 'catching up'
  return state === 'waiting' ? 'waiting for nodes' : epoch === 0 ? 'joining' : state
}

/** Summarizes what a node's pending handovers are waiting for. */
function waits({ pending, graceLeftMs }: NodeStatus['transfers']): string {
  const words = Object.entries(pending)
    .filter(([, count]) => count > 0)
    .map(([state, count]) =>
      state === 'grace' && graceLeftMs !== undefined
        ? `${count} grace (${Math.ceil(graceLeftMs / 1000)} s)`
        : `${count} ${state}`
    )
  return words.length === 0 ? '-' : words.join(', ')
}

/** Summarizes the progress of a node's handovers. */
function progress({
  handoversLeft,
  handoversPerSecond,
  leftMs,
  bytesPerSecond,
  standsStill
}: NodeStatus['transfers']): string {
  if (handoversLeft === 0) return '-'
  if (standsStill !== undefined) {
    const { state, stores, forMs } = standsStill
    return `${handoversLeft} left, no progress for ${Math.round(forMs / 1000)} s: ${state}${stores.length === 0 ? '' : ` (${stores.join(', ')})`}`
  }
  const rates = `${handoversPerSecond.toFixed(1)}/s, ${(bytesPerSecond / 2 ** 20).toFixed(1)} MiB/s`
  return `${handoversLeft} left, ${rates}${leftMs === undefined ? '' : `, about ${Math.ceil(leftMs / 1000)} s`}`
}

const HEAD = ['node', 'state', 'replicas', 'leads', ...SPACE_HEAD, 'moving', 'version']
const VERBOSE_HEAD = [
  'membership',
  'epoch',
  'members',
  'settled',
  'leftovers',
  'unavailable',
  'in flight',
  'handovers wait for',
  'progress',
  'store ID'
]
const LEGEND: readonly (readonly [string, string])[] = [
  ['replicas', 'complete partition replicas on the node'],
  ['leads', 'partitions for which the node is the leader'],
  ['live data', 'size of the keys and values in those replicas'],
  ['disk used', 'size of the data directory'],
  ['disk free', 'free space on the file system of the data directory'],
  ['moving', 'partitions that the node is handing over to other nodes'],
  ['version', 'release of Coterie that the node runs'],
  ['settled', 'partitions it leads whose replicas are all complete and on their assigned nodes'],
  ['leftovers', 'old replicas waiting to be deleted'],
  ['unavailable', 'partitions that cannot be read or written, because they have lost quorum'],
  ['in flight', 'operations that the node is processing'],
  ['machine', 'the nodes that advertise one host. Containers have their own hosts, and so can hide a shared machine']
]

function row(answer: NodeReport, verbose: boolean, health: Health): string[] {
  if ('error' in answer)
    return [
      answer.node,
      answer.error.code === 'STORE_NOT_SUPPORTED'
        ? 'incompatible version'
        : isAccessError(answer.error)
          ? 'access refused'
          : 'unreachable'
    ]
  const { status } = answer
  const { membership, epoch, members, operationsInFlight, transfers, partitions, storeId } = status
  const { replicas, leading, settled, leftovers, unavailable } = partitions
  const moving = transfers.handovers.length === 0 ? '' : String(transfers.handovers.length)
  const row = [
    answer.node,
    stateOf(status) === 'ready' && isAside(answer, health) ? 'set aside' : stateOf(status),
    // A node counts its replicas only once it has joined.
    epoch === 0 ? '-' : String(replicas),
    String(leading),
    ...spaceCells(status.space),
    moving,
    status.version
  ]
  if (!verbose) return row
  const counts = [epoch, members, settled, leftovers, unavailable, operationsInFlight]
  return [...row, membership, ...counts.map(String), waits(transfers), progress(transfers), storeId]
}

const isAside = ({ node }: NodeReport, { aside = [] }: Health): boolean =>
  aside.some(({ address, isMember }) => isMember && address === node)

const isReady = (answer: NodeReport): boolean => 'status' in answer && stateOf(answer.status) === 'ready'

/** Returns undefined if no node has joined. */
function levelLine(statuses: readonly NodeStatus[]): string | undefined {
  const level = Math.max(0, ...statuses.map(status => status.level))
  return level === 0 ? undefined : `cluster level: ${level}`
}

/** Sums up the transactions of all nodes. Returns undefined if there have been none. */
function transactionsLine(statuses: readonly NodeStatus[]): string | undefined {
  const all = statuses.map(({ transactions }) => transactions)
  const total = (field: 'commits' | 'conflicts' | 'locks'): number => all.reduce((sum, one) => sum + one[field], 0)
  if (total('commits') + total('conflicts') + total('locks') === 0) return undefined
  const [oldest] = all.flatMap(({ oldestLock }) => oldestLock ?? []).sort((a, b) => b.heldMs - a.heldMs)
  const line = `transactions: ${count(total('commits'), 'commit')}, ${count(total('conflicts'), 'conflict')}, ${count(total('locks'), 'lock')}`
  if (oldest === undefined) return line
  return `${line}; oldest lock: ${duration(oldest.heldMs)} in partition ${oldest.partition}, home partition ${oldest.home}`
}

function printText({ named, all, health }: Inspection, terminal: Terminal, listAll: boolean, verbose: boolean): void {
  const { summary, findings, faultTolerance } = health
  terminal.out(summary)
  const inSummary = (finding: Finding): boolean => summary.includes(finding.message)
  // Findings are sorted by severity, so the advice for the most severe one directly follows the summary.
  const first = findings.find(inSummary)
  if (first?.next !== undefined) terminal.out(`  next: ${first.next}`)
  for (const finding of findings) {
    if (inSummary(finding) || (finding.kind === 'zones' && !verbose)) continue
    terminal.out(`${finding.message}.`)
    if (finding.next !== undefined) terminal.out(`  next: ${finding.next}`)
  }
  if (faultTolerance !== undefined) terminal.out(`fault tolerance: ${faultTolerance.summary}`)
  const nodes = new Set(named.map(answer => ('status' in answer ? answer.status.address : answer.node)))
  const listed =
    listAll || all.length <= LISTED_MAX
      ? all
      : all.filter(answer => nodes.has(answer.node) || !isReady(answer) || isAside(answer, health))
  const statuses = statusesIn(all)
  const missing = statuses.flatMap(status => status.missing ?? [])
  const gone = [...new Map(missing.map(store => [store.storeId, store])).values()]
    .filter(
      ({ address }) => verbose || findings.some(({ kind, nodes }) => kind === 'missing' && nodes.includes(address))
    )
    .map(({ address, forMs }) => [address, `missing for ${duration(forMs)}`])
  const absent = (health.absent ?? [])
    .filter(({ address }) => !gone.some(([missing]) => missing === address))
    .map(store => [nameOf(store), 'missing'])
  terminal.out('')
  const rows = [...listed.map(answer => row(answer, verbose, health)), ...gone, ...absent]
  for (const line of table(verbose ? [...HEAD, ...VERBOSE_HEAD] : HEAD, rows, terminal.columns)) terminal.out(line)
  if (listed.length < all.length)
    terminal.out(`${count(all.length - listed.length, 'ready node')} not shown; use --all to list every node`)
  const sections = [
    indexTable(health.indexes ?? [], terminal.columns),
    runningQueryTable(health.indexes ?? [], terminal.columns),
    serviceTable(health.services ?? [], terminal.columns),
    [levelLine(statuses), transactionsLine(statuses)].filter(line => line !== undefined)
  ]
  for (const lines of sections) if (lines.length > 0) for (const line of ['', ...lines]) terminal.out(line)
  const access = accessLines(statuses.flatMap(status => status.access ?? []))
  if (access.length > 0) for (const line of ['', ...access]) terminal.out(line)
  if (verbose) for (const line of ['', ...definitionList(LEGEND, terminal.columns)]) terminal.out(line)
}

export const statusCommand: CliCommand = {
  name: 'status',
  usage: '',
  summary: 'show cluster health, advice for any problems, and the state of each node',
  positionals: [0, 0],
  options: {
    ...CLIENT_OPTIONS,
    all: {
      type: 'boolean',
      help: 'list all nodes. By default, ready nodes are omitted in large clusters, and --json lists only the --node addresses'
    },
    verbose: { type: 'boolean', help: 'show more columns for each node' },
    wait: {
      type: 'string',
      value: 'state',
      choices: WAIT_GOALS,
      help: 'first wait until the --node addresses have joined and the cluster is available (every partition has a leader and a majority), healthy, or balanced (healthy, and no data is moving). Fails after --deadline (default 5m). A terminal shows the progress'
    },
    watch: {
      type: 'boolean',
      help: 'print view changes, changes of health and the progress of moves until interrupted; with --json, one object per line'
    },
    'exit-code': {
      type: 'boolean',
      help: `exit with ${EXIT.ok} if the cluster is healthy, ${EXIT.degraded} if it is degraded, ${EXIT.unavailable} if keys are unavailable, and ${EXIT.failed} if its health is unknown`
    }
  },
  examples: [
    'coterie status',
    'coterie status --node 127.0.0.1:7001 --verbose',
    'coterie status --wait healthy',
    'coterie status --watch'
  ],
  async run(given, terminal) {
    const [target, goal] = [parseTarget(given, terminal), given.text('wait')]
    if (given.flag('watch')) {
      const other = goal === undefined ? ['exit-code', 'all', 'verbose'].find(name => given.flag(name)) : 'wait'
      if (other !== undefined) throw new UsageError(`--watch cannot be combined with --${other}`, 'use one of the two')
      await watchCluster(target, terminal, given.flag('json'))
      return EXIT.ok
    }
    const timeoutMs = given.time('deadline') ?? WAIT_MS
    const whole = given.flag('json') ? { ...target, rebalancesSince: 0 } : target
    let found = await (goal === undefined ? inspectCluster(whole) : waitFor(goal, target, timeoutMs, terminal))
    if (given.flag('json')) found = await withAllRebalances(found, target)
    const answers = given.flag('all') ? found.all : found.named
    const contradiction = disagreement(answers)
    const report = plainReport(answers, found.health)
    if (!given.flag('json')) printText(found, terminal, given.flag('all'), given.flag('verbose'))
    for (const answer of answers)
      if ('error' in answer) terminal.error(`${answer.error.code}: ${answer.node}: ${answer.error.message}`)
    if (contradiction !== undefined) terminal.error(`MEMBERSHIP_CONFLICT: ${contradiction}`)
    if (given.flag('json')) terminal.out(jsonLine(report))
    if (given.flag('exit-code')) return EXIT_BY_STATE[found.health.state]
    return report.ok ? EXIT.ok : EXIT.failed
  }
}
