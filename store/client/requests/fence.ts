/**
 * A fence is a check of an internal record that is added to a commit, so that the writes take effect only while their
 * author still holds a lock, a job or a session. The check is an ordinary step of the transaction. It therefore
 * involves no clock, and the record cannot change hands between the check and the commit (rules X2 and F2).
 */
import type { TransactionStep } from '../../protocol/client-messages.ts'
import type { CallOptions } from '../base/options.ts'
import type { Runner } from '../calls/runner.ts'

export type FenceCheck = TransactionStep & { readonly kind: 'check' }

export interface Fence {
  /** Fences with the same id are interchangeable, and a commit checks only one of them. */
  readonly id?: string
  /** @throws {StoreError} if the fence is known to be lost */
  check(runner: Runner): FenceCheck
  /**
   * Finds out why a check has failed.
   * @returns true if the commit should be repeated, and false if the record is unchanged
   * @throws {StoreError} if the fence is lost
   */
  refresh(runner: Runner, failed: FenceCheck, options: CallOptions): Promise<boolean>
}
