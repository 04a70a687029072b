/** Validates an environment that a user has supplied. Pure. */
import type { Checks } from '../base/validation.ts'
import type { Clock, Log, Random } from './environment.ts'
import { optionChecks } from '../base/option-validation.ts'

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
