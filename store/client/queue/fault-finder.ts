/**
 * Decides whose fault the error of a handler is (rule Q11).
 *
 * An error that only looks like an outage proves nothing: a short deadline passes in the same way whether the cluster
 * is healthy or silent. The worker then probes its cluster with an empty read at each leader.
 *
 * Owns the probe in flight, which the jobs of a worker share.
 */
import { StoreError } from '../../base/errors.ts'
import { type Blame, blamesFromNow, SLOW_MS, travelMs } from '../calls/blame.ts'
import { PURPOSE } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { type Fault, faultOf } from './job-errors.ts'

export type Judge = (thrown: unknown, interruption: StoreError | undefined) => Promise<Exclude<Fault, 'unproven'>>

export class FaultFinder {
  readonly #runner: Runner
  #probing: Promise<Blame | undefined> | undefined

  constructor(runner: Runner) {
    this.#runner = runner
  }

  /** Call it before a handler starts. Only what the cluster does from then on can excuse that run. */
  begin(): Judge {
    const runner = this.#runner
    const [blameOf, delaysBefore] = [blamesFromNow(runner.router.cluster), runner.delays]
    return async (thrown, interruption) => {
      const fault = faultOf(thrown, blameOf, interruption)
      if (fault !== 'either' && fault !== 'unproven') return fault
      // An outage that is over may have used up most of the deadline of a transaction.
      const wasDelayed = fault === 'either' || runner.delays > delaysBefore
      this.#probing ??= this.#probe().finally(() => (this.#probing = undefined))
      return (await this.#probing) ?? (wasDelayed ? 'either' : 'caller')
    }
  }

  /** Returns undefined if the cluster is healthy. */
  async #probe(): Promise<Blame | undefined> {
    const { router, roundTripMs } = this.#runner
    // As a renewal, the probe does not wait behind the calls of the handlers.
    const options = { deadlineMs: 2 * SLOW_MS + travelMs('lookup', roundTripMs), [PURPOSE]: 'renewal' } as const
    const blameOf = blamesFromNow(router.cluster)
    const groups = router.groupByLeader(Array.from({ length: router.partitions }, (_, partition) => partition))
    const reads = groups.map(([partition]) => this.#runner.perform({ kind: 'lookup' }, partition!, 0, options))
    const errors = (await Promise.allSettled(reads)).flatMap(read => (read.status === 'rejected' ? [read.reason] : []))
    if (errors.length === 0) return undefined
    return errors.some(error => error instanceof StoreError && blameOf(error) === 'cluster') ? 'cluster' : 'either'
  }
}
