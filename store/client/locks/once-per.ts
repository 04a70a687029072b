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
import {
  BUILT_IN,
  CLAIM_SKEW_MS_MAX,
  type ClaimInput,
  type ClaimResult
} from '../../protocol/records/built-in-inputs.ts'
import { isTransient, RETRY_MS } from '../base/outages.ts'
import { JOBS, traced } from '../base/tracing.ts'
import { BACKGROUND } from '../calls/call.ts'
import { type CoordinationComponents, coordinationKey, type OnceOptions, type JobContext } from './coordination.ts'
import { OPTIONS } from '../requests/method-options.ts'

/**
 * A long wait checks the wall clock at this interval. Timers follow the monotonic clock, which drifts and stops during
 * a suspend.
 */
const WAIT_STEP_MS = 60_000
/** A clock that is wrong by more than this causes a warning. */
const WARNED_SKEW_MS = 60_000

interface Claim {
  readonly period: number
  readonly isOurs: boolean
  /** When to claim again although the period has not changed, by the monotonic clock. */
  readonly retryAt: number
}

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
  const runJob = bindContext((context: JobContext) =>
    traced(JOBS, { operation: 'oncePer', name }, async () => await job(context))
  )
  const id = random.id()
  let hasWarned = false

  const currentPeriod = (): number => Math.floor(clock.wallNow() / periodMs)

  /** Claims the current period, and retries through outages. */
  const claim = async (): Promise<Claim | undefined> => {
    while (!signal.aborted) {
      const [nowMs, sentAt] = [clock.wallNow(), clock.now()]
      const period = Math.floor(nowMs / periodMs)
      try {
        const input: ClaimInput = { key, claimant: `${id}.${period}`, periodMs, nowMs, canWait: true }
        const { value } = await run<ClaimResult>(`${BUILT_IN}claim`, input, { tag: key, signal, ...BACKGROUND })
        // To a request this late, the claims since then look like those of a wrong clock, so its period may have run.
        const isStale = clock.now() - sentAt > CLAIM_SKEW_MS_MAX && period !== currentPeriod()
        if (typeof value !== 'object') return { period, isOurs: value === true && !isStale, retryAt: Infinity }
        const { aheadMs, retryMs } = value
        if (Math.abs(aheadMs) > WARNED_SKEW_MS && !isStale && !hasWarned) {
          hasWarned = true
          warn(
            `this process's clock is ${Math.round(Math.abs(aheadMs) / 1000)} s ${aheadMs > 0 ? 'ahead of' : 'behind'} that of another, so the job '${name}' runs here only if the other does not run it: check the clocks`
          )
        }
        return { period, isOurs: false, retryAt: clock.now() + retryMs }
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
    let lastPeriod: number | undefined
    for (let claimed = await claim(); claimed !== undefined && !signal.aborted; claimed = await claim()) {
      if (claimed.isOurs && claimed.period !== lastPeriod) {
        lastPeriod = claimed.period
        try {
          await runJob({ period: claimed.period, signal })
        } catch (error) {
          throw fromApplication(error)
        }
      }
      const { period, retryAt } = claimed
      while (!signal.aborted && currentPeriod() === period && clock.now() < retryAt) {
        const leftMs = Math.min((period + 1) * periodMs - clock.wallNow(), retryAt - clock.now())
        await delay(clock, Math.min(WAIT_STEP_MS, Math.max(1, leftMs)), signal)
      }
    }
  } finally {
    for (const stop of unlisten) stop()
  }
  // If the caller has aborted the job as well as closing the client, stopping is not an error.
  if (isCancelled()) return
  keepFrames(signal.reason as StoreError)
  throw signal.reason as StoreError
}
