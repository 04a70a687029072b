/**
 * Records whose fault a missed deadline is, where that is known. They all have one code, but a job must pay only for
 * those of its own handler.
 *
 * Owns a weak table, so that the errors look the same to users.
 */
import type { StoreError } from '../../errors.ts'

export type Blame = 'cluster' | 'caller' | 'unknown'

const blames = new WeakMap<StoreError, Blame>()

export function blamed(blame: Blame, error: StoreError): StoreError {
  blames.set(error, blame)
  return error
}

export const blameOf = (error: StoreError): Blame => blames.get(error) ?? 'unknown'
