/**
 * `waitFor`: runs the wait of `coterie status --wait` over a client's connections, with a deadline, a signal and
 * progress reports.
 *
 * Owns its timers and requests, until the wait ends.
 */
import { describeValue, unawaited, whenAborted } from '../../membership/base/index.ts'
import { type Clock, TimerSet } from '../../membership/environment/index.ts'
import type { Health, NodeReport } from '../admin/cluster-health.ts'
import { reportCluster, STATUS_TIMEOUT_MS } from '../admin/cluster-report.ts'
import { statusesIn } from '../admin/member-states.ts'
import { movementOf } from '../admin/movement.ts'
import { countUnsettled, type NodeStatus } from '../admin/status.ts'
import { type Inspection, isWaitGoal, WAIT_MS, waitForGoal, type WaitGoal, waitTimeout } from '../admin/wait.ts'
import { fromApplication } from '../base/caller-stack.ts'
import { hasTrait } from '../base/error-traits.ts'
import { StoreError } from '../base/errors.ts'
import { callSignal, optionChecks, refuseUnknownNames } from '../base/validation.ts'
import type { Runner } from './calls/runner.ts'
import { CALL_NAMES, callDeadlineMs } from './options.ts'

/** The options of `waitFor`. */
export interface WaitOptions {
  /**
   * The time limit for the whole wait, in milliseconds.
   * @default 300000 (5 minutes)
   */
  readonly deadlineMs?: number | undefined
  /** Ends the wait. A rebalance continues. */
  readonly signal?: AbortSignal | null | undefined
  /**
   * Called after each check of the cluster, including the last: up to four times per second. If it throws, the wait
   * rejects with that error. A promise that it returns is not awaited.
   */
  readonly onProgress?: ((progress: WaitProgress) => void) | undefined
}

/** The state of the cluster during `waitFor`. */
export interface WaitProgress {
  /** One line that says what the call is waiting for. In the last report, it is the summary of `health`. */
  readonly summary: string
  /** The number of partitions that have replicas left to move or rebuild, or that have no leader at the moment. */
  readonly partitionsLeft: number
  /** The estimated time until the moves are done, in milliseconds; absent if nothing moves or the rate is unknown. */
  readonly leftMs?: number
  /** The cluster's health, with advice for each problem. */
  readonly health: Health
  /** The status of each member that has responded. */
  readonly nodes: readonly NodeStatus[]
}

/** What an inspection may use. When the wait ends, the signal is aborted and the clock's timers are cancelled. */
export interface WaitScope {
  readonly clock: Pick<Clock, 'setTimer'>
  readonly signal: AbortSignal
}

interface WaitComponents {
  readonly clock: Clock
  /** Aborted when the client or node that waits has stopped. */
  readonly stopped: AbortSignal
  readonly stopError: () => StoreError
  readonly inspect: (scope: WaitScope) => Promise<Inspection>
}

/** @throws as `Client.waitFor` */
export async function waitForCluster(
  { clock, stopped, stopError, inspect }: WaitComponents,
  goal: WaitGoal,
  options: WaitOptions = {}
): Promise<Health> {
  const { deadlineMs, signal, onProgress } = checkArguments(goal, options)
  const abortError = (): StoreError =>
    new StoreError('STORE_ABORTED', 'the wait was aborted by its signal', { cause: signal!.reason })
  if (signal?.aborted === true) throw abortError()
  if (stopped.aborted) throw stopError()
  const ending = new AbortController()
  const timers = new TimerSet(clock)
  const scope: WaitScope = {
    signal: ending.signal,
    clock: { setTimer: (ms, fire) => (ending.signal.aborted ? () => {} : timers.set(ms, fire)) }
  }
  let summary = 'not every node has responded'
  const inspected = (found: Inspection, obstacle: string | undefined): void => {
    summary = obstacle ?? found.health.summary
    try {
      if (!ending.signal.aborted) onProgress?.(progressOf(found, summary))
    } catch (error) {
      throw fromApplication(error)
    }
  }
  const unlisten: (() => void)[] = []
  try {
    return await new Promise<Health>((resolve, reject) => {
      timers.set(deadlineMs, () => reject(waitTimeout(goal, deadlineMs, summary)))
      unlisten.push(whenAborted(stopped, () => reject(stopError())))
      if (signal !== undefined) unlisten.push(whenAborted(signal, () => reject(abortError())))
      const waiter = { clock: scope.clock, inspect: () => inspect(scope), inspected }
      waitForGoal(goal, waiter).then(({ health }) => resolve(health), reject)
    })
  } finally {
    ending.abort()
    timers.cancelAll()
    for (const stop of unlisten) stop()
  }
}

/**
 * Queries the members in the client's view, and refreshes that view for the next inspection if it is outdated.
 * @throws {StoreError} a refusal, such as STORE_FORBIDDEN, unless some member has returned its status
 */
export async function inspectMembers(runner: Runner, { clock, signal }: WaitScope): Promise<Inspection> {
  const ask = async (node: string): Promise<NodeReport> => {
    try {
      const status = await runner.ask(node, { kind: 'status' }, { deadlineMs: STATUS_TIMEOUT_MS, signal })
      return { node, status: status as NodeStatus }
    } catch (error) {
      if (!(error instanceof StoreError) || signal.aborted) throw error
      return { node, error }
    }
  }
  const view = runner.router.view!
  const { nodes, health } = await reportCluster(view, [], asked => Promise.all(asked.map(ask)), clock)
  const statuses = statusesIn(nodes)
  if (statuses.length === 0) {
    for (const report of nodes) if ('error' in report && hasTrait(report.error, 'refusal')) throw report.error
  }
  if (statuses.length === 0 || statuses.some(({ epoch }) => epoch > runner.router.view!.epoch)) {
    await runner.refresh(STATUS_TIMEOUT_MS).catch((error: unknown) => {
      // The health says so if no node responds.
      if (!(error instanceof StoreError) || error.code !== 'STORE_NO_SEED') throw error
    })
  }
  return { named: [], all: nodes, epoch: view.epoch, health }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
function checkArguments(
  goal: unknown,
  options: WaitOptions
): Pick<WaitOptions, 'onProgress'> & { readonly deadlineMs: number; readonly signal: AbortSignal | undefined } {
  if (!isWaitGoal(goal))
    optionChecks.fail(`the goal must be 'available', 'healthy' or 'balanced', not ${describeValue(goal)}`)
  if (options instanceof AbortSignal) optionChecks.fail('pass the signal as an option: waitFor(goal, { signal })')
  refuseUnknownNames(options, [...CALL_NAMES, 'onProgress'])
  const { deadlineMs, onProgress } = options
  if (onProgress !== undefined) optionChecks.callable(onProgress, 'onProgress', 'receives the progress')
  return {
    deadlineMs: callDeadlineMs({ deadlineMs }, WAIT_MS),
    signal: callSignal(options),
    onProgress: onProgress && unawaited('onProgress', onProgress)
  }
}

function progressOf({ all, health }: Inspection, summary: string): WaitProgress {
  const nodes = statusesIn(all)
  const { leftMs } = movementOf(nodes)
  return { summary, partitionsLeft: Math.max(0, countUnsettled(nodes)), ...(leftMs > 0 && { leftMs }), health, nodes }
}
