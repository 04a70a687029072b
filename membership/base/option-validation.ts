/** Validates the options of membership. Pure. */
import { checks, type Checks } from './validation.ts'
import { MembershipError } from './errors.ts'

/** Checks that throw MEMBERSHIP_INVALID_OPTIONS. */
export const optionChecks: Checks = Object.freeze(
  checks((problem, cause) => new MembershipError('MEMBERSHIP_INVALID_OPTIONS', problem, { cause }))
)
