/**
 * Decides which data requests a node serves while a backup is being restored (rule B7,
 * ../../../protocol/cluster/restore-state.ts).
 *
 * Pure.
 */
import { isCatalogKey } from '../../../protocol/indexes/catalog-record.ts'
import { NAMES_PREFIX } from '../../../protocol/queue/queue-records.ts'
import {
  awaitsBackup,
  isRestoring,
  RESTORE_AWAITED,
  RESTORE_ENDED,
  RESTORE_UNFINISHED
} from '../../../protocol/cluster/restore-state.ts'
import type { ScanSpec } from '../../../protocol/scan-messages.ts'
import type { PartitionRequest } from '../calls/client-relay.ts'
import type { AgreedView } from '../calls/view-handler.ts'
import type { Rejection } from './request-checks.ts'

export const RESTORING: Rejection = ['STORE_RESTORING', RESTORE_UNFINISHED]
const AWAITING: Rejection = ['STORE_RESTORING', RESTORE_AWAITED]
const BEHIND: Rejection = ['NOT_READY', 'this node has not seen the latest configuration yet']

const listsQueuesOrIndexes = ({ only, from }: ScanSpec): boolean =>
  only === 'records' && (isCatalogKey(from) || Buffer.from(from).toString().startsWith(NAMES_PREFIX))

/**
 * Returns the reason to reject a request, if there is any.
 * @param historyEpoch the epoch in which the history of this node's replica was last restarted or forced; 0 if never
 */
export function restoreRejection(
  request: PartitionRequest,
  { configuration, state }: AgreedView,
  historyEpoch: number
): Rejection | undefined {
  const { restore } = state.controls
  // A replica can learn of a new history from its peers, before this node knows that the history is incomplete.
  if (historyEpoch > configuration.epoch) return BEHIND
  if (request.kind === 'write' && request.restore !== undefined) {
    if (request.restore > configuration.epoch) return BEHIND
    return isRestoring(restore) && restore.epoch === request.restore
      ? undefined
      : ['STORE_CHANGE_REFUSED', RESTORE_ENDED]
  }
  if (!isRestoring(restore)) return undefined
  if (awaitsBackup(restore)) return AWAITING
  // In `checking`, the restore counts the keys and lists the queues and indexes, and prepared transactions can end. A
  // later prepare could commit after the count. Reads must stop already, because a leader that misses the next phase
  // keeps its read lease for a while.
  const isPartOfCheck =
    (request.kind === 'twoPhase' && request.message.kind !== 'prepare') ||
    (request.kind === 'scan' && (request.scan.returns === 'count' || listsQueuesOrIndexes(request.scan)))
  return restore.phase === 'checking' && isPartOfCheck ? undefined : RESTORING
}
