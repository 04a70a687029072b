/**
 * The notes about user-defined services. They are never problems, because the store works without its services.
 *
 * Pure.
 */
import { count, number } from '../../membership/base/index.ts'
import { type Finding, note } from './findings.ts'
import type { ServiceFailure, ServiceHealth } from './service-health.ts'

export const serviceFindings = (services: readonly ServiceHealth[]): Finding[] =>
  services.flatMap(service => [...failingPartitions(service), ...unservedPartitions(service)])

const share = (some: number, { partitions }: ServiceHealth): string =>
  `${number(some)} of ${count(partitions, 'partition')}`

const quote = ({ nodes, message }: ServiceFailure): string =>
  `on ${nodes.length === 1 ? '' : `${count(nodes.length, 'node')}, such as `}${nodes[0]!}: "${message}"`

function failingPartitions(service: ServiceHealth): Finding[] {
  const { name, failing, failure } = service
  if (failure === undefined) return []
  const message = `Service ${name} cannot acquire ${share(failing, service)} ${quote(failure)}`
  const next = 'fix the cause of that error; acquire is retried automatically'
  return [{ ...note('service-failing', failure.nodes, message), next }]
}

function unservedPartitions(service: ServiceHealth): Finding[] {
  if (service.unserved === 0) return []
  const message = `Service ${service.name} has no owner for ${share(service.unserved, service)}`
  const next = 'if this lasts, check that the service is open on a node that is not drained, and read the log there'
  return [{ ...note('service-unserved', [], message), next }]
}
