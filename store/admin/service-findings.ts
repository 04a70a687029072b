/**
 * The notes about user-defined services. They are never problems, because the store works without its services.
 *
 * Pure.
 */
import { count, list, number } from '../../membership/base/index.ts'
import type { ServiceHome } from '../protocol/service-status.ts'
import { type Finding, note } from './findings.ts'
import type { ServiceDataHealth, ServiceFailure, ServiceHealth } from './service-health.ts'

export const serviceFindings = (services: readonly ServiceHealth[]): Finding[] =>
  services.flatMap(service => [
    ...failingPartitions(service),
    ...unservedPartitions(service),
    ...(service.data === undefined ? [] : dataFindings(service, service.data))
  ])

const dataFindings = (service: ServiceHealth, data: ServiceDataHealth): Finding[] => [
  ...awayHomes(service, data.away),
  ...returnedHomes(service, data.returned),
  ...failedMoves(service, data),
  ...pendingMoves(service, data)
]

const share = (some: number, { partitions }: ServiceHealth): string =>
  `${number(some)} of ${count(partitions, 'partition')}`

const quote = ({ nodes, message }: ServiceFailure): string =>
  `on ${nodes.length === 1 ? '' : `${count(nodes.length, 'node')}, such as `}${nodes[0]!}: "${message}"`

const partitionsAt = (homes: readonly ServiceHome[]): number => homes.reduce((sum, home) => sum + home.partitions, 0)

const addressesOf = (homes: readonly ServiceHome[]): string[] => homes.map(({ address }) => address)

/** The address alone is ambiguous, because a new store may have taken it. */
const nameHomes = (homes: readonly ServiceHome[]): string =>
  list(homes.map(({ address, storeId }) => `${address} (store ${storeId})`))

const forgetCommand = (service: string, homes: readonly ServiceHome[]): string =>
  `coterie forget ${homes.length === 1 ? homes[0]!.storeId : '<store>'} --service ${service}`

function failingPartitions(service: ServiceHealth): Finding[] {
  const { name, failing, failure } = service
  if (failure === undefined) return []
  const message = `Service ${name} cannot acquire ${share(failing, service)} ${quote(failure)}`
  const next = 'fix the cause of that error; acquire is retried automatically'
  return [{ ...note('service-failing', failure.nodes, message), next }]
}

function unservedPartitions(service: ServiceHealth): Finding[] {
  const unserved = service.unserved - partitionsAt(service.data?.away ?? [])
  if (unserved <= 0) return []
  const message = `Service ${service.name} has no owner for ${share(unserved, service)}`
  const next = 'if this lasts, check that the service is open on a node that is not drained, and read the log there'
  return [{ ...note('service-unserved', [], message), next }]
}

function awayHomes(service: ServiceHealth, away: readonly ServiceHome[]): Finding[] {
  if (away.length === 0) return []
  const isOne = away.length === 1
  const effect = partitionsAt(away) === 0 ? 'finish its moves' : `serve ${share(partitionsAt(away), service)}`
  const message = `Service ${service.name} cannot ${effect}, because ${isOne ? 'the home' : 'the homes'} ${nameHomes(away)} ${isOne ? 'is' : 'are'} away`
  const next = `start ${isOne ? 'that node' : 'each node'} and its service with their data; only if the data is lost, give it up: ${forgetCommand(service.name, away)}`
  return [{ ...note('service-away', addressesOf(away), message), next }]
}

function returnedHomes({ name }: ServiceHealth, returned: readonly ServiceHome[]): Finding[] {
  if (returned.length === 0) return []
  const [was, has, gets] = returned.length === 1 ? ['was', 'has', 'It gets'] : ['were', 'have', 'They get']
  const message = `${nameHomes(returned)} ${was} given up by service ${name}, and ${has} returned with old data of ${count(partitionsAt(returned), 'partition')}. ${gets} no partitions until that data is dropped`
  const next = `copy what you need from the old data, and then drop it: ${forgetCommand(name, returned)}`
  return [{ ...note('service-returned', addressesOf(returned), message), next }]
}

function failedMoves({ name }: ServiceHealth, { failure, blocked }: ServiceDataHealth): Finding[] {
  const findings: Finding[] = []
  if (failure !== undefined) {
    const message = `Service ${name} has failed to move or drop a partition ${quote(failure)}`
    const next = 'fix the cause of that error; the move or drop is retried automatically'
    findings.push({ ...note('service-stuck', failure.nodes, message), next })
  }
  if (blocked !== undefined) {
    const message = `Service ${name} cannot move its partitions off ${list(blocked.nodes)}: ${blocked.message}`
    const next = 'start the service on a node that is not drained, or cancel the drain'
    findings.push({ ...note('service-stuck', blocked.nodes, message), next })
  }
  return findings
}

/** `waitFor('balanced')` waits for these notes. Stalled moves have none, because the note about their home says more. */
function pendingMoves({ name }: ServiceHealth, data: ServiceDataHealth): Finding[] {
  const { activity, moves, remaining, stalled } = data
  const waiting = stalled === 0 ? '' : `, of which ${count(stalled, 'waits', 'wait')} for a store that is away`
  const left = `Service ${name} has ${number(remaining)} of ${count(moves, 'move')} left${waiting}`
  switch (activity) {
    case 'planning':
      return [note('service-moving', [], `Service ${name} is planning its moves`)]
    case 'moving':
      return [note('service-moving', [], left)]
    case 'paused':
      return [
        { ...note('service-moving', [], `${left}, but rebalancing is paused`), next: 'run coterie rebalance resume' }
      ]
    case 'stalled':
    case 'idle':
      return []
  }
}
