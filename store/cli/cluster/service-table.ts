/**
 * The table of services in `coterie status`.
 *
 * Pure.
 */
import type { ServiceHealth } from '../../health/service-health.ts'
import { table } from '../base/table.ts'

/** Returns no lines if there are no services. The column `unknown` appears only where it applies. */
export function serviceTable(services: readonly ServiceHealth[], columns: number | undefined): string[] {
  if (services.length === 0) return []
  const counts = ['nodes', 'partitions', 'owned', 'loading', 'failing', 'unserved', 'unknown'] as const
  const shown = counts.filter(name => name !== 'unknown' || services.some(({ unknown }) => unknown > 0))
  const rows = services.map(service => [service.name, ...shown.map(name => String(service[name]))])
  return table(['service', ...shown], rows, columns)
}
