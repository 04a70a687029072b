/**
 * Encodes an increment of a transaction or a batch. abstract-level does not know it, so hooks and `write` events do not
 * see it.
 *
 * Pure.
 */
import { optionChecks } from '../../base/validation.ts'
import type { IncrementStep } from '../../protocol/client-messages.ts'

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export const checkedBy = (by: unknown = 1): number =>
  optionChecks.integer(by, 'by', -Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)

/**
 * @param key the stored key. It is copied, because the caller may reuse its bytes.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export const incrementStep = (key: Uint8Array, by: unknown): IncrementStep => ({
  kind: 'increment',
  key: Buffer.from(key),
  // Adding 0 turns -0 into 0.
  by: checkedBy(by) + 0
})
