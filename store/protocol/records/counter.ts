/**
 * The arithmetic of `increment`. For increments that share a command, the node and the client both apply it to the same
 * value: the node to get the value to store, and the client to get the result of each call. The same holds for an
 * increment in a transaction that reads the counter.
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { type FailedCondition, StoreError } from '../../base/errors.ts'

/** The value of a counter, the start of a value that is no integer, or null for a missing key. */
export type Count = number | string | null

export function countOf(text: string | undefined): Count {
  if (text === undefined) return null
  return text.trim() !== '' && Number.isSafeInteger(Number(text)) ? Number(text) : text.slice(0, 50)
}

/** Like `countOf`, for a stored value. */
export const countIn = (value: Uint8Array | null | undefined): Count =>
  countOf(value == null ? undefined : asBuffer(value).toString())

export const storedCount = (count: number): Buffer => Buffer.from(String(count))

/** Returns undefined if `by` cannot be added, and null if the floor stops a decrement of a missing key at 0. */
export function sumOf(count: Count, by: number, floor = -Infinity): number | null | undefined {
  if (typeof count === 'string' || !Number.isSafeInteger(by)) return undefined
  // Adding 0 turns -0 into 0.
  const sum = Math.max(floor, (count ?? 0) + by) + 0
  if (count === null && by < 0 && sum === 0) return null
  return Number.isSafeInteger(sum) ? sum : undefined
}

/**
 * Returns the value of a key after an increment.
 * @throws {StoreError} STORE_INVALID_VALUE
 */
export function incremented(key: Uint8Array, value: Uint8Array | undefined, by: number): Buffer {
  const sum = sumOf(countIn(value), by)
  if (sum == null) throw cannotAdd(key, by)
  return storedCount(sum)
}

/**
 * The version with which a leader reports an increment that it cannot add, as a failed condition. Any other failure
 * that names an increment has the version 0.
 */
export const UNADDABLE_VERSION = 1

/** The message names the key instead of the value, because errors end up in logs and traces. */
export function cannotAdd(key: Uint8Array, by: number, failed?: FailedCondition): StoreError {
  const name = JSON.stringify(asBuffer(key).toString().slice(0, 100))
  const message = `${by} cannot be added to the key ${name}, because a counter must be an integer below 2^53`
  return new StoreError('STORE_INVALID_VALUE', message, { failed })
}
