/**
 * The table of indexes in `coterie status`.
 *
 * Pure.
 */
import { duration } from '../../../membership/base/index.ts'
import type { IndexHealth } from '../../health/index-health.ts'
import { table } from '../base/table.ts'

const HEAD = Object.freeze(['index', 'version', 'state', 'nodes', 'current', 'building', 'failed', 'lag', 'rejected'])

/** Returns no lines if there are no indexes. */
export function indexTable(indexes: readonly IndexHealth[], columns: number | undefined): string[] {
  if (indexes.length === 0) return []
  const rows = indexes.map(
    ({ name, versions, state, nodes, partitions: { current, building, failed }, lagMs, rejected }) =>
      [name, versions.join(', '), state, nodes, current, building, failed, duration(lagMs), rejected].map(String)
  )
  return table([...HEAD], rows, columns)
}
