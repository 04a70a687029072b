/**
 * Puts a view change into words, for the dashboard and `coterie status --watch`.
 *
 * Pure. It runs in browsers too.
 */
// Imported directly, because the folder's index pulls in Node.js modules.
import { list } from '../../membership/base/words.ts'
import type { ChangeSummary } from './change-summary.ts'

const nodes = (addresses: readonly string[], total: number): string => (total === 1 ? addresses[0]! : `${total} nodes`)

/** Such as `20 nodes joined` or `n7 was removed`. Empty if no member has changed. */
export function describeChange(change: ChangeSummary): string {
  const { joined, joinedCount, removed, removedCount, updated, draining, proposal = 'changed' } = change
  const isRejoin =
    joinedCount === removedCount && joinedCount === joined.length && joined.every(node => removed.includes(node))
  const others = updated.filter(node => !draining.includes(node))
  return [
    joinedCount > 0 && `${nodes(joined, joinedCount)} ${isRejoin ? 'rejoined' : 'joined'}`,
    removedCount > 0 && !isRejoin && `${nodes(removed, removedCount)} ${removedCount === 1 ? 'was' : 'were'} removed`,
    draining.length > 0 && `${list(draining, 3)} began to drain`,
    others.length > 0 && `${list(others, 3)} ${proposal}`
  ]
    .filter(part => part !== false)
    .join(', ')
}
