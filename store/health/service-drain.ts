/**
 * Decides from their status what a node's services still have to do before the node is drained.
 *
 * Pure.
 */
import { plainCount } from '../../membership/base/index.ts'
import type { ServiceStatus } from '../protocol/service/service-status.ts'
import type { DrainingService } from '../protocol/cluster/status-parts.ts'

/** The services that are not drained yet. */
export function drainingServices(services: readonly ServiceStatus[]): DrainingService[] {
  return services
    .filter(service => remainingOf(service) > 0)
    .map(service => ({ name: service.name, remaining: remainingOf(service), releasing: service.releasing }))
}

function remainingOf({ owned, loading, failing, releasing, isLastResort }: ServiceStatus): number {
  // States that no other node can take are saved in the store when the service closes.
  return isLastResort === true ? releasing : owned + loading + failing + releasing
}

/** `3 partitions of the service 'rooms' (2 being released)` */
export const describeDraining = ({ name, remaining, releasing }: DrainingService): string =>
  `${plainCount(remaining, 'partition')} of the service '${name}'${releasing > 0 ? ` (${releasing} being released)` : ''}`

/** A suffix for a description of a drain's progress. It is empty unless the drain waits for services. */
export const servicesAwaited = (services: readonly DrainingService[] = []): string =>
  services.length === 0 ? '' : `; waiting for ${services.map(describeDraining).join(', ')}`
