/**
 * The notes about certificates that expire soon, or have expired. They are never problems: open connections keep
 * working, and no amount of waiting renews a certificate.
 *
 * Pure.
 */
import { list } from '../../membership/base/index.ts'
import { type CertificateStatus, describeExpiry } from '../../membership/transport/client.ts'
import { type Finding, note } from './findings.ts'
import type { StatusReport } from './member-states.ts'

/** One note for each kind of certificate and state, the most urgent first. */
export function expiringCertificates(statuses: readonly StatusReport[]): Finding[] {
  const due = statuses
    .flatMap(({ node, status }) => (status.certificates ?? []).map(certificate => ({ node, ...certificate })))
    .filter(({ state }) => state !== 'valid')
    .sort((a, b) => a.expiresAt - b.expiresAt)
  const groupOf = ({ kind, state }: CertificateStatus): string => `${kind} ${state}`
  return [...new Set(due.map(groupOf))].map(name => {
    const group = due.filter(certificate => groupOf(certificate) === name)
    const nodes = [...new Set(group.map(({ node }) => node))]
    const when = group[0]!.expiresAt === group.at(-1)!.expiresAt ? 'at' : 'as early as'
    const { message, next } = describeExpiry(group[0]!, list(nodes), when)
    return { ...note('certificate', nodes, `The ${message}`), next }
  })
}
