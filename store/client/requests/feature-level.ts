/** Tells whether the cluster's level has a feature. */
import { StoreError } from '../../base/errors.ts'
import { featureRefusal } from '../../protocol/cluster/levels.ts'
import type { CallOptions } from '../base/options.ts'
import type { Runner } from '../calls/runner.ts'
import { readState } from '../routing/router.ts'
import { awaitShared } from './records.ts'

/**
 * Returns the error for a cluster below the feature's level. It refreshes the view first, which may just be behind.
 * @throws {StoreError} as `Client.refresh`
 */
export async function refusalBelow(
  runner: Runner,
  level: number,
  feature: string,
  options: CallOptions
): Promise<StoreError | undefined> {
  if (runner.router.level >= level) return undefined
  const view = await awaitShared(runner, runner.refresh(runner.countdown(options)()), { signal: options.signal })
  const refusal = featureRefusal(readState(view).controls, level, feature)
  return refusal && new StoreError(refusal.code, refusal.message, { definite: true })
}

/**
 * Like `refusalBelow`, but throws the error.
 * @returns the options, with the time that is left
 * @throws {StoreError} the error of `refusalBelow`; as `Client.refresh`
 */
export async function requireLevel<Options extends CallOptions>(
  runner: Runner,
  level: number,
  feature: string,
  options: Options
): Promise<Options> {
  const remainingMs = runner.countdown(options)
  const refusal = await refusalBelow(runner, level, feature, options)
  if (refusal !== undefined) throw refusal
  return { ...options, deadlineMs: remainingMs() }
}
