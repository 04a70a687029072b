/**
 * Assigns the partitions of a service to its instances, as a function of what the cluster has agreed on (rule T1).
 *
 * A member announces its instance in a metadata tag. Every process, even a process that has just joined, therefore
 * computes the same owners without exchanging messages. Adding or removing a member moves little more than that
 * member's share.
 *
 * Pure.
 */
import type { Address } from '../../membership/environment/index.ts'
import { type Configuration, hash32, type MemberId, type StoreId } from '../../membership/model/index.ts'
import type { WeightedStore } from '../../ring/internal.ts'
import { SERVICE_LIMITS } from '../protocol/service-limits.ts'
import { assign } from './rendezvous.ts'

/** The contents of the tag in which a member announces a service. */
export interface ServiceAnnouncement {
  readonly partitions: number
  readonly leaseMs: number
  /** Distinguishes successive instances of a service on the same member. */
  readonly instance: string
  /** True if the service has the option `data`. Its partitions then have homes, and the assignment names no owners. */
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

export interface Assignment {
  readonly epoch: number
  /** The owner of each partition; undefined if no instance is open. Empty for a service with data. */
  readonly owners: readonly (Instance | undefined)[]
  /** All instances by ID, including closing instances. */
  readonly instances: ReadonlyMap<string, Instance>
  /** The instances that grant leases (rule T3). */
  readonly granters: readonly Instance[]
  /** All members, whether or not they run the service, except those whose instances are set aside. */
  readonly members: ReadonlySet<MemberId>
  /**
   * True if most instances have a different partition count than this process. The owners are then unknown, and
   * `instances` is empty.
   */
  readonly hasPartitionMismatch: boolean
  /** The longest announced `leaseMs`; 0 if there are no announcements. */
  readonly longestLeaseMs: number
  /** The shortest announced `leaseMs`; Infinity if there are no announcements. */
  readonly shortestLeaseMs: number
}

/** With three granters, leases are still renewed if one has hung or crashed and another is busy. */
const GRANTERS = 3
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
function mostCommonPartitionCount(instances: readonly Instance[]): number | undefined {
  const counts = new Map<number, number>()
  for (const { partitions } of instances) counts.set(partitions, (counts.get(partitions) ?? 0) + 1)
  return [...counts].sort(([a, x], [b, y]) => y - x || a - b)[0]?.[0]
}

/**
 * @param aside the stores that are set aside (rule S32). Their instances count as removed while any other is open,
 * because a member whose disk hangs cannot enter this configuration, and so gets no lease and hands nothing over.
 * @param hasData the kind of this process. Instances of the other kind fail to start, and do not count.
 */
export function computeAssignment(
  configuration: Pick<Configuration, 'epoch' | 'members'>,
  tag: string,
  partitions: number,
  aside: readonly StoreId[] = [],
  hasData = false
): Assignment {
  const announced = instancesOf(configuration, tag).filter(instance => instance.hasData === hasData)
  const hasPartitionMismatch = (mostCommonPartitionCount(announced) ?? partitions) !== partitions
  const instances = hasPartitionMismatch ? [] : announced.filter(instance => instance.partitions === partitions)
  const willing = instances.filter(({ isClosing }) => !isClosing)
  const excluded = willing.every(({ storeId }) => aside.includes(storeId)) ? [] : aside
  const open = willing.filter(({ storeId }) => !excluded.includes(storeId))
  const byStore = new Map(open.map(instance => [instance.storeId, instance]))
  const ranked = (open.length > 0 ? open : instances)
    .map(instance => ({ instance, rank: hash32(instance.member, 0n) }))
    .sort((a, b) => a.rank - b.rank)
  const leases = announced.map(({ leaseMs }) => leaseMs)
  return {
    epoch: configuration.epoch,
    owners: (hasData ? [] : assign(partitions, open)).map(storeId =>
      storeId === undefined ? undefined : byStore.get(storeId)
    ),
    instances: new Map(instances.map(instance => [instance.id, instance])),
    granters: ranked.slice(0, GRANTERS).map(({ instance }) => instance),
    members: new Set(configuration.members.flatMap(({ id, storeId }) => (excluded.includes(storeId) ? [] : id))),
    hasPartitionMismatch,
    longestLeaseMs: Math.max(0, ...leases),
    shortestLeaseMs: Math.min(...leases)
  }
}

/**
 * The granters from which an instance requests leases. They exclude the instance itself unless it is the only granter,
 * so that after its crash they can report that its leases have expired.
 */
export function grantersFor({ granters }: Assignment, id: string): readonly Instance[] {
  const others = granters.filter(granter => granter.id !== id)
  return others.length > 0 ? others : granters
}
