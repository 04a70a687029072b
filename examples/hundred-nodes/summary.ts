/**
 * The final summary: the measurements, any failed checks, and pointers to the docs.
 *
 * Pure.
 */
import type { Cluster } from './cluster.ts'
import type { Change, Formation, Loaded } from './phases.ts'

/** A phase's result, with the CPU time of all nodes and the client, including the verification of the keys. */
export type Metered<Result> = Result & { readonly cpuSeconds: number }

export interface Summary {
  /** True if there were no problems. */
  readonly ok: boolean
  readonly problems: readonly string[]
  /** Number of nodes that formed the cluster. */
  readonly nodes: number
  /** The `--speed`. All times except `cpuSeconds` are by the scaled clock. */
  readonly speed: number
  readonly formation: Metered<Formation>
  readonly load: Metered<Loaded>
  readonly join: Metered<Change>
  readonly crash: Metered<Change>
  /** True if no two nodes ever had different configurations in the same epoch. */
  readonly sameConfigurationsEverywhere: boolean
  readonly totalMs: number
}

/**
 * Nodes that join or crash together should cause one view change. Allow this many more, for members that notice late.
 */
const LATE_CHANGES_MAX = 1

/**
 * Checks that no two nodes had different configurations in the same epoch, that no node went back to an earlier epoch,
 * and that all live nodes end with the same configuration. A node may skip epochs if it was wrongly removed and
 * rejoined.
 */
export function sameConfigurations(cluster: Cluster): boolean {
  const ids = new Map<number, string>()
  for (const {
    history: { configurations }
  } of cluster.nodes) {
    for (const [index, { epoch, id }] of configurations.entries()) {
      if (index > 0 && epoch <= configurations[index - 1]!.epoch) return false
      if ((ids.get(epoch) ?? id) !== id) return false
      ids.set(epoch, id)
    }
  }
  return new Set(cluster.live.map(node => node.history.last?.id)).size === 1
}

function problemsOf(name: string, change: Change): string[] {
  const { nodes, groups, viewChanges, distinctSizes, plan, lost, unreadable, violations, unavailablePartitions } =
    change
  const problems: [boolean, string][] = [
    [
      viewChanges > groups + LATE_CHANGES_MAX,
      `${viewChanges} view changes, of sizes ${distinctSizes.join(' ')}, for ${groups} groups of nodes`
    ],
    [nodes > 0 && viewChanges === 0, 'no view change'],
    [plan.rebalances !== viewChanges, `${plan.rebalances} rebalances for ${viewChanges} view changes`],
    [plan.duplicates > 0, `${plan.duplicates} moves done twice`],
    [
      plan.moves !== plan.done + plan.superseded,
      `of ${plan.moves} moves ${plan.done} were done and ${plan.superseded} superseded`
    ],
    [lost > 0, `${lost} keys lost`],
    [unreadable > 0, `${unreadable} keys unreadable`],
    [violations > 0, `${violations} wrong reads`],
    [unavailablePartitions > 0, `${unavailablePartitions} partitions unavailable`]
  ]
  return problems.filter(([isProblem]) => isProblem).map(([, text]) => `${name}: ${text}`)
}

export function summarize(measured: Omit<Summary, 'ok' | 'problems'>): Summary {
  const { formation, load, join, crash, sameConfigurationsEverywhere } = measured
  const problems = [
    ...(formation.configurations > 1 ? [`formation: ${formation.configurations} configurations instead of one`] : []),
    ...(load.failed > 0 ? [`load: ${load.failed} keys could not be written`] : []),
    ...(load.verified < load.keys ? [`load: only ${load.verified} of ${load.keys} keys were correct`] : []),
    ...problemsOf('join', join),
    ...problemsOf('crash', crash),
    ...(sameConfigurationsEverywhere ? [] : ['nodes disagree about configurations'])
  ]
  return { ok: problems.length === 0, problems, ...measured }
}

const seconds = (ms: number): string => `${(ms / 1000).toFixed(2)} s`
const cpu = ({ cpuSeconds }: Metered<unknown>): string => seconds(cpuSeconds * 1000)
const count = (value: number): string => value.toLocaleString('en-US')

const sizesOf = ({ distinctSizes: sizes }: Change): string =>
  sizes.length > 3 ? `${sizes[0]!} to ${sizes.at(-1)!}` : sizes.join(' ') || '-'

/** The summary as a table. */
export function formatSummary(summary: Summary, crashedSize: number): string {
  const { nodes, formation, load, join, crash, sameConfigurationsEverywhere, ok, problems, totalMs } = summary
  const row = (label: string, ...cells: string[]): string =>
    `  ${label.padEnd(36)}${cells.map(cell => `  ${cell}`.padStart(20)).join('')}`
  const both = (label: string, cell: (change: Change) => string): string => row(label, cell(join), cell(crash))
  const rate = (keys: number, ms: number): string => `${count(Math.round((keys / Math.max(ms, 1)) * 1000))} keys/s`
  return [
    '',
    row(`${nodes} nodes`, 'formation', 'load'),
    row('time', seconds(formation.ms), `${seconds(load.writeMs)} + ${seconds(load.readMs)}`),
    row('CPU time', cpu(formation), cpu(load)),
    row('view changes, sizes', `${formation.configurations}, ${formation.distinctSizes.join(' ')}`, ''),
    row('keys written, verified', '', `${count(load.keys)}, ${count(load.verified)}`),
    row('write throughput', '', rate(load.keys, load.writeMs)),
    row('read throughput', '', rate(load.verified, load.readMs)),
    '',
    row('', `${join.nodes} join`, `${crash.nodes} crash`),
    both('converged after', change => seconds(change.convergedMs)),
    both('view changes, sizes', change => `${change.viewChanges}, ${sizesOf(change)}`),
    both('balanced after', change => seconds(change.balancedMs)),
    both('CPU time until balanced', change => seconds(change.changeCpuSeconds * 1000)),
    both('client operations meanwhile', change => count(change.writes + change.reads)),
    both('moves planned, lower bound', ({ plan }) => `${count(plan.moves)}, ${count(plan.lowerBound)}`),
    both(
      'moves done, superseded, duplicated',
      ({ plan }) => `${count(plan.done)}, ${count(plan.superseded)}, ${count(plan.duplicates)}`
    ),
    both('replicas copied, minimum', ({ plan }) => `${count(plan.copies)}, ${count(plan.minimum)}`),
    both('bytes moved', ({ plan }) => count(plan.bytes)),
    both('traffic: writes, reads', change => `${count(change.writes)}, ${count(change.reads)}`),
    both('failed: definite, unknown outcome', change => `${change.failedDefinite}, ${change.failedIndefinite}`),
    both(
      'longest write gap: affected, other',
      change => `${change.longestGapMs} ms, ${change.longestGapElsewhereMs} ms`
    ),
    both('wrong reads', change => count(change.violations)),
    both('keys verified, lost', change => `${count(change.verified)}, ${count(change.lost)}`),
    both(
      'that check: time, CPU time',
      change => `${seconds(change.checkMs)}, ${seconds(change.checkCpuSeconds * 1000)}`
    ),
    both('partitions unavailable', change => count(change.unavailablePartitions)),
    '',
    `  ${sameConfigurationsEverywhere ? 'Every node saw the same configurations' : 'NODES SAW DIFFERENT CONFIGURATIONS'}; ${crashedSize} nodes were alive at the end. It took ${seconds(totalMs)}.`,
    ...(summary.speed === 1 ? [] : [`  Times other than CPU time are by the clock of --speed ${summary.speed}.`]),
    ...(ok ? ['  All checks passed.'] : ['', '  PROBLEMS:', ...problems.map(problem => `    ${problem}`)]),
    ''
  ].join('\n')
}

export const WHERE_NEXT = `Where to go next
  store/docs/getting-started.md             start your own three-node cluster
  store/docs/guides/reading-and-writing.md  read and write data
  store/docs/operations/deploy.md           run a cluster in production
  store/docs/internals/overview.md          follow one put, one crash and one join through the code
  examples/README.md                        smaller programs to copy from
  npm start -- --help                       rerun with more nodes, more keys, or one process per node
`
