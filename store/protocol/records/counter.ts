/**
 * The arithmetic of `increment`. For increments that share a command, the node and the client both apply it to the same
 * value: the node to get the value to store, and the client to get the result of each call.
 *
 * Pure.
 */
import { StoreError } from '../../base/errors.ts'

/** The value of a counter, or the start of a value that is no integer. */
export type Count = number | string

export const countOf = (text = '0'): Count =>
  text.trim() !== '' && Number.isSafeInteger(Number(text)) ? Number(text) : text.slice(0, 50)

/** Returns undefined if `by` cannot be added. */
export const sumOf = (count: Count, by: number): number | undefined =>
  typeof count === 'number' && Number.isSafeInteger(count + by) ? count + by : undefined

export const cannotAdd = (count: Count, by: number): StoreError =>
  new StoreError(
    'STORE_INVALID_VALUE',
    `the key has the value '${count}': ${by} cannot be added, because a counter must be an integer below 2^53`
  )
