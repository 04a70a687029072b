/**
 * Validates the reads that have no version, which are absent keys and ranges, against the entries that were logged
 * after them (rule X8). Transactions and commands both use it.
 *
 * Pure.
 */
import type { FailedCondition } from '../../../../base/errors.ts'
import type { KeyVisitor } from '../../../log/entry-list.ts'
import { keyFingerprint } from '../../../log/fingerprint.ts'
import type { PartitionLog } from '../../../log/log.ts'
import type { TransactionStep } from '../../../../protocol/client-messages.ts'
import { isInternalKey, isListedKey } from '../../../../protocol/records/internal-keys.ts'
import { commonPrefix, isWithin, keyText } from '../../../../protocol/records/key-range.ts'

/** Finds a step whose key or range an entry has touched since it was read, or for which the log cannot tell. */
export function changedSinceRead(log: PartitionLog, steps: readonly TransactionStep[]): FailedCondition | undefined {
  return steps.some(hasSince) ? firstStale(log, steps) : undefined
}

const hasSince = (step: TransactionStep): boolean => 'since' in step

function firstStale(log: PartitionLog, steps: readonly TransactionStep[]): FailedCondition | undefined {
  const reads = steps.flatMap((step, operation) =>
    'since' in step && step.since !== log.last ? [{ step, operation, since: step.since! }] : []
  )
  if (reads.length === 0) return undefined
  const oldest = reads.reduce((min, { since }) => Math.min(min, since), Infinity)
  /** The last change of each key that may conflict. The changes are complete for the entries after `knownAfter`. */
  const changes = new Map<string, { readonly key: Uint8Array; readonly seq: number }>()
  let knownAfter = log.last
  const mayConflict = keyFilter(reads.map(({ step }) => step))
  const note: KeyVisitor = (bytes, start, end) => {
    if (!mayConflict(bytes, start, end)) return
    const key = bytes.subarray(start, end)
    if (!changes.has(keyText(key))) changes.set(keyText(key), { key, seq: knownAfter })
  }
  while (knownAfter > oldest && log.forEachKey(knownAfter, note)) knownAfter--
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

/**
 * Returns a test that passes every key that the steps have read, and few others. It allocates nothing, because a slow
 * transaction is compared with thousands of entries.
 */
function keyFilter(steps: readonly TransactionStep[]): (...key: Parameters<KeyVisitor>) => boolean {
  const fingerprints = new Set<number>()
  const prefixes: Uint8Array[] = []
  for (const step of steps) {
    if (step.kind === 'checkRange') prefixes.push(commonPrefix({ from: step.key, to: step.to }))
    else fingerprints.add(keyFingerprint(step.key))
  }
  return (bytes, start, end) => {
    for (const prefix of prefixes) if (prefix.length <= end - start && matchesAt(bytes, start, prefix)) return true
    return fingerprints.size > 0 && fingerprints.has(keyFingerprint(bytes, start, end))
  }
}

function matchesAt(bytes: Uint8Array, start: number, prefix: Uint8Array): boolean {
  for (let index = 0; index < prefix.length; index++) if (bytes[start + index] !== prefix[index]) return false
  return true
}
