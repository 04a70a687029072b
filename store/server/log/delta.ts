/**
 * Builds deltas. A delta catches up a replica when the log still has the keys that changed during its absence, but no
 * longer their values.
 *
 * A delta from index `from` holds the later entries without values and, for each key that they change, its current
 * value or its deletion. The receiver installs the delta in one atomic batch, so its data is always a prefix of the
 * history (rule S2).
 *
 * Writes continue while the values are read. The disk reflects all entries up to `to` when the read starts, and may
 * reflect any later entry. So for a key that changed after `to`, the value in the log overrides the value that was read
 * (rule S6).
 *
 * Pure.
 */
import { keyText } from '../../protocol/records/key-range.ts'
import type { ReplicaData } from './replica-data.ts'
import type { Item, StoredValues } from './item-block.ts'
import { changedKeysOf, type Entry, KEYS_ONLY_BYTES_MAX, keysOnlyBytes, totalBytes, withoutValues } from './entries.ts'

/**
 * Maximum number of keys in a delta. A message may hold a million MessagePack values and each item takes nine, which a
 * byte limit alone does not enforce.
 */
const DELTA_KEYS_MAX = 20_000

/** A delta whose values are being read. */
export interface DeltaPlan {
  readonly from: number
  /** All entries up to this index are applied. */
  readonly to: number
  /** The keys changed by the entries in `(from, to]`. */
  readonly keys: readonly Uint8Array[]
  /** The entries in `(from, to]`, without values. */
  readonly entries: readonly Entry[]
}

export interface Delta {
  readonly from: number
  /** All entries after `from`, without values. */
  readonly entries: readonly Entry[]
  readonly items: readonly Item[]
  readonly removed: readonly Uint8Array[]
}

/**
 * Plans the reads for a replica that has all entries up to `from`. Returns undefined if a full transfer is needed
 * instead: the log no longer has all changed keys, the delta would not fit in one message, or its values would exceed
 * `bytesMax`.
 * @param older the evicted entries after `from`, as read from disk
 */
export function planDelta(
  data: ReplicaData,
  from: number,
  bytesMax: number,
  older: readonly Entry[] = []
): DeltaPlan | undefined {
  const to = Math.max(data.applied, from)
  if (from < data.log.compactedIndex || to > data.commit) return undefined
  const read = from + older.length
  if (read < data.log.archivedIndex || (older[0]?.seq ?? from + 1) !== from + 1) return undefined
  const entries: Entry[] = []
  const keys = new Map<string, Uint8Array>()
  let [bytes, keysOnlyTotal] = [0, 0]
  for (let seq = to; seq > from; seq--) {
    // An entry with many keys has lost them if it was read from disk.
    const entry = data.log.entry(seq) ?? older[seq - from - 1]!
    const changed = changedKeysOf(entry)
    if (changed === undefined) return undefined
    let last = false
    for (const key of changed.keys) {
      const name = keyText(key)
      if (keys.has(name)) continue
      keys.set(name, key)
      last = true
    }
    // An entry whose keys were all overwritten later contributes no values.
    if (last) bytes += changed.bytes
    keysOnlyTotal += keysOnlyBytes(entry)
    entries.push(withoutValues(entry))
    if (bytes > bytesMax || keysOnlyTotal > KEYS_ONLY_BYTES_MAX || keys.size > DELTA_KEYS_MAX) return undefined
  }
  return { from, to, keys: [...keys.values()], entries: entries.reverse() }
}

/**
 * Builds the delta from the values that were read. It ends at the current commit index. Returns undefined if compaction
 * has meanwhile removed something that it needs, or if new writes have made it too large.
 */
export function composeDelta(
  data: ReplicaData,
  { from, to, keys, entries: planned }: DeltaPlan,
  values: StoredValues,
  bytesMax: number
): Delta | undefined {
  if (from < data.log.compactedIndex || to < data.log.valuesCompactedIndex || to < data.log.archivedIndex)
    return undefined
  const found = new Map<
    string,
    { key: Uint8Array; seq: number; value: Uint8Array | null; expires: number | undefined }
  >()
  keys.forEach((key, index) => {
    const item = values[index]
    found.set(keyText(key), { key, seq: item?.seq ?? to, value: item?.value ?? null, expires: item?.expires })
  })
  // The values may reflect any committed entry after `to`, so the delta must include all of these entries.
  const later = data.log.slice(to + 1, Infinity, Infinity, data.commit)
  if (totalBytes(later) > bytesMax) return undefined
  for (const { seq, body } of later) {
    if (body.kind !== 'write') continue
    for (const operation of body.operations!) {
      const { value = null, expires } = operation.kind === 'put' ? operation : {}
      found.set(keyText(operation.key), { key: operation.key, seq, value, expires })
    }
  }
  const entries = [...planned, ...later.map(withoutValues)]
  const keysOnlyTotal = totalBytes(entries)
  if (keysOnlyTotal > KEYS_ONLY_BYTES_MAX || found.size > DELTA_KEYS_MAX) return undefined
  const items: Item[] = []
  const removed: Uint8Array[] = []
  for (const { key, seq, value, expires } of found.values()) {
    if (value === null) removed.push(key)
    else items.push({ key, value, seq, ...(expires === undefined ? {} : { expires }) })
  }
  return { from, entries, items, removed }
}
