/**
 * The tags in which members announce the instances of services, and which of those instances get partitions (rule T1).
 *
 * Pure. The agreed state depends on these results (service-owners.ts), so they may change only with a level.
 */
import type { Address } from '../../../membership/environment/index.ts'
import type { Configuration, MemberId, StoreId } from '../../../membership/model/index.ts'
import type { WeightedStore } from '../../../ring/internal.ts'
import { RESERVED_TAGS } from '../cluster/force-order.ts'
import { SERVICE_LIMITS } from './service-limits.ts'

/** On a node, a service's tag is this prefix followed by the service's name. */
export const NODE_SERVICE_TAGS = `${RESERVED_TAGS}service.`

export const isServiceName = (name: string): boolean => /^[\w.-]{1,64}$/.test(name)

/** The contents of the tag in which a member announces a service. */
export interface ServiceAnnouncement {
  readonly partitions: number
  readonly leaseMs: number
  /** Distinguishes successive instances of a service on the same member. */
  readonly instance: string
  /** True for an instance of 0.7.0 with the option `data`, which gets no partitions. */
  readonly hasData: boolean
  /** A closing instance gets no partitions. It keeps its tag until it has handed over or saved its states. */
  readonly isClosing: boolean
}

/** One instance of a service, running on one member. */
export interface Instance extends WeightedStore, ServiceAnnouncement {
  /** The result of `instanceId`. It is never reused. */
  readonly id: string
  readonly member: MemberId
  readonly address: Address
}

const TAG_VALUE = /^(\d{1,4}) (\d{3,5}) (\S{1,32})( data)?( closing)?$/

export const tagValue = ({ partitions, leaseMs, instance, hasData, isClosing }: ServiceAnnouncement): string =>
  `${partitions} ${leaseMs} ${instance}${hasData ? ' data' : ''}${isClosing ? ' closing' : ''}`

export const instanceId = (member: MemberId, instance: string): string => `${member}/${instance}`

/** The instances that are announced in the given tag. Malformed tag values are ignored. */
export function instancesOf({ members }: Pick<Configuration, 'members'>, tag: string): Instance[] {
  return members.flatMap(({ id: member, address, storeId, metadata: { weight, tags } }) => {
    const [, partitions, lease, instance, data, closing] = TAG_VALUE.exec(tags[tag] ?? '') ?? []
    if (instance === undefined) return []
    const announcement = {
      partitions: Number(partitions),
      leaseMs: Math.min(Number(lease), SERVICE_LIMITS.leaseMsMax),
      instance
    }
    return [
      {
        ...announcement,
        hasData: data !== undefined,
        isClosing: closing !== undefined,
        id: instanceId(member, instance),
        member,
        address,
        storeId,
        weight
      }
    ]
  })
}

/**
 * Instances disagree on the partition count only briefly, because an instance with a different count fails to start.
 */
export function mostCommonPartitionCount(instances: readonly Instance[]): number | undefined {
  const counts = new Map<number, number>()
  for (const { partitions } of instances) counts.set(partitions, (counts.get(partitions) ?? 0) + 1)
  return [...counts].sort(([a, x], [b, y]) => y - x || a - b)[0]?.[0]
}

/**
 * Returns the instances that get partitions, and the stores that count as removed.
 * @param aside the stores that are set aside (rule S32). Their instances count as removed while any other is open,
 * because a member whose disk hangs cannot enter this configuration, and so gets no lease and hands nothing over.
 */
export function openInstances(
  instances: readonly Instance[],
  aside: readonly StoreId[]
): { readonly open: readonly Instance[]; readonly excluded: readonly StoreId[] } {
  const willing = instances.filter(({ isClosing }) => !isClosing)
  const excluded = willing.every(({ storeId }) => aside.includes(storeId)) ? [] : aside
  return { open: willing.filter(({ storeId }) => !excluded.includes(storeId)), excluded }
}
