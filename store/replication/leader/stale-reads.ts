/**
 * Validates the reads that have no version, which are absent keys and ranges, against the entries that were logged
 * after them (rule X8). Transactions and commands both use it.
 *
 * Pure.
 */
import type { FailedCondition } from '../../errors.ts'
import { changedKeysOf } from '../../log/entries.ts'
import type { PartitionLog } from '../../log/log.ts'
import type { TransactionStep } from '../../protocol/client-messages.ts'
import { isInternalKey, isListedKey } from '../../protocol/internal-keys.ts'
import { isWithin, keyText } from '../../protocol/key-range.ts'

/** Finds a step whose key or range an entry has touched since it was read, or for which the log cannot tell. */
export function changedSinceRead(log: PartitionLog, steps: readonly TransactionStep[]): FailedCondition | undefined {
  if (!steps.some(step => 'since' in step)) return undefined
  const reads = steps.flatMap((step, operation) =>
    'since' in step && step.since !== log.last ? [{ step, operation, since: step.since! }] : []
  )
  if (reads.length === 0) return undefined
  const oldest = reads.reduce((min, { since }) => Math.min(min, since), Infinity)
  /** By key, its last change. The changes are complete for the entries after `knownAfter`. */
  const changes = new Map<string, { readonly key: Uint8Array; readonly seq: number }>()
  let knownAfter = log.last
  for (; knownAfter > oldest; knownAfter--) {
    const entry = log.entry(knownAfter)
    const changed = entry === undefined ? undefined : changedKeysOf(entry)
    if (changed === undefined) break
    for (const key of changed.keys) if (!changes.has(keyText(key))) changes.set(keyText(key), { key, seq: knownAfter })
  }
  const latestFirst = [...changes.values()]
  const stale = reads.find(({ step, since }) => {
    if (since < knownAfter || since > log.last) return true
    if (step.kind !== 'checkRange') return (changes.get(keyText(step.key))?.seq ?? 0) > since
    const range = { from: step.key, to: step.to }
    const seesRecords = isListedKey(range.from)
    return latestFirst.some(
      ({ key, seq }) => seq > since && isWithin(key, range) && (seesRecords || !isInternalKey(key))
    )
  })
  return stale === undefined ? undefined : { operation: stale.operation, version: 0 }
}
