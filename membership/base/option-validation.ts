/** Validates the options of membership. Pure. */
import { checks, type Checks } from './validation.ts'
import type { Clock, Log, Random } from '../environment/environment.ts'
import { MembershipError } from './errors.ts'

/** Checks that throw MEMBERSHIP_INVALID_OPTIONS. */
export const optionChecks: Checks = Object.freeze(
  checks((problem, cause) => new MembershipError('MEMBERSHIP_INVALID_OPTIONS', problem, { cause }))
)

/**
 * Validates the members of an environment that are present.
 * @param prefix precedes their names in error messages, such as 'environment.'
 * @param checks determine the error; MEMBERSHIP_INVALID_OPTIONS by default
 */
export function checkEnvironment(
  { clock, random, log }: { readonly clock?: unknown; readonly random?: unknown; readonly log?: unknown },
  prefix = '',
  { object }: Checks = optionChecks
): void {
  if (clock !== undefined)
    object<Clock>(clock, `${prefix}clock`, 'a clock, such as createSystemClock() returns', [
      'now',
      'wallNow',
      'setTimer'
    ])
  if (random !== undefined)
    object<Random>(random, `${prefix}random`, 'a source of randomness, such as createSystemRandom() returns', [
      'next',
      'id'
    ])
  if (log !== undefined)
    object<Log>(log, `${prefix}log`, 'a log, such as createJsonLog() returns', ['debug', 'info', 'warn', 'error'])
}
