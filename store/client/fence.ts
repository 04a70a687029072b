/**
 * A fence is a check of an internal record that is added to a commit, so that the writes take effect only while their
 * author still holds a lock, a job or a session. The check is an ordinary step of the transaction. It therefore
 * involves no clock, and the record cannot change between the check and the commit (rule X2).
 */
import { optionChecks } from '../checks.ts'
import type { TransactionStep } from '../protocol/client-messages.ts'
import type { CallOptions, FenceOptions, UnknownOptionListener } from './options.ts'
import type { Runner } from './runner.ts'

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

/** The option with which a sublevel says that it has prewrite hooks. */
export const HOOKED = Symbol('hooked')

/** abstract-level offers `noop` to its users, but does not declare it. */
export const hasHooks = ({ hooks }: { readonly hooks: { readonly prewrite: object } }): boolean =>
  !(hooks.prewrite as { readonly noop: boolean }).noop

/**
 * Returns the fence of the option `lock`. Release 0.2.0 ignored that option, so another value is refused only if it is
 * evidently an attempt at fencing.
 * @param mayBeForeign true if hooks see the option, or if it is a field of an operation
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
function fenceOf(lock: unknown, mayBeForeign: boolean, onUnknown?: UnknownOptionListener): Fence | undefined {
  if (lock == null || lock === false) return undefined
  const { [FENCE]: fence, token, signal } = lock as { [FENCE]?: Fence; token?: unknown; signal?: unknown }
  if (fence !== undefined) return fence
  if (lock instanceof Promise) return optionChecks.fail('the option lock is a promise: await db.lock() first')
  const isCopy = typeof token === 'number' && signal !== undefined
  const isNameOrToken = !mayBeForeign && (typeof lock === 'string' || typeof lock === 'number')
  if (onUnknown === undefined || isCopy || isNameOrToken)
    return optionChecks.fail('the option lock must be the object that db.lock() or db.elect() has returned')
  onUnknown('lock', lock)
  return undefined
}

const NO_FENCES: ReadonlySet<Fence> = new Set()

/**
 * Returns the fences in the options of a call and of its operations.
 * @param foreign if absent, any other value is refused
 * @throws as `fenceOf`
 */
export function fencesOf(
  options: FenceOptions | undefined,
  operations: readonly FenceOptions[] = [],
  foreign?: { readonly isHooked: boolean; readonly onUnknown: UnknownOptionListener }
): ReadonlySet<Fence> {
  const own = fenceOf(options?.lock, foreign?.isHooked === true, foreign?.onUnknown)
  let fences = own === undefined ? undefined : new Set([own])
  for (const { lock } of operations) {
    const fence = fenceOf(lock, true, foreign?.onUnknown)
    if (fence !== undefined) (fences ??= new Set()).add(fence)
  }
  return fences ?? NO_FENCES
}
