/**
 * The part of the agreed state that names the owners of services (rule T1). It remembers the
 * previous owners, so that a view change moves the fewest partitions that keep the shares even.
 *
 * The instances of a service without an entry hash its partitions. An entry starts from that hash, so gaining one moves
 * nothing.
 *
 * Pure. Every release computes this in the fold of the agreed state, so its results may change only with a level.
 */
import type { Configuration, StoreId } from '../../../membership/model/index.ts'
import { isPartitionCount } from '../../../ring/index.ts'
import { reassign } from '../../../ring/internal.ts'
import { assign } from './rendezvous.ts'
import { SERVICE_LIMITS } from './service-limits.ts'
import {
  instancesOf,
  isServiceName,
  mostCommonPartitionCount,
  NODE_SERVICE_TAGS,
  openInstances
} from './service-tags.ts'

/** By the name of a service, the store that owns each partition. Only services with an open instance have an entry. */
export type ServiceOwners = ReadonlyMap<string, readonly StoreId[]>

/** The stores, and for each service its name and the index of each partition's store. */
type EncodedServiceOwners = readonly [stores: readonly StoreId[], services: readonly (readonly [string, number[]])[]]

/** Maximum number of partitions in all entries. Every client receives them, at one to three bytes each. */
const PARTITIONS_MAX = 65_536
/** A smaller service counts as this many partitions, to allow for its name. */
const PARTITIONS_COUNTED_MIN = 64

/**
 * Returns the owners in a configuration, or undefined if no service has an entry. Malformed tags are ignored.
 * @param aside the stores that are set aside in that configuration
 */
export function nextServiceOwners(
  previous: ServiceOwners | undefined,
  configuration: Pick<Configuration, 'members'>,
  aside: readonly StoreId[]
): ServiceOwners | undefined {
  const next = new Map<string, readonly StoreId[]>()
  let room = PARTITIONS_MAX
  // Existing entries come first, so that a new service cannot displace one.
  for (const name of new Set([...(previous?.keys() ?? []), ...announcedNames(configuration)])) {
    const announced = instancesOf(configuration, NODE_SERVICE_TAGS + name).filter(({ hasData }) => !hasData)
    const partitions = mostCommonPartitionCount(announced) ?? 0
    const counted = Math.max(partitions, PARTITIONS_COUNTED_MIN)
    if (!isPartitionCount(partitions) || partitions > SERVICE_LIMITS.partitionsMax || counted > room) continue
    const instances = announced.filter(instance => instance.partitions === partitions)
    const { open } = openInstances(instances, aside)
    const before = previous?.get(name)
    const owners = before?.length === partitions ? reassign(before, open) : assign(partitions, open)
    if (!owners.every(owner => owner !== undefined)) continue
    next.set(name, owners)
    room -= counted
  }
  return next.size === 0 ? undefined : next
}

/** Sorted, because the order of a member's tags differs between processes. */
export function announcedNames({ members }: Pick<Configuration, 'members'>): string[] {
  const names = new Set<string>()
  for (const { metadata } of members) {
    for (const tag of Object.keys(metadata.tags))
      if (tag.startsWith(NODE_SERVICE_TAGS)) names.add(tag.slice(NODE_SERVICE_TAGS.length))
  }
  return [...names].filter(isServiceName).sort()
}

export function encodeServiceOwners(services: ServiceOwners): EncodedServiceOwners {
  const stores = [...new Set([...services.values()].flat())]
  const indexes = new Map(stores.map((store, index) => [store, index]))
  return [stores, Array.from(services, ([name, owners]) => [name, owners.map(owner => indexes.get(owner)!)] as const)]
}

/** @throws {TypeError} if `encoded` is malformed */
export function decodeServiceOwners(encoded: unknown): ServiceOwners {
  const [stores, services] = encoded as EncodedServiceOwners
  const text = <Text extends string>(value: Text | undefined): Text => {
    if (typeof value !== 'string') throw new TypeError('the owners of a service are malformed')
    return value
  }
  return new Map(services.map(([name, indexes]) => [text(name), indexes.map(index => text(stores[index]))]))
}
