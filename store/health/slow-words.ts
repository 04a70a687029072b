/**
 * Describes slow requests, in the same words for `coterie slow` and the dashboard.
 *
 * Pure. This module runs in the browser.
 */
// Imported directly, because the folder's index pulls in Node.js modules.
import { duration, list, number } from '../../membership/base/words.ts'
import type { ListedRequest, SlowReport } from './slow-report.ts'

export const NO_SLOW_REQUESTS = 'No slow requests in the last 15 minutes.'

export const SLOW_COLUMNS: readonly string[] = Object.freeze(['when', 'took', 'waited for', 'request', 'token', 'node'])

/** The cells under `SLOW_COLUMNS`. */
export function slowCells(request: ListedRequest): string[] {
  const { agoMs, isRunning, ms, isUpperBound, waitedFor, otherPartition, token = '', node } = request
  return [
    isRunning === true ? 'running' : `${duration(Math.max(1000, agoMs))} ago`,
    `${isUpperBound === true ? 'up to ' : ''}${number(ms)} ms`,
    otherPartition === undefined ? waitedFor : `${waitedFor} ${otherPartition}`,
    describeRequest(request),
    token,
    node
  ]
}

function describeRequest({ kind, command, index, partition, error }: ListedRequest): string {
  const words = [kind, command ?? index, partition === undefined ? undefined : `in ${partition}`, error && `(${error})`]
  return words.filter(word => word !== undefined).join(' ')
}

/** The advice for slow queries, and what the report lacks. */
export function slowNotes({ requests, unreachable, olderNodes }: SlowReport): string[] {
  const advice = requests.flatMap(({ index, by, waitedFor }) =>
    by === undefined || waitedFor !== 'index' ? [] : `Add ${JSON.stringify(by)} to the by of the index '${index}'.`
  )
  return [
    ...new Set(advice),
    ...(unreachable.length === 0 ? [] : [`No response from ${list(unreachable)}.`]),
    ...(olderNodes.length === 0 ? [] : [`The older release on ${list(olderNodes)} keeps no slow requests.`])
  ]
}
