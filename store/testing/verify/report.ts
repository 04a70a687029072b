/**
 * Builds the report of `coterie verify`: the problems found, and how much was checked. The fields of `VerifyReport` are
 * the command's `--json` output, so their names must not change.
 *
 * Pure.
 */
import { plainCount } from '../../../membership/base/index.ts'
import type { NodeStatus } from '../../health/status.ts'
import type { ChurnEvent } from './churn.ts'
import type { HistoryOperation } from './history.ts'
import type { IndexReport } from './index-workload.ts'
import type { ReplicaComparison } from './replica-comparison.ts'
import type { CoordinationWorkload } from './coordination-workload.ts'
import type { UpgradeReport } from './rolling-upgrade.ts'
import type { WorkersReport } from './worker-workload.ts'
import type { WorkloadResult } from './workload.ts'

export interface VerifyReport {
  readonly ok: boolean
  /** One sentence per problem. */
  readonly problems: readonly string[]
  readonly seed: number
  /** How often each churn event happened. */
  readonly events: Readonly<Record<ChurnEvent, number>>
  readonly rounds: number
  readonly operations: number
  readonly succeeded: number
  /** Acknowledged puts with a TTL. */
  readonly expiring: number
  /** Conditional calls that were applied. */
  readonly conditionsHeld: number
  /** Conditional calls that were rejected. */
  readonly conditionsFailed: number
  /** Completed scans. */
  readonly scans: number
  /** Acknowledged transactions that involved several keys. */
  readonly transactions: number
  /** Lock acquisitions and won elections. */
  readonly locks: number
  /** Numbers drawn from the shared counter. */
  readonly counted: number
  /** Runs of the periodic job. */
  readonly jobs: number
  readonly failedDefinite: number
  readonly failedIndefinite: number
  readonly errors: Readonly<Record<string, number>>
  /** The longest interval in which no operation succeeded. */
  readonly longestGapMs: number
  readonly epochs: number
  readonly moves: number
  readonly duplicates: number
  /** Replicas that were on disk at the end and were compared. */
  readonly copies: number
  /** Values in the compared replicas. */
  readonly values: number
  /** Present with `--churn`. */
  readonly workers?: WorkersReport
  /** Present with `--churn`. */
  readonly index?: IndexReport
  /** Present with `--upgrade-from`. */
  readonly upgrade?: UpgradeReport
}

/** The input to `reportOf`. */
export interface VerifyFindings {
  readonly seed: number
  readonly events: VerifyReport['events']
  readonly rounds: readonly WorkloadResult[]
  readonly transactions: number
  /** The final status of each node, taken after the cluster became idle. */
  readonly statuses: readonly NodeStatus[]
  readonly disks: ReplicaComparison
  readonly coordination: Pick<CoordinationWorkload, 'locks' | 'counted' | 'jobs'>
  /** Problems found during the run. */
  readonly problems: readonly string[]
}

const isExpiring = ({ expiresAfter, end }: HistoryOperation): boolean => expiresAfter !== undefined && end !== undefined
const isAppliedCondition = ({ expected, end }: HistoryOperation): boolean => expected !== undefined && end !== undefined
/** A call whose condition failed is recorded as a get of the value that it observed. */
const isFailedCondition = ({ kind, call, end }: HistoryOperation): boolean =>
  kind === 'get' && call?.action.endsWith('If') === true && end !== undefined
const isScan = ({ call, end }: HistoryOperation): boolean =>
  call?.action.startsWith('scan') === true && end !== undefined

/** Counts the calls that have at least one matching operation. */
const calls = (history: readonly HistoryOperation[], matching: (operation: HistoryOperation) => boolean): number =>
  new Set(history.filter(matching).map(({ call }) => call?.number)).size

export function reportOf(findings: VerifyFindings): VerifyReport {
  const { seed, events, rounds, transactions, statuses, disks, coordination, problems } = findings
  const count = (of: (round: WorkloadResult) => number): number => rounds.reduce((total, round) => total + of(round), 0)
  const errors: Record<string, number> = {}
  for (const round of rounds)
    for (const [code, times] of Object.entries(round.errors)) errors[code] = (errors[code] ?? 0) + times
  const succeeded = count(round => round.succeeded)
  const failedDefinite = count(round => round.failedDefinite)
  const failedIndefinite = count(round => round.failedIndefinite)
  const rebalanceStats = statuses.flatMap(({ rebalances }) => rebalances)
  const duplicates = rebalanceStats.reduce((sum, stats) => sum + stats.duplicates, 0)
  const all = [
    ...problems,
    ...(duplicates > 0 ? [`${plainCount(duplicates, 'transfer')} ran twice`] : []),
    ...(new Set(statuses.map(({ placementDigest }) => placementDigest)).size > 1
      ? ['the nodes have different placements']
      : []),
    ...disks.problems.map(problem => `disks: ${problem}`),
    ...(succeeded === 0 ? ['no operation succeeded'] : [])
  ]
  return {
    ok: all.length === 0,
    problems: all,
    seed,
    events,
    rounds: rounds.length,
    operations: succeeded + failedDefinite + failedIndefinite,
    succeeded,
    expiring: count(({ history }) => history.filter(isExpiring).length),
    conditionsHeld: count(({ history }) => calls(history, isAppliedCondition)),
    conditionsFailed: count(({ history }) => calls(history, isFailedCondition)),
    scans: count(({ history }) => calls(history, isScan)),
    transactions,
    locks: coordination.locks,
    counted: coordination.counted,
    jobs: coordination.jobs,
    failedDefinite,
    failedIndefinite,
    errors,
    longestGapMs: Math.round(Math.max(0, ...rounds.map(({ longestGapMs }) => longestGapMs))),
    epochs: statuses[0]!.epoch,
    moves: rebalanceStats.reduce((total, stats) => total + stats.done, 0),
    duplicates,
    copies: disks.copies,
    values: disks.values
  }
}
