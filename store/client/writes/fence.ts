/**
 * A fence is a check of an internal record that is added to a commit, so that the writes take effect only while their
 * author still holds a lock, a job or a session. The check is an ordinary step of the transaction. It therefore
 * involves no clock, and the record cannot change between the check and the commit (rule X2).
 */
import { optionChecks } from '../../validation.ts'
import type { TransactionStep } from '../../protocol/client-messages.ts'
import type { CallOptions, FenceOptions, UnknownOptionListener } from '../options.ts'
import type { Runner } from '../calls/runner.ts'

export type FenceCheck = TransactionStep & { readonly kind: 'check' }

export interface Fence {
  /** @throws {StoreError} if the fence is known to be lost */
  check(runner: Runner): FenceCheck
  /**
   * Finds out why a check has failed.
   * @returns true if the commit should be repeated, and false if the record is unchanged
   * @throws {StoreError} if the fence is lost
   */
  refresh(runner: Runner, failed: FenceCheck, options: CallOptions): Promise<boolean>
}

/** The property under which a held lock has its fence. Locks may come from another copy of this package. */
export const FENCE = Symbol.for('coterie.fence')

const NO_FENCES: ReadonlySet<Fence> = new Set()

/**
 * Returns the fences in the options of a call and of its operations.
 * @param onUnknown receives a value that is not a lock. Writes accept one, because it may be meant for a hook.
 * @throws {StoreError} STORE_INVALID_OPTIONS for such a value, if there is no `onUnknown`
 */
export function fencesOf(
  all: readonly (FenceOptions | undefined)[],
  onUnknown?: UnknownOptionListener
): ReadonlySet<Fence> {
  let fences: Set<Fence> | undefined
  for (const options of all) {
    const lock: unknown = options?.lock
    if (lock == null || lock === false) continue
    const fence = (lock as { readonly [FENCE]?: Fence })[FENCE]
    if (fence !== undefined) (fences ??= new Set()).add(fence)
    else if (onUnknown !== undefined) onUnknown('lock', lock)
    else optionChecks.fail('the option lock must be the object that db.lock() or db.elect() has returned')
  }
  return fences ?? NO_FENCES
}
