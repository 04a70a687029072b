/** Argument checks that throw `RingError`. Pure. */
import { checks, type Checks, misspelledNameProblem, describeValue } from '../membership/base/index.ts'
import { RingError } from './errors.ts'

export { misspelledNameProblem, describeValue }

/** Checks that throw RING_INVALID_OPTIONS. */
export const optionChecks: Checks = Object.freeze(
  checks((problem, cause) => new RingError('RING_INVALID_OPTIONS', problem, { cause }))
)

/** Checks that throw RING_INVALID_CONFIGURATION. */
export const configurationChecks: Checks = Object.freeze(
  checks((problem, cause) => new RingError('RING_INVALID_CONFIGURATION', problem, { cause }))
)

/** The elements of any iterable other than a string. Undefined and null count as empty. */
export function elementsOf<Element>(value: Iterable<Element> | undefined, what: string): readonly Element[] {
  const given: unknown = value ?? []
  if (typeof given !== 'object' || !(Symbol.iterator in (given as object)))
    return optionChecks.fail(`${what} must be a list, not ${describeValue(given)}`)
  return [...(given as Iterable<Element>)]
}

/** @throws {RingError} RING_INVALID_OPTIONS */
export function checkPlacement(placement: unknown, what: string): void {
  optionChecks.object(placement, what, 'a placement', ['seats', 'seatEpochs', 'partitionsOf'])
}

/** @throws {RingError} RING_INVALID_OPTIONS */
export function checkStrategy(strategy: unknown, what: string): void {
  optionChecks.object(strategy, what, 'a strategy, such as foldPlacement or one that choosingPlacement returns', [
    'first',
    'next',
    'encode',
    'decode'
  ])
}
