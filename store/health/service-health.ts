/**
 * Sums up each user-defined service from the statuses of the nodes. The notes, `coterie status` and the
 * dashboard all use the result, so their numbers agree.
 *
 * The members' tags say which services exist and how many nodes run each. A node that is silent reports nothing about
 * its instance. The partitions that it may be serving are unknown, and not unserved.
 *
 * Pure.
 */
import type { ServiceStatus } from '../protocol/service/service-status.ts'
import { newest } from './findings.ts'
import type { NodeStatus } from './status.ts'

/** One service in the whole cluster. Each partition is `owned`, `loading`, `failing`, `unserved` or `unknown`. */
export interface ServiceHealth {
  /** The name of the service. */
  readonly name: string
  /** The number of its partitions. */
  readonly partitions: number
  /** The number of members that announce the service. */
  readonly nodes: number
  /** The partitions that are being served. */
  readonly owned: number
  /** The partitions that wait for a lease, a handover or `acquire`. */
  readonly loading: number
  /** The partitions whose latest `acquire` has thrown or timed out. */
  readonly failing: number
  /** The partitions that no process serves or is about to serve. */
  readonly unserved: number
  /** The partitions that may be served by a node that does not respond. */
  readonly unknown: number
  /** Why partitions are failing. Present if any are. */
  readonly failure?: ServiceFailure
}

/** An error that one or more nodes report for a service. */
export interface ServiceFailure {
  /** The addresses of those nodes. */
  readonly nodes: readonly string[]
  /** The message on the first of them, as one line of up to 300 characters. */
  readonly message: string
}

export type ServiceReporter = Pick<NodeStatus, 'address' | 'epoch' | 'services' | 'announcedServices'>

/** A service's status on one node. */
type Instance = ServiceStatus & Pick<NodeStatus, 'address' | 'epoch'>

const MESSAGE_LENGTH_MAX = 300

const sum = <Item>(items: readonly Item[], read: (item: Item) => number): number =>
  items.reduce((total, item) => total + read(item), 0)

/**
 * @param statuses those of the working members
 * @returns every service that a member runs or announces, sorted by name
 */
export function summarizeServices(statuses: readonly ServiceReporter[]): ServiceHealth[] {
  const current = newest(statuses)
  const announced = current.flatMap(({ announcedServices = [] }) => announcedServices)
  const running = statuses.flatMap(({ address, epoch, services = [] }) =>
    services.map(service => ({ ...service, address, epoch }))
  )
  const names = [...new Set([...announced, ...running].map(({ name }) => name))].sort()
  return names.map(name => {
    const instances = running.filter(instance => instance.name === name)
    const announcement = announced.find(service => service.name === name)
    const { partitions } = announcement ?? instances[0]!
    const nodes = announcement?.nodes ?? 0
    const reporting = statuses.filter(({ announcedServices }) =>
      announcedServices?.some(service => service.name === name && service.isOnThisNode)
    )
    // A node can report an instance whose tag is not in the newest view.
    const isComplete = announcement !== undefined && reporting.length >= nodes
    const counts = countPartitions(partitions, instances, isComplete)
    const failure = failureOf(instances.filter(({ failing }) => failing > 0))
    return { name, partitions, nodes, ...counts, ...(failure && { failure }) }
  })
}

/** Nodes respond at different times, so two of them may count the same partition. The result counts it once. */
function countPartitions(
  partitions: number,
  instances: readonly Instance[],
  isComplete: boolean
): Pick<ServiceHealth, 'owned' | 'loading' | 'failing' | 'unserved' | 'unknown'> {
  let left = partitions
  const take = (wanted: number): number => {
    const taken = Math.min(left, wanted)
    left -= taken
    return taken
  }
  const failing = take(sum(instances, instance => instance.failing))
  const owned = take(sum(instances, instance => instance.owned))
  // A next owner does not count a partition if it had yet to see the latest view when it responded.
  const isChanging = new Set(instances.map(({ epoch }) => epoch)).size > 1
  const loading = take(isChanging && isComplete ? left : sum(instances, instance => instance.loading))
  return { owned, loading, failing, unserved: isComplete ? left : 0, unknown: isComplete ? 0 : left }
}

function failureOf(failing: readonly Instance[]): ServiceFailure | undefined {
  if (failing.length === 0) return undefined
  return { nodes: failing.map(({ address }) => address), message: shortLine(failing[0]!.error ?? 'acquire has failed') }
}

/** The text comes from the user's code, and ends up in logs and terminals. */
function shortLine(text: string): string {
  const characters = [...text.replace(/[\s\p{Cc}\p{Bidi_Control}]+/gu, ' ').trim()]
  if (characters.length <= MESSAGE_LENGTH_MAX) return characters.join('')
  return `${characters.slice(0, MESSAGE_LENGTH_MAX - 1).join('')}…`
}
