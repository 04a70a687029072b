/**
 * Runs a job once per period, in the process that claims the period first (../../server/commands/built-in/claim.ts).
 *
 * Owns a timer, and listeners on the signals that stop it.
 */
import { bindContext, BoundAbortController, delay } from '../../../membership/environment/index.ts'
import { whenAborted } from '../../../membership/base/index.ts'
import { callSignal, optionChecks } from '../../base/validation.ts'
import { forCaller, fromApplication, keepFrames } from '../../base/caller-stack.ts'
import { StoreError } from '../../base/errors.ts'
import { BUILT_IN, type ClaimInput } from '../../protocol/records/built-in-inputs.ts'
import { isTransient, RETRY_MS } from '../base/outages.ts'
import { BACKGROUND } from '../calls/call.ts'
import { type CoordinationComponents, coordinationKey, type OnceOptions, type JobContext } from './coordination.ts'
import { OPTIONS } from '../requests/method-options.ts'

/**
 * A long wait checks the wall clock at this interval. Timers follow the monotonic clock, which drifts and stops during
 * a suspend.
 */
const WAIT_STEP_MS = 60_000
/** A claim that is further in the future than this causes a warning. */
const CLOCK_SKEW_MS_MAX = 60_000

/** Returns when the signal is aborted. @throws as `Client.oncePer` */
export async function runOnce(
  components: CoordinationComponents,
  name: string,
  periodMs: number,
  job: (context: JobContext) => unknown,
  options?: OnceOptions
): Promise<void> {
  const { clock, random, run, closing, warn } = components
  OPTIONS.oncePer.check(options)
  const key = coordinationKey('once', name)
  optionChecks.integer(periodMs, 'periodMs', 100, Number.MAX_SAFE_INTEGER)
  if (typeof job !== 'function') optionChecks.fail('the job must be a function')
  const given = callSignal(options)
  const isCancelled = (): boolean => given?.aborted === true
  if (isCancelled()) return
  const ending = new BoundAbortController()
  const { signal } = ending
  const runJob = bindContext(job)
  const id = random.id()
  let hasWarned = false

  /** Claims the current period, and retries through outages. */
  const claim = async (): Promise<{ readonly period: number; readonly isOurs: boolean } | undefined> => {
    while (!signal.aborted) {
      const nowMs = clock.wallNow()
      const period = Math.floor(nowMs / periodMs)
      try {
        const input: ClaimInput = { key, claimant: `${id}.${period}`, periodMs, nowMs }
        const { value } = await run<true | number>(`${BUILT_IN}claim`, input, { tag: key, signal, ...BACKGROUND })
        if (value !== true && value > clock.wallNow() + CLOCK_SKEW_MS_MAX && !hasWarned) {
          hasWarned = true
          warn(
            `the job '${name}' was last claimed ${Math.round((value - nowMs) / 1000)} s in the future, and will not run here until then: check the clocks`
          )
        }
        return { period, isOurs: value === true }
      } catch (error) {
        if (!signal.aborted && !isTransient(error)) throw error
        await delay(clock, RETRY_MS, signal)
      }
    }
    return undefined
  }

  const unlisten = [
    whenAborted(closing, () => {
      ending.abort(new StoreError('STORE_CLOSED', 'the client was closed'))
    }),
    // A copy, because other calls get the same error.
    components.onLockout(error => ending.abort(forCaller(error)))
  ]
  if (given !== undefined)
    unlisten.push(
      whenAborted(given, () => {
        ending.abort(given.reason)
      })
    )
  try {
    // The cluster grants a period to the same claimant again, so guard against a wall clock that steps back.
    let lastPeriod = -1
    for (let claimed = await claim(); claimed !== undefined && !signal.aborted; claimed = await claim()) {
      if (claimed.isOurs && claimed.period > lastPeriod) {
        lastPeriod = claimed.period
        try {
          await runJob({ period: claimed.period, signal })
        } catch (error) {
          throw fromApplication(error)
        }
      }
      const nextMs = (claimed.period + 1) * periodMs
      while (!signal.aborted && clock.wallNow() < nextMs)
        await delay(clock, Math.min(WAIT_STEP_MS, nextMs - clock.wallNow()), signal)
    }
  } finally {
    for (const stop of unlisten) stop()
  }
  // If the caller has aborted the job as well as closing the client, stopping is not an error.
  if (isCancelled()) return
  keepFrames(signal.reason as StoreError)
  throw signal.reason as StoreError
}
