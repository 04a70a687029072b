/**
 * Logs admin requests together with their caller, so that an operator can find out why a node stopped or where data
 * went.
 *
 * Requests that take a node out of service or can destroy data are logged as warnings, the lowest level that the
 * default log shows. Keys are never logged.
 */
import type { Log, Remote } from '../../../membership/environment/index.ts'
import type { NodeChange } from '../../protocol/client-messages.ts'
import { count, list } from '../../../membership/base/index.ts'
import { CHANGES } from '../../health/change-summary.ts'

/** The caller of a method that was called directly on the node. */
export const THIS_PROCESS = 'this process'

/** Identifies the sender of a request as precisely as the transport can, such as `ops at 10.0.0.9:51234`. */
export function callerOf({ address, origin, connectionId, principal }: Remote): string {
  const place = address ?? origin ?? `client#${connectionId}`
  return principal?.kind === 'token' ? `${principal.name} at ${place}` : place
}

export function logChange(log: Log, caller: string, change: NodeChange): void {
  const { leave, update, force, drain, configure, reindex } = change
  // A program does not need a warning about its own calls.
  const level = caller === THIS_PROCESS ? 'info' : 'warn'
  if (leave !== undefined) {
    log[level](
      { action: 'leave', caller },
      `asked to leave the cluster ${leave === 'now' ? 'at once, without moving data' : 'after a drain'}`
    )
  } else if (update !== undefined) {
    const { weight, zone, tags } = update
    const fields = {
      ...(weight === undefined ? {} : { weight }),
      ...(zone === undefined ? {} : { zone }),
      ...(tags === undefined ? {} : { tags: Object.keys(tags) })
    }
    log.info({ action: 'update', caller, ...fields }, 'asked to update the metadata of this node')
  } else if (force !== undefined) {
    const { abandoned: stores, survivors } = force
    log.warn(
      { action: 'force', caller, stores },
      `asked to force ${count(survivors.length, 'partition')} and give up on the lost stores ${list(stores)}`
    )
  } else if (configure !== undefined) {
    const { kind, ...rest } = configure
    // In a log line, `level` is the severity.
    const fields = configure.kind === 'upgrade' ? { to: configure.level } : rest
    log[level]({ ...fields, action: kind, caller }, `asked to ${CHANGES[kind]}`)
  } else if (reindex !== undefined) {
    log[level]({ action: 'reindex', caller, index: reindex }, `asked to build the index '${reindex}' again`)
  } else if (drain === true) log[level]({ action: 'drain', caller }, 'asked to drain this node')
  else log.info({ action: 'undrain', caller }, 'asked to cancel the drain of this node')
}

export function logClear(log: Log, caller: string, scope: 'all' | 'range'): void {
  if (scope === 'all') log.warn({ action: 'clear', caller }, 'asked to clear all keys')
  else log.info({ action: 'clear', caller }, 'asked to clear a range of keys')
}
