/**
 * Decides which messages a node drops while its disk is behind, so that its memory stays bounded even if the disk
 * hangs. Their senders retry.
 *
 * Pure.
 */
import { compareBallots } from '../../log/entries.ts'
import type { GroupMessage } from '../../replication/protocol/messages.ts'
import type { Replica } from '../../replication/replica.ts'

/** Beyond this many responses that wait for the disk, a node drops the messages that would only add another. */
export const WAITING_MAX = 20_000

/** True for a message whose payload must be written and may be large, or whose response would ask for such a message. */
export function addsToBacklog(message: GroupMessage, replica: Replica | undefined): boolean {
  switch (message.kind) {
    case 'append':
      return message.entries.length > 0 || message.prev.seq > (replica?.data?.log.last ?? Infinity)
    case 'catchUp':
      return message.entries.length > 0
    case 'chunk':
    case 'delta':
      return true
    default:
      return false
  }
}

/** True if the response would wait for the disk, and the message names no new leader to redirect clients to. */
export function waitsInVain(message: GroupMessage, replica: Replica | undefined): boolean {
  switch (message.kind) {
    case 'prepare':
    case 'append':
      return message.generation === replica?.group?.generation && compareBallots(message.ballot, replica.promised) === 0
    case 'confirm':
      return replica?.disk.promiseDurable === false
    case 'transferStart':
    case 'catchUp':
      return true
    default:
      return false
  }
}
