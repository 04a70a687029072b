/** The argument checks shared by all layers, set up to throw the store's errors. Pure. */
import { checks, type Checks } from '../../membership/base/index.ts'
import { StoreError } from './errors.ts'

export { checks, type Checks }

/** Checks of a user's options. They throw STORE_INVALID_OPTIONS. */
export const optionChecks: Checks = Object.freeze(
  checks((problem, cause) => new StoreError('STORE_INVALID_OPTIONS', problem, { cause }))
)

/**
 * Rejects unknown option names, because a misspelled option would otherwise be ignored silently. An undefined options
 * object is accepted.
 * @throws {StoreError} STORE_INVALID_OPTIONS, with a list of the known names
 */
export const refuseUnknownNames = optionChecks.names

/**
 * Returns the `signal` option of a call; undefined if it is absent or null.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export const callSignal = (options: { readonly signal?: unknown } | undefined): AbortSignal | undefined =>
  optionChecks.signal(options?.signal)
