/**
 * The maximum key length that every node of a cluster can store.
 *
 * Some storage engines support shorter keys than others, and a key must fit on every node that may ever hold its
 * partition. A node with a lower limit publishes it in a metadata tag, and the whole cluster enforces the lowest limit
 * (agreed-state.ts).
 *
 * Pure.
 */
import type { Member, Metadata } from '../../membership/model/index.ts'
import { WIRE_LIMITS } from './client-messages.ts'
import { type KeyRange, prefixEnd } from './records/key-range.ts'

const TAG = 'coterie.key-bytes'

/** The tags that publish a node's key limit. Empty if the node supports the maximum. */
export const keyLimitTags = (keyBytesMax: number): Metadata['tags'] =>
  keyBytesMax < WIRE_LIMITS.keyBytesMax ? { [TAG]: String(keyBytesMax) } : {}

/** The lowest key limit of these members, in bytes. */
export function keyLimitOf(members: readonly Pick<Member, 'metadata'>[]): number {
  let limit: number = WIRE_LIMITS.keyBytesMax
  for (const {
    metadata: { tags }
  } of members) {
    const published = tags[TAG]
    // Ignores any value that Coterie would not have written.
    if (published !== undefined && /^[1-9]\d{0,3}$/.test(published)) limit = Math.min(limit, Number(published))
  }
  return limit
}

/**
 * Shortens a range bound to the limit, so that it still selects the same keys, provided that all keys respect the
 * limit. Null means unbounded.
 */
function shorten(bound: Uint8Array, keyBytesMax: number): Uint8Array | null {
  // A longer bound sorts after its truncation and before every other key that is greater.
  return bound.length <= keyBytesMax ? bound : prefixEnd(bound.subarray(0, keyBytesMax))
}

/** The same range, with bounds that fit into an engine with a low key limit. */
export function clampRange<Range extends KeyRange>(range: Range, keyBytesMax: number): Range {
  if (range.from.length <= keyBytesMax && (range.to?.length ?? 0) <= keyBytesMax) return range
  const from = shorten(range.from, keyBytesMax)
  // If `from` is null, no key follows the bound, so the range is empty.
  const last = range.from.subarray(0, keyBytesMax)
  return from === null
    ? { ...range, from: last, to: last }
    : { ...range, from, to: range.to === null ? null : shorten(range.to, keyBytesMax) }
}
