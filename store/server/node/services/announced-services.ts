/**
 * Lists the services that the members' tags announce, for a node's status. Clients do not see tags.
 *
 * Pure.
 */
import type { Configuration } from '../../../../membership/model/index.ts'
import { announcedNames } from '../../../protocol/service/service-owners.ts'
import type { AnnouncedService } from '../../../protocol/service/service-status.ts'
import { instancesOf, mostCommonPartitionCount, NODE_SERVICE_TAGS } from '../../../protocol/service/service-tags.ts'

/** @returns the services, sorted by name */
export function announcedServices(configuration: Pick<Configuration, 'members'>, self: string): AnnouncedService[] {
  return announcedNames(configuration).flatMap(name => {
    const instances = instancesOf(configuration, NODE_SERVICE_TAGS + name)
    const partitions = mostCommonPartitionCount(instances)
    if (partitions === undefined) return []
    return {
      name,
      partitions,
      nodes: instances.length,
      isOnThisNode: instances.some(({ storeId }) => storeId === self)
    }
  })
}
