/**
 * The tables of indexes and of their running queries in `coterie status`.
 *
 * Pure.
 */
import { duration, number } from '../../../membership/base/index.ts'
import type { IndexHealth } from '../../health/index-health.ts'
import { table } from '../base/table.ts'

const HEAD = Object.freeze([
  'index',
  'version',
  'state',
  'nodes',
  'current',
  'building',
  'failed',
  'lag',
  'per query',
  'invalid'
])
const RUNNING_HEAD = Object.freeze(['running query', 'node', 'for', 'token', 'fields'])
const RUNNING_ROWS_MAX = 10

const versionOf = ({ kind, versions, fingerprints }: IndexHealth): string =>
  kind === 'declared' ? fingerprints.join() : `module ${versions.join(', ')}`

/** Returns no lines if there are no indexes. */
export function indexTable(indexes: readonly IndexHealth[], columns: number | undefined): string[] {
  if (indexes.length === 0) return []
  const rows = indexes.map(index => {
    const { name, state, nodes, partitions, lagMs, meanQueryMs, rejected } = index
    const counts = [nodes, partitions.current, partitions.building, partitions.failed].map(number)
    const perQuery = meanQueryMs === undefined ? '-' : `${meanQueryMs.toFixed(1)} ms`
    return [name, versionOf(index), state, ...counts, duration(lagMs), perQuery, number(rejected)]
  })
  return table(HEAD, rows, columns)
}

/** Lists the longest ones. Returns no lines if no query is running. */
export function runningQueryTable(indexes: readonly IndexHealth[], columns: number | undefined): string[] {
  const rows = indexes
    .flatMap(({ name, running }) => running.map(query => ({ ...query, name })))
    .sort((a, b) => b.ms - a.ms)
    .slice(0, RUNNING_ROWS_MAX)
    .map(({ name, node, ms, token = '', fields = [] }) => [name, node, duration(ms), token, fields.join(', ')])
  return rows.length === 0 ? [] : table(RUNNING_HEAD, rows, columns)
}
