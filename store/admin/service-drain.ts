/**
 * Decides from their status what a node's services still have to do before the node is drained.
 *
 * Pure.
 */
import { plainCount } from '../../membership/base/index.ts'
import type { ServiceStatus } from '../protocol/service-status.ts'

/** A service that a drain is waiting for. */
export interface DrainingService {
  readonly name: string
  /** The number of partitions that have yet to leave the node. */
  readonly remaining: number
  /** How many of them wait for the service's `release` function, or for their next owner to confirm the state. */
  readonly releasing: number
}

/** The services that are not drained yet. Until a due plan is made, an earlier one may still send data to the node. */
export function drainingServices(services: readonly ServiceStatus[]): DrainingService[] {
  return services
    .filter(service => remainingOf(service) > 0 || service.data?.isPlanDue === true)
    .map(service => ({ name: service.name, remaining: remainingOf(service), releasing: service.releasing }))
}

function remainingOf({ owned, loading, failing, releasing, isLastResort, data }: ServiceStatus): number {
  const inMemory = owned + loading + failing + releasing
  // The partitions that a node serves are among its homes.
  if (data !== undefined) return Math.max(inMemory, data.homes + data.dropping)
  // States that no other node can take are saved in the store when the service closes.
  return isLastResort === true ? releasing : inMemory
}

/** Why a service cannot be drained; undefined if all can. */
export function serviceBlockage(services: readonly ServiceStatus[]): string | undefined {
  const blocked = services.find(service => service.data?.blocked !== undefined && remainingOf(service) > 0)
  return blocked && `the service '${blocked.name}' cannot move its partitions: ${blocked.data!.blocked!}`
}

/** `3 partitions of the service 'rooms' (2 being released)` */
export const describeDraining = ({ name, remaining, releasing }: DrainingService): string =>
  `${remaining === 0 ? 'the next plan' : plainCount(remaining, 'partition')} of the service '${name}'${releasing > 0 ? ` (${releasing} being released)` : ''}`

/** A suffix for a description of a drain's progress. It is empty unless the drain waits for services. */
export const servicesAwaited = (services: readonly DrainingService[] = []): string =>
  services.length === 0 ? '' : `; waiting for ${services.map(describeDraining).join(', ')}`
